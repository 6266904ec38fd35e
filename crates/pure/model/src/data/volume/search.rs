//! The messages of a search for data (ADR 0027): the leader asks the nodes whether they have files in a volume or a
//! host folder, and each node answers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The subjects to look for, each with the creation time of the newest task that waits for it. A *subject* is the
/// name of a volume, or an absolute path of the host.
pub type Searches = BTreeMap<String, Timestamp>;

/// A host's answer about one subject. The rest of its report is at least as new as the question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchAnswer {
    /// The time in the question.
    pub asked: Timestamp,
    #[serde(rename = "sighting")]
    pub search_outcome: SearchOutcome,
}

/// The result of a look beyond the host's named volumes, which its report lists anyway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Sighting")]
pub enum SearchOutcome {
    Nothing,
    /// The path has files. Hosts that share the folder report the same number.
    Files(u64),
    /// The same, on a network file system such as NFS.
    FilesOnServer(u64),
    /// Compose left an anonymous volume with files, which the volume of this name succeeds.
    LeftByCompose,
    /// The look failed, the file server did not answer, or the folder's disk is not mounted.
    Unreadable,
}

pub fn is_folder(subject: &str) -> bool {
    subject.starts_with('/')
}

/// Returns the answers of a host that sees this at each subject.
pub fn answer(searches: &Searches, look: impl Fn(&str) -> SearchOutcome) -> BTreeMap<String, SearchAnswer> {
    searches
        .iter()
        .map(|(subject, asked)| (subject.clone(), SearchAnswer { asked: *asked, search_outcome: look(subject) }))
        .collect()
}

//! The description of a snapshot, which is one backup of a volume in its repository.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::{Labels, Timestamp};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub id: String,
    /// Time of the data. The volumes of one run have the same.
    pub moment: Timestamp,
    pub host: String,
    /// `None` if skep did not make the snapshot.
    pub consistency: Option<Consistency>,
    pub details: Details,
    /// Entries other than folders. This and `bytes` are 0 if the snapshot has no summary.
    pub files: u64,
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    /// The output of a command such as `pg_dump`.
    Hook,
    /// The files of one instant, as after a power failure.
    Paused,
    /// Files that may be of different instants.
    Live,
}

/// The facts needed to make the volume again in another swarm: at most 256 KiB of JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Details {
    /// Name of the swarm that made the snapshot: its id, or a new one if it was restored.
    pub swarm: String,
    pub labels: Labels,
    pub stack: Option<String>,
    /// The stack's last good revision at that time, whose images can read the data. 0 if it had none.
    pub revision: u64,
    /// A hash of the programs that had used the data. Empty if it is not known.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub release: String,
    /// Other volumes of the same tasks that were paused at the same moment. They are restored together.
    pub companions: Vec<String>,
    /// The volumes that the stack used and wanted backed up at that time. A restore of the stack leaves out others.
    pub stack_volumes: Vec<String>,
    /// Ids of earlier snapshots that have a later time, because a clock was wrong.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub supersedes: Vec<String>,
    /// True if it was made for another volume, a deploy or an operator. It pushes out none of the volume's own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_extra: bool,
    /// The path of the host whose files it has, in place of a volume's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder: Option<String>,
    /// True if that path is a single file, which is then the snapshot's only entry.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_file: bool,
    /// The swarms from which its swarm was restored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<String>,
    /// Start of its run. It ties a volume's snapshot to the state's, whose moment is earlier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began_at: Option<Timestamp>,
    /// For the swarm's state, the images that only the nodes have. For a snapshot of an image, that image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<SavedImage>,
    /// Only for the swarm's state: the reason why each further image could not be saved, by its name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unsaved_images: BTreeMap<String, String>,
    /// The paths from the volume's root that it lacks on purpose.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub excluded: BTreeSet<String>,
    /// True if it has data that a restore or a removal had set aside. A restore takes it only by its id.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_set_aside: bool,
    /// True if the target is on the disk that has the data. Only the swarm stores this, not the target.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_on_own_disk: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedImage {
    /// The name that a service uses.
    pub name: String,
    pub id: String,
    /// Id of its snapshot in the repository of images.
    pub snapshot: String,
    pub bytes: u64,
}

impl Details {
    /// Returns the value of `release` for these programs, each of which is a list of words.
    pub fn release_of(programs: &BTreeSet<Vec<&str>>) -> String {
        const BYTES: usize = 8;
        let lines = Vec::from_iter(programs.iter().map(|words| words.join("\0")));
        hex::encode(&Sha256::digest(lines.join("\n"))[..BYTES])
    }

    /// The swarm and the stack. Retention leaves the snapshots of other owners, whose volume only had the same name.
    pub fn owner(&self) -> String {
        self.stack.as_ref().map_or_else(|| self.swarm.clone(), |stack| format!("{}/{stack}", self.swarm))
    }
}

impl Snapshot {
    pub fn is_from_future(&self, now: Timestamp) -> bool {
        self.moment > now.plus(crate::schedule::CLOCK_MARGIN)
    }

    pub fn is_dump(&self) -> bool {
        self.consistency == Some(Consistency::Hook)
    }

    /// Whether it only looks like a backup, as some of release 0.2.0 do: an empty dump, or the empty volume that stands
    /// for a folder of the host.
    pub fn is_hollow(&self) -> bool {
        let is_of_marker = self.details.labels.contains_key("skep.volume.folder") && self.details.folder.is_none();
        self.bytes == 0 && (is_of_marker || (self.is_dump() && self.files > 0))
    }

    /// The beginning of the id that restic shows.
    pub fn short_id(&self) -> &str {
        self.id.get(..8).unwrap_or(&self.id)
    }
}

impl Consistency {
    pub fn name(self) -> &'static str {
        match self {
            Self::Hook => "hook",
            Self::Paused => "paused",
            Self::Live => "live",
        }
    }
}

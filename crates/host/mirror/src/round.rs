//! The public types that describe a round, which is one pass of copying: its kind, its progress and its result.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The state of the source folder's writers during a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoundKind {
    /// Writers may run. Files that change or vanish are no error, and the copy shows no single moment.
    Live,
    /// Writers have stopped. The copy is exact afterwards, and a change that the source notices fails the round.
    Last,
}

/// Progress of a round through the whole folder. Unchanged files count as done when they are listed.
///
/// A total is never below its `done`, and can change during the round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub files_done: u64,
    pub files_total: u64,
    pub bytes_done: u64,
    pub bytes_total: u64,
}

/// Figures of a finished round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoundSummary {
    /// Number of names that are not folders.
    pub files: u64,
    /// Sum of the files' sizes, with holes. A file with several names counts once.
    pub total_bytes: u64,
    /// File content that the source read, to hash it or to send it.
    pub read_bytes: u64,
    /// File content that crossed the stream.
    pub sent_bytes: u64,
    /// Time from the source's consent to the round's end. The wait in `before_round` is not part of it.
    pub duration: Duration,
}

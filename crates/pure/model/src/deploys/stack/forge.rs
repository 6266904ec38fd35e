//! The stored state of a followed stack's exchange with its forge, which is GitHub, GitLab, Gitea or Forgejo: the
//! commit that waits for CI, and the commit statuses that have been sent.

use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The variable that has the full hash of the commit in a deploy from git.
pub const COMMIT_VARIABLE: &str = "SKEP_COMMIT";

/// A commit that is not deployed, because its CI has not passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CiHold {
    pub commit: String,
    /// A clause such as "its CI is still running".
    pub reason: String,
    pub since: Timestamp,
    /// True if somebody must act: CI has failed, its result cannot be read, or the wait has become too long.
    pub is_stuck: bool,
}

impl CiHold {
    pub fn sentence(&self) -> String {
        format!("Commit {:.7} waits, because {}.", self.commit, self.reason)
    }
}

/// The state of a commit's deploy, as the forge shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitState {
    Pending,
    /// Something was missing, such as an image. The leader tries the commit again.
    Postponed,
    Success,
    Failure,
    /// The deploy was given up, usually for a newer commit.
    Cancelled,
}

impl CommitState {
    /// Whether another status must follow this one.
    pub fn is_open(self) -> bool {
        matches!(self, Self::Pending | Self::Postponed)
    }
}

/// The last status that the forge has accepted for a commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentStatus {
    pub commit: String,
    pub state: CommitState,
    /// The pipeline to which GitLab has added the status. The next status must name it to replace this status.
    pub pipeline: Option<u64>,
}

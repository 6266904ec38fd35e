//! The stored state of the commands `skep stop`, `skep run` and `skep pull` (ADR 0050). This state is not part of a
//! service's spec or of a stack's revision.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::revision::Gate;

/// Time without a word from its client after which a one-off run is removed.
pub const RUN_LEASE: Duration = Duration::from_mins(1);

/// Keeps a service without tasks. The resource has the service's id as its name, and is owned by the service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceStop {
    /// Its tasks run until those of these services, which depend on it, have ended.
    Stopping(BTreeSet<String>),
    Stopped,
    /// It starts when these gates are open.
    Starting(Vec<Gate>),
    /// It starts when the deploy under way reaches it, and stops again if that fails. So its old version never runs.
    Deploying,
}

/// Marks a service as a one-off run: a copy of another service that gets one task, once. It is named and owned like
/// [`ServiceStop`]. Its status is true once the task was made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OneOffRun {
    /// The slot whose volumes it mounts.
    pub slot: u64,
    /// Dependencies that were started for it.
    pub gates: Vec<Gate>,
    /// False until the client has attached, so that no output is lost.
    pub may_start: bool,
    /// It has no client, and runs to its end.
    pub is_detached: bool,
    /// Raised by the client. The lease counts from the last change of the record.
    pub renewals: u64,
}

/// The services whose tags their next deploy looks up again. It has the name of its stack, which owns it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PulledTags {
    pub services: BTreeSet<String>,
}

/// A request for a one-off run. What it leaves empty is as in the service.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RunRequest {
    /// The name in the Compose file.
    pub service: String,
    /// The run's name within its stack. By default it gets a random one.
    pub name: String,
    pub command: Vec<String>,
    /// Split into words as by a shell. An empty text removes the image's.
    pub entrypoint: Option<String>,
    /// Further variables, as `NAME=VALUE`.
    pub env: Vec<String>,
    pub user: String,
    pub working_dir: String,
    pub tty: bool,
    pub stdin: bool,
    /// It starts at once, and its output goes to the stack's log.
    pub detach: bool,
    /// Stopped services that it depends on stay stopped.
    pub no_deps: bool,
}

impl RunRequest {
    /// Returns `None` if a quote is not closed.
    pub fn entrypoint_words(&self) -> Option<Vec<String>> {
        shlex::split(self.entrypoint.as_deref().unwrap_or_default())
    }
}

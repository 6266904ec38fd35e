//! Commands that run on a schedule inside a running task. Users set these commands with the `job-exec` labels of
//! Ofelia, a third-party job scheduler for Docker.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::cron::Run;
use crate::Timestamp;
use crate::schedule::Schedule;

/// Limit of one service's commands.
pub(super) const MAX_COMMANDS: usize = 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduledCommand {
    pub schedule: Schedule,
    pub words: Vec<String>,
    pub user: String,
    pub env: Vec<String>,
    pub tty: bool,
}

/// The state of one service's commands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CommandRuns {
    /// By the command's name: the time up to which every due time has been dealt with.
    pub covered_until: BTreeMap<String, Timestamp>,
    /// Each with its command's name. The oldest comes first.
    pub runs: Vec<(String, Run)>,
}

/// The leader's request to a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CommandRequest {
    pub container: String,
    pub command: Vec<String>,
    pub user: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub tty: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CommandResult {
    /// Null if the command could not be started; the output then says why.
    pub exit_code: Option<i32>,
    /// The last 1,024 bytes.
    pub output: String,
}

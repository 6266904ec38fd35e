//! The API types for the swarm's timeline of events, and for searching the tasks' logs (ADR 0045).

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::monitoring::overview::Tone;
use crate::open_enum::open_enum;

/// Time for which the timeline, the history of usage and the logs of ended tasks are kept.
pub const RETENTION: Duration = Duration::from_hours(30 * 24);
/// The words of all kinds of [`EntryKind`].
pub const ENTRY_KINDS: [&str; 11] =
    ["alert", "automation", "backup", "build", "change", "check", "crash", "deploy", "host", "service", "volume"];

open_enum! {
    /// The kind of an entry in the timeline.
    EntryKind {
        Alert = "alert",
        Automation = "automation",
        Backup = "backup",
        Build = "build",
        Change = "change",
        Check = "check",
        Crash = "crash",
        Deploy = "deploy",
        Host = "host",
        Service = "service",
        Volume = "volume",
    }
}

/// An event in the timeline. Managers store it in this form, too, so a field never changes its meaning.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TimelineEntry {
    /// With the time, it is the same on all managers and tells the entry from all others.
    #[serde(rename = "ID")]
    pub id: String,
    /// RFC 3339 with nine fraction digits, so that it sorts as text.
    pub time: String,
    /// `alert`, `automation`, `backup`, `build`, `change`, `check`, `crash`, `deploy`, `host`, `service` or `volume`.
    pub kind: EntryKind,
    pub tone: Tone,
    /// The name of the service, stack, node or volume that it is about.
    pub subject: String,
    pub stack: String,
    /// The hostname of the node on which it happened, if that matters.
    pub node: String,
    pub text: String,
    /// The last lines of a task or a build.
    pub lines: Vec<String>,
    /// The number of crashes that it stands for.
    pub count: u64,
    /// For further crashes of a loop, the time of the first.
    pub loop_began: String,
    /// True if another entry reports the same event. Such an entry is listed only for a query with a kind or a search.
    pub is_detail: bool,
}

/// A manager's search in the logs that one host has.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LogSearch {
    /// The logs of this stack and of the services with these names are searched. Without both, all are.
    pub stack: String,
    pub services: Vec<String>,
    /// If this id is given, only its task counts.
    pub task: String,
    /// Text that a line must contain, in any case.
    pub text: String,
    /// Nanoseconds since 1970.
    pub since: Option<i64>,
    pub until: Option<i64>,
    /// The number of newest lines that are wanted.
    pub limit: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FoundLines {
    /// Oldest first.
    pub lines: Vec<crate::monitoring::overview::LogLine>,
    /// True if older lines were left out.
    pub is_cut: bool,
}

impl LogSearch {
    /// Whether the log of a task is among those to search.
    pub fn covers(&self, stack: &str, service: &str, task: &str) -> bool {
        match (self.task.as_str(), self.stack.as_str()) {
            ("", "") if self.services.is_empty() => true,
            ("", wanted) => self.services.iter().any(|name| name == service) || (!wanted.is_empty() && wanted == stack),
            (wanted, _) => wanted == task,
        }
    }
}

//! The API types that show a service's automatic features, such as schedules and autoscaling, in the CLI and the
//! dashboard. Times are in RFC 3339, and a missing time is an empty string.

use serde::{Deserialize, Serialize};

use super::states::{AutomationFeature, ScheduledRunState};

/// One feature that is switched on for one service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AutomationRow {
    pub service: String,
    /// `schedule`, `scale`, `placement`, `image`, `canary` or `other-tools`.
    pub feature: AutomationFeature,
    /// The labels in a few words.
    pub rule: String,
    /// The present state in a few words.
    pub state: String,
    /// A sentence about what needs a person; empty if nothing does. It is an alert.
    pub problem: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AutomationDetail {
    pub features: Vec<AutomationRow>,
    /// The newest comes first.
    pub decisions: Vec<DecisionRow>,
    /// The newest comes first.
    pub runs: Vec<ScheduledRunRow>,
    /// The schedule's next three times, in its zone.
    pub upcoming: Vec<String>,
    /// True if the service has a schedule, or scheduled commands.
    pub is_scheduled: bool,
    /// True while a canary waits for its verdict.
    pub has_canary: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DecisionRow {
    pub time: String,
    pub feature: AutomationFeature,
    pub decision: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ScheduledRunRow {
    pub run: u64,
    /// Name of a command that ran in a lasting task; otherwise empty.
    pub command: String,
    /// Empty for a run on request.
    pub due: String,
    pub started: String,
    pub ended: String,
    /// Such as `3 seconds`.
    pub duration: String,
    /// `running`, `succeeded`, `failed`, `replaced`, `skipped` or `missed`.
    pub state: ScheduledRunState,
    pub reason: String,
    /// Id of the task that failed, or else of the last one. The following members are about it.
    pub task: String,
    pub node: String,
    pub exit_code: Option<i64>,
    /// The last 1,024 bytes of its output; null until the leader has fetched them.
    pub output: Option<String>,
}

/// A stack's quota, with the most that its services may use. A limit is null if there is none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct QuotaRow {
    pub stack: String,
    pub limits: QuotaAmounts,
    /// An amount is null if a service has no limit for it.
    pub used: QuotaAmounts,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct QuotaAmounts {
    /// Billionths of a core.
    pub nano_cpus: Option<u64>,
    pub memory_bytes: Option<u64>,
    pub replicas: Option<u64>,
}

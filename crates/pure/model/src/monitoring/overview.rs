//! The messages of `GET /skep/watch` and `GET /skep/logs`, which the dashboard and `skep top` show.

mod automation;
mod backups;
mod stacks;
mod states;
mod volumes;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::automation::{AutomationDetail, AutomationRow, DecisionRow, QuotaAmounts, QuotaRow, ScheduledRunRow};
pub use self::backups::{
    BackupCheckRow, BackupRow, BackupStatus, DataRow, FailedBackup, JobRow, RecoveryRow, RunRow, SnapshotFile,
    SnapshotRow, TargetRow,
};
pub use self::stacks::{
    BlobRow, CommitRow, DeployEnd, DeployProgress, FailureReport, GateRow, GitRow, Health, MountRow, PreviewList,
    PreviewRow, ProgressRow, RevisionRow, RouteRow, SearchHit, StackDetail, StackMember, StackRow, StackVolume, Tone,
};
pub use self::states::{
    AutomationFeature, BackupState, BlockCopyState, CopyState, DataKind, DeployPhase, DeployStep, EarlierStateKind,
    HealthState, JobRowState, NodeRowAvailability, NodeRowState, ProtectionLevel, ReplicationState, RunRowState,
    ScheduledRunState, ServiceRowMode, TaskRowState, VolumeState,
};
pub use self::volumes::{
    BlockCopyRow, CopyRow, DrainPreview, DrainedVolume, FailedMove, FailoverRow, MoveRow, ReplicationRow, StandbyRow,
    StateRow, TakeoverRow, VolumeRow, VolumeUser,
};
use crate::monitoring::explain::Finding;
use crate::monitoring::usage::{RequestCounts, Usage};
use crate::networking::anywhere::PathKind;

/// By id. In a difference, `None` removes the row.
pub type Rows<T> = BTreeMap<String, Option<T>>;

/// The whole swarm in the first message, and the difference in each later one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Overview {
    /// Grows with every change of the swarm, also of objects that are not listed here.
    pub index: u64,
    pub nodes: Rows<NodeRow>,
    pub services: Rows<ServiceRow>,
    /// By name.
    pub stacks: Rows<StackRow>,
    /// Tasks that have not ended.
    pub tasks: Rows<TaskRow>,
    /// Number of further such tasks that the client's focus leaves out.
    pub unlisted_tasks: usize,
    /// Number of the unlisted tasks that run.
    pub unlisted_running: usize,
    /// By the id of a node or task.
    pub usage: Rows<Usage>,
    /// By the id of a service for all its routes together, and by that id, a space and a route for each.
    pub traffic: Rows<TrafficRow>,
    /// Totals of the last hour, by the keys of `Traffic`. A route without requests in that time has no row.
    pub requests_last_hour: Rows<RequestCounts>,
    pub alerts: Rows<String>,
    /// Volumes of services, by name.
    pub volumes: Rows<VolumeRow>,
    /// The backup targets that the swarm has, under the keys `target` and `second`.
    pub backup_target: Rows<TargetRow>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PathRow {
    /// The other node's hostname.
    pub peer: String,
    pub kind: PathKind,
    /// The peer's address and port, or the relay's hostname.
    pub via: String,
    /// Rounded up, so that jitter causes few messages.
    pub round_trip_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeRow {
    pub name: String,
    pub address: String,
    /// Its paths to other nodes, with the setting `network.anywhere`.
    pub paths: Vec<PathRow>,
    pub role: String,
    pub leader: bool,
    pub state: NodeRowState,
    pub availability: NodeRowAvailability,
    pub cpus: f64,
    pub memory: i64,
    /// Zero until the node has sent a sample.
    pub disk: u64,
    pub reserved_cpus: f64,
    pub reserved_memory: i64,
    /// Number of its tasks that the client's focus leaves out.
    pub unlisted_tasks: usize,
    pub labels: BTreeMap<String, String>,
    /// A sentence; empty if the node is well.
    pub problem: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceRow {
    pub name: String,
    pub stack: String,
    /// The Kubernetes object that owns it, such as `deployments/web`, or empty. The stack is its namespace.
    pub owner: String,
    pub image: String,
    pub mode: ServiceRowMode,
    pub running: u64,
    pub desired: u64,
    pub ports: String,
    pub health: Health,
    /// The cause in `skep explain`, while tasks are missing or visitors are not served.
    pub finding: Option<Finding>,
    /// The problem will not go away by waiting.
    pub failing: bool,
    /// True if it is failing only because tasks wait for their volumes, whose rows have the reason.
    pub lacks_data: bool,
    pub automation: Vec<AutomationRow>,
    pub start: StartProof,
}

/// Whether all that a service has served is served by its newest tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StartProof {
    /// They run, do not serve everything yet, and have time left.
    Pending,
    Passed,
    Failed,
    /// Tasks are missing, or the manager's release does not tell.
    #[default]
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskRow {
    pub name: String,
    /// Its name in kubectl if it belongs to a Kubernetes object, or empty.
    pub pod: String,
    pub service: String,
    pub image: String,
    /// Empty until the task is assigned.
    pub node: String,
    /// Docker's state, or `stopping`.
    pub state: TaskRowState,
    /// Time at which it reached the state, in RFC 3339.
    pub since: String,
    /// True if an update or rollback of its service has yet to replace it.
    pub outdated: bool,
    pub error: String,
    /// Empty unless the task is a pod that has started.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub containers: Vec<PodContainerRow>,
}

/// One container of a pod.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PodContainerRow {
    /// With that of its task, as in `web.1.vpn`.
    pub name: String,
    #[serde(rename = "ID")]
    pub id: String,
    /// The hostname.
    pub node: String,
    /// `main`, `init`, `sidecar` or `guest`.
    pub role: String,
    pub image: String,
    /// `waiting`, `starting`, `ready`, `unready`, `restarting`, `complete` or `stopped`.
    /// It is `unknown` while its node is down.
    pub state: String,
    pub tone: Tone,
    pub restarts: u32,
    /// The reason why it is not ready.
    pub reason: String,
    /// Start of its present or last run, in RFC 3339. Empty if it has not run.
    pub started: String,
    /// Start of its last run that has ended. Empty if none has.
    pub ended_run_started: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LogLine {
    /// RFC 3339 with nine fraction digits, so that it sorts as text.
    pub time: String,
    /// `web.1@node2`; empty for a message about missing logs.
    pub source: String,
    pub stderr: bool,
    /// Without escape codes and control characters.
    pub text: String,
}

/// The requests that the proxies of all hosts have passed to a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TrafficRow {
    /// The service's id.
    pub service: String,
    /// The host and path; empty for the sum of all routes.
    pub route: String,
    /// Per second, between the last two samples.
    pub rates: RequestCounts,
    /// Per second, in the last ten minutes.
    pub recent: RequestCounts,
}

impl Overview {
    /// Returns the message that turns `old` into this overview.
    #[must_use]
    pub fn since(&self, old: &Self) -> Self {
        fn rows<T: Clone + PartialEq>(new: &Rows<T>, old: &Rows<T>) -> Rows<T> {
            let removed = old.keys().filter(|id| !new.contains_key(*id)).map(|id| (id.clone(), None));
            let changed = new.iter().filter(|(id, row)| old.get(*id) != Some(row));
            changed.map(|(id, row)| (id.clone(), row.clone())).chain(removed).collect()
        }
        Self {
            index: self.index,
            unlisted_tasks: self.unlisted_tasks,
            unlisted_running: self.unlisted_running,
            nodes: rows(&self.nodes, &old.nodes),
            services: rows(&self.services, &old.services),
            stacks: rows(&self.stacks, &old.stacks),
            tasks: rows(&self.tasks, &old.tasks),
            usage: rows(&self.usage, &old.usage),
            traffic: rows(&self.traffic, &old.traffic),
            requests_last_hour: rows(&self.requests_last_hour, &old.requests_last_hour),
            alerts: rows(&self.alerts, &old.alerts),
            volumes: rows(&self.volumes, &old.volumes),
            backup_target: rows(&self.backup_target, &old.backup_target),
        }
    }

    pub fn apply(&mut self, difference: Self) {
        fn rows<T>(own: &mut Rows<T>, difference: Rows<T>) {
            own.extend(difference);
            own.retain(|_, row| row.is_some());
        }
        self.index = difference.index;
        self.unlisted_tasks = difference.unlisted_tasks;
        self.unlisted_running = difference.unlisted_running;
        rows(&mut self.nodes, difference.nodes);
        rows(&mut self.services, difference.services);
        rows(&mut self.stacks, difference.stacks);
        rows(&mut self.tasks, difference.tasks);
        rows(&mut self.usage, difference.usage);
        rows(&mut self.traffic, difference.traffic);
        rows(&mut self.requests_last_hour, difference.requests_last_hour);
        rows(&mut self.alerts, difference.alerts);
        rows(&mut self.volumes, difference.volumes);
        rows(&mut self.backup_target, difference.backup_target);
    }
}

/// Iterates over the rows of a whole overview.
pub fn each<T>(rows: &Rows<T>) -> impl Iterator<Item = (&String, &T)> {
    rows.iter().filter_map(|(id, row)| Some((id, row.as_ref()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_has_only_what_changed() {
        let of = |rows: [(&str, &str); 3]| Overview {
            alerts: rows.map(|(id, text)| (id.into(), Some(text.into()))).into(),
            ..Overview::default()
        };
        let (mut old, new) = (of([("a", "1"), ("b", "1"), ("c", "1")]), of([("a", "1"), ("b", "2"), ("d", "1")]));
        assert_eq!(Vec::from_iter(new.since(&old).alerts.into_keys()), ["b", "c", "d"]);
        old.apply(new.since(&old));
        assert_eq!(old, new);
    }
}

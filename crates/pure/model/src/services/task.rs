//! A task: one attempt to run one instance of a service on one node. A task's spec never changes, so a change of the
//! service's task template makes a new task.
//!
//! A task's state only advances, like a Lamport clock (swarmkit `api/types.proto`): if two reports of the state differ,
//! the higher state is the right one. Managers write `desired_state`. Once a task is assigned, only the agent on its
//! node advances `status`.

mod spec;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

pub use self::spec::*;
use crate::networking::connectivity::{NetworkAttachmentConfig, PortConfig};
use crate::nodes::generic::GenericResource;
use crate::services::check::FailedCheck;
use crate::services::pod_status::PodStatus;
use crate::{Labels, Meta, NetworkId, NodeId, ServiceId, TaskId, Timestamp};

/// States in the order of a task's life. The numbers are swarmkit's, with gaps for new states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TaskState {
    /// Created by an orchestrator; its network is not yet allocated.
    #[default]
    New = 0,
    /// Allocated; waits for a node.
    Pending = 64,
    /// A node was chosen.
    Assigned = 192,
    /// The node has taken it.
    Accepted = 256,
    /// The node pulls the image and creates the container.
    Preparing = 320,
    /// The container exists; the task waits until it may start.
    Ready = 384,
    Starting = 448,
    Running = 512,
    /// Exited by itself with code 0.
    Complete = 576,
    /// Stopped on request.
    Shutdown = 640,
    /// Exited with an error, or became unhealthy.
    Failed = 704,
    /// Could not be run on that node at all.
    Rejected = 768,
    /// As a desired state only: remove the task and forget it.
    Remove = 800,
    /// Its node has been down for too long.
    Orphaned = 832,
}

impl TaskState {
    /// Whether the task has ended. It will never run again.
    pub fn is_terminal(self) -> bool {
        self > Self::Running
    }

    /// Whether the task has ended neither on request nor with its node.
    pub fn ended_by_itself(self) -> bool {
        self == Self::Complete || self.is_failure()
    }

    /// Whether the task could not be started, or has exited with an error.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::Rejected)
    }

    /// The lower-case word of Docker's API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Pending => "pending",
            Self::Assigned => "assigned",
            Self::Accepted => "accepted",
            Self::Preparing => "preparing",
            Self::Ready => "ready",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Shutdown => "shutdown",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
            Self::Remove => "remove",
            Self::Orphaned => "orphaned",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    pub id: TaskId,
    pub meta: Meta,
    pub service_id: ServiceId,
    /// The service's name when the task was made; part of the task's own name.
    pub service_name: String,
    pub service_labels: Labels,
    /// Slot, from 1 in a replicated service and from 0 in a replicated job; `None` in global ones, which have one task
    /// per node.
    pub slot: Option<u64>,
    pub node_id: Option<NodeId>,
    /// Never changes, so tasks made together and all versions of one task share it.
    pub spec: Arc<TaskSpec>,
    /// The service's `spec_version` when the task was made.
    pub spec_version: u64,
    pub desired_state: TaskState,
    pub status: TaskStatus,
    /// Address on each network: first on the service's own networks, then on ingress if the service publishes ports.
    pub networks: Vec<NetworkAttachment>,
    /// The service's ports when the task was made. The mesh serves ingress ports, the task's container host ports.
    pub ports: Vec<PortConfig>,
    /// End of the restart delay. The task must not start before it. Stored here so that a new leader knows it.
    pub start_after: Option<Timestamp>,
    /// The task that this one replaces. In stop-first order it must have stopped before this one starts.
    pub replaces: Option<TaskId>,
    /// Time at which it first ran. Its health check, if it has one, had passed by then.
    #[serde(default)]
    pub ran_since: Option<Timestamp>,
    /// The grace period that its deletion asked for. It replaces that of the spec, and can only be shortened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_grace: Option<Duration>,
    /// True until the leader has seen the task answer. Meanwhile it gets no connections, and old tasks stay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_on_probation: bool,
    /// Iteration of the job that it belongs to.
    pub job_iteration: Option<u64>,
    /// Its share of the node's generic resources.
    #[serde(default)]
    pub generic: Vec<GenericResource>,
}

impl Task {
    /// Corrects a time that the task's node has reported. If the node's clock is far ahead of the leader's, the time
    /// at which the leader stored the report stands in.
    pub fn by_leaders_clock(&self, reported: Timestamp) -> Timestamp {
        if reported.is_ahead_of(self.meta.updated_at) { self.meta.updated_at } else { reported }
    }

    /// `web.1.<id>`, or `web.<node>.<id>` for a global service; also the name of its container.
    pub fn name(&self) -> String {
        format!("{}.{}", self.slot_name(), self.id)
    }

    /// `web.1`, or `web.<node>` for a global service. The first slot of a job has the latter form, too, because Docker
    /// takes slot 0 for none.
    pub fn slot_name(&self) -> String {
        match (self.slot, &self.node_id) {
            (None | Some(0), Some(node)) => format!("{}.{node}", self.service_name),
            (Some(slot), _) => format!("{}.{slot}", self.service_name),
            (None, None) => format!("{}.?", self.service_name),
        }
    }

    /// Not asked to stop. A job's task is wanted until it is complete.
    pub fn is_wanted(&self) -> bool {
        self.desired_state <= TaskState::Complete
    }

    /// How long the task may run after its host last reached a manager. A service with an invalid label was refused at
    /// creation.
    pub fn stop_after(&self) -> Option<Duration> {
        crate::services::stop_after::stop_after(&self.service_labels).ok().flatten()
    }

    /// Whether its container may run. Nobody has seen the end of an orphaned task.
    pub fn may_be_running(&self) -> bool {
        !self.status.state.is_terminal() || self.status.state == TaskState::Orphaned
    }

    /// Whether its container was ever reported, so that it may have written to its mounts.
    pub fn has_run(&self) -> bool {
        self.ran_since.is_some() || self.status.container.is_some()
    }

    /// Time between its stop signal and its kill.
    pub fn stop_grace_period(&self) -> Duration {
        self.deletion_grace.unwrap_or_else(|| self.spec.stop_grace_period())
    }

    /// Whether the task is on this network: by an address it has or, on a node-local network, by its template.
    pub fn joins(&self, network: &NetworkId) -> bool {
        let named = |n: &NetworkAttachmentConfig| n.target == network.as_str();
        self.networks.iter().any(|n| n.network_id == *network) || self.spec.networks.iter().any(named)
    }

    /// Wanted and not ended: counts as one of its service's replicas.
    pub fn is_live(&self) -> bool {
        self.is_wanted() && !self.status.state.is_terminal()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskStatus {
    pub state: TaskState,
    /// Time at which the state was entered, by the observer's clock.
    pub at: Timestamp,
    /// Short fixed text, as Docker shows it: `started`, `preparing`, `pending task scheduling`…
    pub message: String,
    /// Why it failed or cannot be placed: one sentence for the user. Empty if all is well.
    pub error: String,
    pub container: Option<ContainerStatus>,
    /// Host-mode ports as they are bound.
    pub host_ports: Vec<PortConfig>,
    /// Its addresses on node-local networks, chosen by its host.
    pub addresses: BTreeMap<NetworkId, Ipv4Addr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<Box<PodStatus>>,
    /// Present while its health check keeps it from running, or has marked it as unhealthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<Box<FailedCheck>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerStatus {
    pub container_id: String,
    pub pid: i64,
    pub exit_code: i64,
    /// The container's only exposed TCP port. Routes that name no port lead there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exposed_port: Option<u16>,
    /// Paths at which the container has anonymous volumes. Their data ends with the task.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub anonymous_volumes: Vec<String>,
    /// For each volume that covers newer files of the image, the path of one such file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hidden_files: Vec<String>,
    /// Id of the container's image, if the spec does not pin it and no registry is known to have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unpublished_image: Option<String>,
}

/// Container label with the services that a task needs, separated by commas. The leader adds it for the task's host.
pub const NEEDS_LABEL: &str = "skep.needs";
/// The same for a script that gets the container's command as its arguments. The engine takes the label off again.
pub const START_SCRIPT_LABEL: &str = "skep.start-script";
/// The same for a task that may answer connections, but opens none beyond its networks.
pub const SEALED_LABEL: &str = "skep.sealed";
/// Time in which a task with the default grace period stops. One that needs longer is finishing a job, and neither a
/// deploy nor a restart waits for it.
pub const USUAL_STOP: Duration = Duration::from_secs(15);

/// A task's address on one network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAttachment {
    pub network_id: NetworkId,
    /// With the network's prefix length.
    pub address: Ipv4Net,
    #[serde(default)]
    pub aliases: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_are_in_the_order_of_a_tasks_life() {
        assert!(TaskState::New < TaskState::Assigned && TaskState::Ready < TaskState::Running);
        assert!(TaskState::Complete.is_terminal() && !TaskState::Running.is_terminal());
        assert_eq!(TaskState::Running as u32, 512);
    }
}

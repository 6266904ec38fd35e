//! `Change` and `Batch`, the writes that the Raft log carries.
//!
//! A change names only the fields that it sets, not the whole object, so that log entries stay small and writers of
//! different fields do not collide.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use skep_model::containers::secret::{Config, Secret, SecretBytes};
use skep_model::networking::network::{Attachment, Network, NetworkAllocation};
use skep_model::nodes::cluster::{Cluster, ClusterSpec, GossipKey, JoinTokens, LimitedToken, RootCa, UnlockKey};
use skep_model::nodes::generic::GenericResource;
use skep_model::nodes::node::{ManagerInfo, Node, NodeDescription, NodeSpec, NodeStatus, Role};
use skep_model::resource::{Resource, ResourceKey};
use skep_model::services::service::{Endpoint, Service, ServiceSpec, UpdateStatus};
use skep_model::services::task::{NetworkAttachment, TaskState, TaskStatus};
use skep_model::worker::assignment::TaskReport;
use skep_model::{
    ConfigId, ContainerId, JoinTokenId, Labels, NetworkId, NodeId, SecretId, ServiceId, TaskId, Timestamp,
};

use crate::format::Format;

/// Key of an object of any kind.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ObjectKey {
    Cluster,
    Node(NodeId),
    Service(ServiceId),
    Task(TaskId),
    Network(NetworkId),
    Secret(SecretId),
    Config(ConfigId),
}

/// Conditions that must hold when a batch is applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Guard {
    /// Term of the leader that made the decision. The batch is refused once another one leads.
    pub term: Option<u64>,
    /// `Meta::version` of the objects that the decision depends on.
    pub versions: Vec<(ObjectKey, u64)>,
}

/// Identifies a proposal, so that it can be sent again if its answer was lost, and still takes effect once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Random number from the proposer.
    pub id: u128,
    /// Index of the proposer's view when it first sent the proposal. If the state has forgotten proposals newer than
    /// that, this one is refused, because it might have taken effect.
    pub since: u64,
}

/// Changes applied together or not at all: one log entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Batch {
    pub changes: Vec<Change>,
    /// The proposer's clock: becomes `created_at` and `updated_at` of changed objects.
    pub at: Timestamp,
    pub guard: Guard,
    /// `None` for a leader's own decisions, which its term guards.
    pub request: Option<Request>,
    /// The batch needs at least this format, whatever it contains.
    #[serde(skip)]
    pub(crate) format: Format,
    /// Workers must read at least this format once the batch is applied.
    #[serde(skip_serializing_if = "Format::is_first")]
    pub(crate) worker_format: Format,
}

impl Batch {
    pub fn new(at: Timestamp, changes: Vec<Change>) -> Self {
        Self { changes, at, ..Self::default() }
    }

    /// Sets a minimum format, for contents that managers of an older format would misunderstand.
    #[must_use]
    pub fn needing(mut self, format: Format) -> Self {
        self.format = self.format.max(format);
        self
    }

    /// Sets a minimum format for all hosts, for contents that older workers would misunderstand, too.
    #[must_use]
    pub fn needing_on_workers(mut self, format: Format) -> Self {
        self.worker_format = self.worker_format.max(format);
        self.needing(format)
    }

    /// Makes the batch safe to propose again: it takes effect once.
    #[must_use]
    pub fn named(mut self, request: Request) -> Self {
        self.request = Some(request);
        self
    }

    /// Has the batch refused in another term.
    #[must_use]
    pub fn in_term(mut self, term: u64) -> Self {
        self.guard.term = Some(term);
        self
    }

    /// Has the batch refused if the object's version has changed (Docker's `update out of sequence`).
    #[must_use]
    pub fn if_version(mut self, key: ObjectKey, version: u64) -> Self {
        self.guard.versions.push((key, version));
        self
    }
}

/// A task to make. `apply` copies template, names, labels and ports from the service, so that the log does not repeat
/// them for every task.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NewTask {
    pub id: TaskId,
    pub service_id: ServiceId,
    /// Must be the service's `spec_version` when applied, so that no task is made from a template that its maker did
    /// not see. During a canary or the rollout of a workload, it may be the previous one.
    pub spec_version: u64,
    pub slot: Option<u64>,
    /// Node of a global service's task, from the start; also of a task that is moved. For others only with
    /// `state` Assigned.
    pub node_id: Option<NodeId>,
    pub desired_state: TaskState,
    /// New, Pending (allocated) or Assigned.
    pub state: TaskState,
    pub message: String,
    pub networks: Vec<NetworkAttachment>,
    pub start_after: Option<Timestamp>,
    pub replaces: Option<TaskId>,
    /// The task follows one that ended by itself: it counts against the restart policy.
    pub restart: bool,
    /// Its share of the node's generic resources; only with `state` Assigned.
    #[serde(default)]
    pub generic: Vec<GenericResource>,
    /// The run that it belongs to, where runs can overlap. `None` means the latest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job_iteration: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_on_probation: bool,
}

/// A change to the state. Applying one twice is refused or changes nothing.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Change {
    /// Refused if there is a cluster already.
    CreateCluster(Box<Cluster>),
    SetClusterSpec(Box<ClusterSpec>),
    SetJoinTokens(JoinTokens),
    SetUnlockKey(Option<UnlockKey>),
    /// A join token that expires or has limited uses.
    CreateJoinToken(LimitedToken),
    /// Counts a use of a join token. The same batch creates the node, so that a use is counted exactly once, or the
    /// join is refused.
    SpendJoinToken(JoinTokenId),
    RemoveJoinToken(JoinTokenId),
    /// A new root ends the tokens that pin the old one.
    SetRootCa {
        root_ca: RootCa,
        at: Timestamp,
    },

    /// Refused while there is a key: the key is dropped only when a node is removed.
    SetGossipKey(GossipKey),

    /// Creates the node when its certificate is issued. See `control::membership`.
    CreateNode(Box<Node>),
    SetNodeSpec {
        node_id: NodeId,
        spec: NodeSpec,
    },
    SetNodeDescription {
        node_id: NodeId,
        description: Box<NodeDescription>,
    },
    SetNodeStatus {
        node_id: NodeId,
        status: NodeStatus,
    },
    /// Sets the role that is in the node's certificate.
    SetNodeRole {
        node_id: NodeId,
        role: Role,
    },
    SetNodeManager {
        node_id: NodeId,
        manager: Option<ManagerInfo>,
    },
    /// Stores the allocator's choice: the node's own addresses on overlays, and its number in the mesh.
    AllocateNode {
        node_id: NodeId,
        attachments: BTreeMap<NetworkId, Ipv4Addr>,
        mesh_index: Option<u16>,
    },
    RemoveNode {
        node_id: NodeId,
    },

    /// Only `id` and `spec` are read; `apply` fills in `spec_version`, `meta` and the rest.
    CreateService(Box<Service>),
    /// Keeps the old spec as `previous_spec`, clears `update_status`, and raises `spec_version` if tasks must be
    /// replaced.
    SetServiceSpec {
        service_id: ServiceId,
        spec: Box<ServiceSpec>,
    },
    /// Returns to `previous_spec`, one level only.
    RollbackService {
        service_id: ServiceId,
        status: UpdateStatus,
        /// After a failure, not on request: the failed spec is forgotten, as in swarmkit.
        #[serde(default)]
        automatic: bool,
    },
    SetUpdateStatus {
        service_id: ServiceId,
        status: Option<UpdateStatus>,
    },
    SetEndpoint {
        service_id: ServiceId,
        endpoint: Endpoint,
    },
    RemoveService {
        service_id: ServiceId,
    },

    CreateTask(Box<NewTask>),
    /// Sets a task's addresses: New becomes Pending.
    AllocateTask {
        task_id: TaskId,
        networks: Vec<NetworkAttachment>,
    },
    /// Gives a pod that may be running an address on the ingress network. Does nothing if it has ended, or has one.
    AttachTask {
        task_id: TaskId,
        attachment: NetworkAttachment,
    },
    /// Sets a task's node: Pending becomes Assigned.
    AssignTask {
        task_id: TaskId,
        node_id: NodeId,
        /// Its share of the node's generic resources.
        #[serde(default)]
        generic: Vec<GenericResource>,
    },
    /// Sets the manager's message on a waiting task: why it has no address or no node. The state stays.
    SetTaskRemark {
        task_id: TaskId,
        message: String,
        error: String,
    },
    /// Raises a task's desired state, and never lowers it.
    SetTaskDesired {
        task_id: TaskId,
        desired_state: TaskState,
    },
    /// Sets the grace period of a task that the batch then stops. If the task is stopping already, only a shorter
    /// period counts.
    SetTaskGrace {
        task_id: TaskId,
        grace: Duration,
    },
    /// Lets a task get connections, and count as ready.
    EndProbation {
        task_id: TaskId,
    },
    /// Reports from agents. Each can only raise its task's state. Unknown tasks are skipped.
    SetTaskStatus(Vec<TaskReport>),
    /// Sets the state of a task whose node cannot report any more (Orphaned), or that ended without a node.
    SetTaskState {
        task_id: TaskId,
        status: TaskStatus,
    },
    RemoveTask {
        task_id: TaskId,
    },

    CreateNetwork(Box<Network>),
    AllocateNetwork {
        network_id: NetworkId,
        allocation: NetworkAllocation,
    },
    /// Makes the next key of an encrypted network current, and `next` the one after it.
    RotateNetworkKeys {
        network_id: NetworkId,
        /// Generation of the key that was current when the rotation was decided, so that it is not done twice.
        from: u32,
        next: SecretBytes,
    },
    RemoveNetwork {
        network_id: NetworkId,
    },
    /// Connects a container that is no task to an attachable network, or changes its names there.
    AttachContainer {
        network_id: NetworkId,
        container_id: ContainerId,
        attachment: Attachment,
    },
    /// Disconnects the container, if it is connected.
    DetachContainer {
        network_id: NetworkId,
        container_id: ContainerId,
    },

    CreateSecret(Box<Secret>),
    SetSecretLabels {
        secret_id: SecretId,
        labels: Labels,
    },
    RemoveSecret {
        secret_id: SecretId,
    },
    CreateConfig(Box<Config>),
    SetConfigLabels {
        config_id: ConfigId,
        labels: Labels,
    },
    RemoveConfig {
        config_id: ConfigId,
    },

    /// Creates or replaces a resource. `meta.version` must be that of the stored one, or zero if there is none. See
    /// [`crate::View::put`].
    Put(Box<Resource>),
    /// Removes a resource, and those that it owns. See [`crate::View::delete`].
    Delete {
        key: ResourceKey,
        version: u64,
    },
    /// Turns the hidden secrets and labels of state format 1 into resources, all at once.
    Migrate,
}

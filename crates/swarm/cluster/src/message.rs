//! The messages of cluster RPC, which travel as MessagePack inside protobuf envelopes. Fields are encoded by name, so
//! that a new field does not break an older peer.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use skep_model::data::volume::{HostVolumes, Marker};
use skep_model::nodes::cluster::{GossipKey, UnlockKey};
use skep_model::nodes::node::{Availability, NodeDescription, Role};
use skep_model::worker::assignment::{AssignmentChange, AssignmentSet, TaskReport};
use skep_model::worker::images::HostImages;
use skep_model::worker::sandbox::LocalNetworkSpec;
use skep_model::{ClusterId, ContainerId, Labels, NetworkId, NodeId, ServiceId, SessionId, TaskId, Timestamp};
use skep_store::Format;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteManager {
    pub node_id: NodeId,
    /// `address:port` of its cluster RPC.
    pub addr: String,
}

impl From<(NodeId, SocketAddr)> for RemoteManager {
    fn from((node_id, address): (NodeId, SocketAddr)) -> Self {
        Self { node_id, addr: address.to_string() }
    }
}

#[derive(Serialize, Deserialize)]
pub struct Root {
    pub cert_pem: String,
}

/// Asks for a certificate. Without a token it is a renewal, and the connection's certificate identifies the node.
#[derive(Serialize, Deserialize)]
pub struct IssueRequest {
    pub request_pem: String,
    pub token: Option<String>,
    pub availability: Availability,
    pub hostname: String,
    /// The newest state format that the host reads.
    #[serde(default)]
    pub format: Format,
}

#[derive(Serialize, Deserialize)]
pub struct IssueReply {
    pub node_id: NodeId,
    pub cluster_id: ClusterId,
    pub role: Role,
    pub cert_pem: String,
    pub root_pem: String,
    /// Set for managers.
    #[serde(default)]
    pub lock: Option<ManagerLock>,
}

/// The lock on managers' keys.
#[derive(Serialize, Deserialize)]
pub struct ManagerLock {
    /// Absent while managers are not locked.
    pub unlock_key: Option<UnlockKey>,
    /// Version of the cluster object.
    pub version: u64,
}

/// A manager's answer to another one's ping.
#[derive(Serialize, Deserialize)]
pub struct Pong {
    pub raft_id: u64,
    /// True if it leads and a quorum answers it.
    pub leads: bool,
    /// The newest state format that it reads.
    #[serde(default)]
    pub format: Format,
}

/// Request of a manager to join consensus.
#[derive(Serialize, Deserialize)]
pub struct JoinRaft {
    pub raft_id: u64,
    pub address: SocketAddr,
    #[serde(default)]
    pub format: Format,
}

#[derive(Serialize, Deserialize)]
pub struct Propose {
    /// An encoded `skep_store::Batch`.
    pub batch: ByteBuf,
}

/// Outcome of a forwarded proposal.
#[derive(Serialize, Deserialize)]
pub enum Proposed {
    Applied {
        index: u64,
    },
    Refused(skep_store::Refused),
    TooLarge {
        bytes: usize,
        limit: usize,
    },
    NotLeader,
    /// The outcome is unknown. The caller has to repeat the proposal under the same name.
    Unknown(String),
}

/// Messages from an agent to the leader.
#[derive(Serialize, Deserialize)]
pub enum Up {
    Hello(Box<Hello>),
    /// `sent_ms` is the time of sending by the node's own clock. The leader returns it.
    Heartbeat {
        sent_ms: u64,
    },
    Reports(Vec<TaskReport>),
    /// This node's balancers match the assignments of that number.
    Applied {
        sequence: u64,
    },
    /// A change did not match the agent's assignments: it needs the whole set.
    Resync,
    /// The host's named volumes, whole. Only for a leader that set [`Welcome::takes_volumes`].
    Volumes(Box<HostVolumes>),
    /// The host's answer to its orders about images, whole. Only for a leader that set [`Welcome::takes_images`].
    Images(Box<HostImages>),
    /// Sent only while the assignments have a meter, which no leader of an older release orders.
    Load(skep_model::routing::load::LoadReport),
}

#[derive(Serialize, Deserialize)]
pub struct Hello {
    pub description: NodeDescription,
    /// Address at which others reach this node. If absent, the address from which it connects.
    pub address: Option<IpAddr>,
    /// The newest state format that this host reads.
    #[serde(default)]
    pub format: Format,
}

/// Messages from the leader to an agent.
#[derive(Serialize, Deserialize)]
pub enum Down {
    Welcome(Welcome),
    /// Answer to the heartbeat with this `sent_ms`.
    Heartbeat {
        sent_ms: u64,
    },
    Complete {
        results_in: u64,
        facts: Facts,
        set: Box<AssignmentSet>,
    },
    Incremental {
        applies_to: u64,
        results_in: u64,
        facts: Facts,
        change: Box<AssignmentChange>,
    },
    Managers(Vec<RemoteManager>),
    /// The node should request a certificate for this role.
    Role(Role),
    /// The node should trust this root and have a certificate of this issuer.
    Trust(Trust),
    Subscribe(LogSubscription),
    Unsubscribe(u64),
    /// A client of a manager wants a connection to this node's containers. The node answers with `Reached`.
    Reach(u64),
    /// Key that seals gossip. Never written to disk.
    Gossip(GossipKey),
}

#[derive(Serialize, Deserialize)]
pub struct Welcome {
    pub session_id: SessionId,
    pub heartbeat_ms: u64,
    pub managers: Vec<RemoteManager>,
    /// True if the leader knows [`Up::Volumes`]. skep 0.1.0 ends a session that sends it.
    #[serde(default)]
    pub takes_volumes: bool,
    /// True if the leader knows [`Up::Images`].
    #[serde(default)]
    pub takes_images: bool,
}

/// A node's request to attach one of its containers, which is not a task, to a network.
#[derive(Debug, Serialize, Deserialize)]
pub struct AttachCall {
    /// Name, id or prefix of an id.
    pub network: String,
    pub container_id: ContainerId,
    /// DNS names of the container, its own name first.
    pub names: Vec<String>,
    pub address: Option<Ipv4Addr>,
    #[serde(default)]
    pub address6: Option<Ipv6Addr>,
}

/// Result of an [`AttachCall`].
#[derive(Debug, Serialize, Deserialize)]
pub struct AttachedAt {
    pub network_id: NetworkId,
    pub address: Option<Ipv4Addr>,
    /// Spec from which the host makes the network, if each host makes its own.
    #[serde(default)]
    pub made_from: Option<LocalNetworkSpec>,
}

/// A node's report that a container has left the network.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DetachCall {
    pub network_id: NetworkId,
    pub container_id: ContainerId,
}

/// The trusted root and the key that signs certificates. During a rotation of the root, that is not the root's own key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trust {
    pub root_pem: String,
    /// Public key in DER.
    #[serde(with = "serde_bytes")]
    pub issuer_key: Vec<u8>,
}

/// Cluster settings that a worker needs besides its assignments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Facts {
    pub data_path_port: u16,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LogRequest {
    pub stdout: bool,
    pub stderr: bool,
    pub follow: bool,
    /// Zero means from the beginning.
    pub since: Timestamp,
    /// Number of last lines of each task; `None` means all.
    pub tail: Option<u64>,
}

/// A piece of a task's output: a whole line with its newline, or a part of an overlong one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TaskLog {
    pub service_id: ServiceId,
    pub task_id: TaskId,
    pub node_id: NodeId,
    pub stderr: bool,
    pub at: Timestamp,
    #[serde(with = "bytes_as_vec")]
    pub data: Bytes,
    /// Labels and variables that the log's options add to every line.
    #[serde(default, skip_serializing_if = "skep_model::Labels::is_empty")]
    pub attributes: skep_model::Labels,
}

mod bytes_as_vec {
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &Bytes, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_bytes(bytes)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Bytes, D::Error> {
        Vec::<u8>::deserialize(d).map(Bytes::from)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub struct LogSubscription {
    pub id: u64,
    pub tasks: Vec<TaskId>,
    pub request: LogRequest,
}

/// Stream with which a node answers a log subscription.
#[derive(Debug, Serialize, Deserialize)]
pub enum LogPart {
    /// Always first: the id of the subscription.
    Begin(u64),
    Line(TaskLog),
    /// One task's log cannot be read; the others continue.
    Failed(String),
    /// No more lines of this task follow. `error` is the reason unless all were read.
    Ended {
        task_id: TaskId,
        error: Option<String>,
    },
}

/// Request of a follower to the leader, which has the sessions, for logs.
#[derive(Serialize, Deserialize)]
pub struct LogsCall {
    pub tasks: Vec<TaskId>,
    pub request: LogRequest,
}

/// A question of one member to another about images and build caches. Digests and references are text.
#[derive(Debug, Serialize, Deserialize)]
pub enum Question {
    /// Asks for the host's rank as a source of the image with this digest, if it has the image or is getting it.
    Rank(String),
    /// Asks for the image's manifests and config. The answer waits until the host has the image.
    Documents(String),
    /// Asks for the result of the build step with this key.
    Step(String),
    /// From a manager: asks for the image of this name, if no registry is known to have it.
    Name(String),
    /// To a manager: asks for the id of an image of the caller's tasks.
    TaskImage { image: String, may_pull: bool },
    /// To a manager: asks for the image of this name, for a container that is no task.
    RunImage(String),
    /// To a manager: asks for the nodes whose build caches are trusted.
    Builders,
    /// To a manager: asks which of these images, each an id with its tags, services use.
    InUse(Vec<(String, Vec<String>)>),
    /// To a manager: asks for the logins with which the caller may pull an image that it needs.
    Logins(String),
    /// Asks for the manifests and config of the image `NAME@DIGEST`, which may be private. A worker must send the
    /// image's id to get an answer; a manager may omit it.
    Proof { image: String, id: Option<String> },
}

/// Request of a move's target, or of a standby's host, to the volume's home.
#[derive(Debug, Serialize, Deserialize)]
pub struct CopyRequest {
    pub name: String,
    /// The volume's id, and the epoch of the move or the standby.
    pub marker: Marker,
}

/// Message of a standby's host to the home, during one update.
#[derive(Debug, Serialize, Deserialize)]
pub enum UpdateRequest {
    /// Has the markers of the standbys, by the volume's name.
    Begin(BTreeMap<String, Marker>),
    /// The live rounds are done.
    Freeze,
    /// A last round has failed.
    GiveUp,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum UpdateAnswer {
    /// The last rounds may begin.
    Frozen,
    /// The writers stood still until the home had read all volumes. Only after this may the update be committed.
    Thawed { pause: Duration },
    /// The home has thawed early, because a round failed or the standby's host gave up or fell silent.
    Abandoned,
    /// The freeze did not hold. The text is for the user.
    Failed(String),
}

/// The part of a volume that is not in its files.
#[derive(Debug, Serialize, Deserialize)]
pub struct VolumeDescription {
    pub created_at: Timestamp,
    pub labels: Labels,
}

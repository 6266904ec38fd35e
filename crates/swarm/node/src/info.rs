//! This host's membership, as `docker info` shows it.

use skep_cluster::message::RemoteManager;
use skep_model::NodeId;
use skep_model::nodes::cluster::Cluster;
use skep_model::nodes::node::Role;

/// Docker's `LocalNodeState`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LocalState {
    #[default]
    Inactive,
    /// Joining, or joined but without contact to a manager yet.
    Pending,
    Active,
    Error,
    Locked,
}

impl LocalState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Inactive => "inactive",
            Self::Pending => "pending",
            Self::Active => "active",
            Self::Error => "error",
            Self::Locked => "locked",
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct SwarmInfo {
    pub node_id: Option<NodeId>,
    pub cluster_id: String,
    /// The advertised address, without port.
    pub node_addr: String,
    pub state: LocalState,
    pub role: Role,
    /// True if this node is a manager and can answer.
    pub control_available: bool,
    pub error: String,
    pub remote_managers: Vec<RemoteManager>,
    /// Set only on managers.
    pub nodes: Option<usize>,
    pub managers: Option<usize>,
    pub cluster: Option<Cluster>,
}

//! The node's configuration, which the daemon's binary fills in from its options. Every default has a counterpart in
//! Docker.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use ipnet::Ipv4Net;
use skep_cluster::ca::RootRequest;
use skep_consensus::Beats;
use skep_control::dispatch::LivenessTimeouts;
use skep_model::Labels;
pub use skep_model::nodes::cluster::DEFAULT_DATA_PATH_PORT;
use skep_store::Format;
use tokio::sync::watch;

use crate::hostname::Hostname;
use crate::loops::Loops;
use crate::runtimes::Runtimes;

/// swarmkit's port for cluster RPC.
pub const DEFAULT_LISTEN_PORT: u16 = 2377;

/// With this variable, each of the leader's loops panics once. It is for tests.
const INJECT_PANICS: &str = "SKEP_TEST_INJECT_PANICS";

#[derive(Clone)]
pub struct NodeConfig {
    /// Its subdirectory `swarm/` holds certificates, the Raft log and the last assignments.
    pub data_root: PathBuf,
    pub exec_root: PathBuf,
    pub hostname: Hostname,
    /// `--swarm-default-advertise-addr`: an address or the name of an interface.
    pub default_advertise: Option<String>,
    /// `--label` of the daemon, `engine.labels` in constraints. A reload may change them.
    pub labels: watch::Sender<Labels>,
    /// `--node-generic-resource` of the daemon.
    pub generic_resources: Vec<skep_model::nodes::generic::GenericResource>,
    /// `--keep-images` of the daemon: no image is removed when the disk fills.
    pub keeps_images: bool,
    /// Version in `docker node ls`.
    pub engine_version: String,
    pub timing: Timing,
    pub runtimes: Runtimes,
    /// The newest state format that this host reads. Tests set it to act as an older or a newer program.
    pub format: Format,
    pub(crate) loops: Loops,
}

impl NodeConfig {
    pub fn new(data_root: impl Into<PathBuf>, exec_root: impl Into<PathBuf>, hostname: impl Into<Hostname>) -> Self {
        Self {
            data_root: data_root.into(),
            exec_root: exec_root.into(),
            hostname: hostname.into(),
            default_advertise: None,
            labels: watch::Sender::default(),
            generic_resources: Vec::new(),
            keeps_images: false,
            engine_version: env!("CARGO_PKG_VERSION").to_owned(),
            timing: Timing::default(),
            runtimes: Runtimes::current(),
            format: Format::NEWEST,
            loops: Loops::new(std::env::var_os(INJECT_PANICS).is_some()),
        }
    }

    pub(crate) fn swarm_dir(&self) -> PathBuf {
        self.data_root.join("swarm")
    }
}

/// Periods and deadlines that decide when a silent node counts as down. The defaults are those of [`LivenessTimeouts`].
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub heartbeat_period: Duration,
    /// Schedule on which a leader answers heartbeats and sends those of consensus.
    pub beats: Beats,
    /// Silence after which a node is down if its peers do not reach it and its kernel does not answer either.
    pub node_dead: Duration,
    /// Silence after which a node is down if gossip has no opinion; raised for a node whose heartbeats came late
    /// before.
    pub node_timeout: Duration,
    /// Upper limit of that raise; also the limit for a host that answers but runs no daemon.
    pub node_timeout_max: Duration,
    /// The limit for a node that a peer reaches or whose kernel answers: it is slow or paused, and its containers run.
    pub node_slow: Duration,
    /// The limit for a node whose daemon announced a restart.
    pub node_restart: Duration,
    /// Time for which a new leader waits for nodes that have not reported yet.
    pub leader_grace: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        let LivenessTimeouts { dead, alone, late, slow, restart, grace } = LivenessTimeouts::default();
        Self {
            heartbeat_period: skep_agent::session::HEARTBEAT,
            beats: Beats::default(),
            node_dead: dead,
            node_timeout: alone,
            node_timeout_max: late,
            node_slow: slow,
            node_restart: restart,
            leader_grace: grace,
        }
    }
}

/// `POST /swarm/init`.
#[derive(Clone, Debug)]
pub struct InitRequest {
    /// Default if empty: `0.0.0.0:2377`.
    pub listen_addr: String,
    /// Address, `address:port`, or name of an interface. If empty, chosen as Docker does.
    pub advertise_addr: String,
    pub data_path_addr: String,
    /// Default if 0: 4789.
    pub data_path_port: u16,
    pub force_new_cluster: bool,
    pub default_address_pools: Vec<Ipv4Net>,
    pub subnet_size: u8,
    pub root: RootRequest,
    pub spec: skep_model::nodes::cluster::ClusterSpec,
    pub availability: skep_model::nodes::node::Availability,
}

impl Default for InitRequest {
    fn default() -> Self {
        Self {
            listen_addr: String::new(),
            advertise_addr: String::new(),
            data_path_addr: String::new(),
            data_path_port: 0,
            force_new_cluster: false,
            default_address_pools: Vec::new(),
            subnet_size: 0,
            root: RootRequest::default(),
            spec: skep_model::nodes::cluster::ClusterSpec::default(),
            availability: skep_model::nodes::node::Availability::Active,
        }
    }
}

/// `POST /swarm/join`.
#[derive(Clone, Default)]
pub struct JoinRequest {
    pub listen_addr: String,
    pub advertise_addr: String,
    pub data_path_addr: String,
    pub remote_addrs: Vec<String>,
    pub join_token: String,
    pub availability: skep_model::nodes::node::Availability,
}

impl std::fmt::Debug for JoinRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinRequest").field("remote_addrs", &self.remote_addrs).finish_non_exhaustive()
    }
}

/// `skep backup state import`.
#[derive(Clone, Debug, Default)]
pub struct RestoreRequest {
    pub listen_addr: String,
    pub advertise_addr: String,
    pub data_path_addr: String,
    /// Replace the swarm of which this host is the only manager.
    pub force: bool,
    pub key: crate::BackupKey,
    /// The original swarm is off. Otherwise the restored one is a rehearsal.
    pub is_production: bool,
    /// An older backup may bring back keys that were removed or replaced after it.
    pub takes_old_keys: bool,
    /// Only make the plan.
    pub is_dry_run: bool,
}

pub(crate) fn any_v4(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port)
}

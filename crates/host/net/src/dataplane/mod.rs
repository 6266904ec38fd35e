//! The data plane: swarm networking in the host's kernel. It takes a [`HostPlan`], which is the whole wanted state,
//! compares it with the previous plan, and applies the difference.
//!
//! ```text
//!   plan --> overlays put --> remote endpoints put --> balancers --> mesh --> endpoints pruned --> overlays removed
//!                                                                                    '--> dead connections forgotten
//! ```
//!
//! In the diagram, *put* means created or updated. *Remote endpoints* are the addresses of containers on other hosts.
//! The *balancers* are the load balancing rules in the containers, and the *mesh* is the routing mesh. A connection is
//! *forgotten* when its conntrack entry is deleted.
//!
//! This module decides the order of these steps. In this order, a new object exists before anything refers to it, and
//! an object is removed only when nothing refers to it any more. The module must not know how a plan came about, nor
//! about this host's bridge networks.
//!
//! Read first: [`Dataplane`], then `apply`.

mod abandoned;
mod apply;
mod connect;
mod connection;
mod container;
mod first_use;
mod gateway;
mod ipv6;
mod large_networks;
mod overlays;
mod pod_rules;
mod repair;
mod tracked;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::error::Error;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, Weak};

use ipnet::{Ipv4Net, Ipv6Net};
use skep_model::error::sentence;
use skep_model::networking::anywhere::{HostPaths, hosts_network_id};
use skep_model::nodes::kernel::DisabledFeatures;
use skep_model::worker::plan::HostPlan;
use skep_model::{ContainerId, NetworkId};
use skep_os::companion::Launcher;
use skep_os::{blocking, locked};
use tokio::sync::watch;

use self::connection::Connection;
pub use self::connection::LinkRole;
use self::container::Container;
use self::large_networks::LargeNetworks;
use crate::boxed;
pub use crate::error::DataplaneError;
use crate::ingress::Mesh;
use crate::ingress::rules::SourceMode;
use crate::link::Namespace;
use crate::local_address::LocalAddress;
use crate::nft::expr::QueueModule;
use crate::overlay::{MemberFilter, Overlay, Underlay};
use crate::pod_gateway::PodGateway;
use crate::relay::Relay;
use crate::tunnel::TunnelHandle;

/// Prefix of the names of the files at which overlay namespaces are mounted.
const FILE_PREFIX: &str = "ov-";
/// Prefix of the names of the tables with a container's balancers.
const TABLE_PREFIX: &str = "skep-lb-";

#[derive(Clone, Debug)]
pub struct DataplaneConfig {
    /// Overlay namespaces are mounted at `<exec_root>/netns/ov-<network id>`.
    pub exec_root: PathBuf,
    /// Four hex digits that tell this daemon's names in the kernel from another's.
    pub tag: String,
    /// The host's namespace, in which the daemon runs.
    pub host: Namespace,
    /// Source address that tasks see for the mesh's clients. If this kernel does not support the mode, another one is
    /// used.
    pub source_mode: SourceMode,
    /// Kernel features to leave unused even if the kernel has them.
    pub kernel_without: DisabledFeatures,
    /// See [`crate::NetConfig::companions`].
    pub companions: Option<Launcher>,
}

/// A container's endpoint on an overlay.
#[derive(Clone, Debug)]
pub struct Attachment {
    pub container_id: ContainerId,
    pub network_id: NetworkId,
    /// The container's namespace.
    pub namespace: Namespace,
    pub address: Ipv4Addr,
    /// Name of the interface in the container: `eth0`, `eth1`, …
    pub ifname: String,
    pub role: LinkRole,
}

/// Addresses that [`Dataplane::connect`] gave to a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attached {
    pub network_name: String,
    /// With the subnet's prefix length.
    pub address: Ipv4Net,
    /// `None` on a network without IPv6.
    pub address6: Option<Ipv6Net>,
    pub mac: [u8; 6],
}

/// Result of [`Dataplane::apply`]. After a failure, the rest of the plan is applied, and the next `apply` tries again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApplyReport {
    /// Number of changes in the kernel; 0 if the plan was in place already.
    pub changes: usize,
    /// Parts of the plan that could not be applied, in words for the log.
    pub failures: Vec<String>,
    /// The rules of a balancer could not be applied: it may still send connections to backends that the plan no longer
    /// has.
    pub misdirected: bool,
}

/// Swarm networking of one host. Cheap to clone.
#[derive(Clone)]
pub struct Dataplane {
    state: Arc<Mutex<State>>,
    pub(crate) local_address: LocalAddress,
    /// The host's only relay, which also serves the ports of containers.
    pub(crate) relay: Relay,
    /// Set once the host's rules are ready for a link to the pods' network.
    pub(crate) may_be_gateway: Arc<AtomicBool>,
    pub(crate) hosts_network: watch::Receiver<Option<Arc<OwnedFd>>>,
}

impl Dataplane {
    pub fn new(config: DataplaneConfig) -> Self {
        let local_address = LocalAddress::new(config.host.clone());
        let relay = Relay::find(config.companions.as_ref());
        // A locked manager applies no plan, but must still find out whether other hosts answer.
        let left = Namespace::open(&overlay_path(&config.exec_root, &hosts_network_id())).ok();
        let (publisher, hosts_network) = watch::channel(left.map(|namespace| namespace.fd().clone()));
        let may_be_gateway = Arc::<AtomicBool>::default();
        let state = Arc::new_cyclic(|this| {
            Mutex::new(State {
                this: this.clone(),
                queue_modules: first_use::MODULES,
                hosts_network: publisher,
                relay: relay.clone(),
                tunnel: TunnelHandle::new(&config.host, config.companions.as_ref()),
                config,
                local_address: local_address.clone(),
                underlay: Underlay::default(),
                plan: Arc::default(),
                first_apply: true,
                probed: false,
                failures: Vec::new(),
                overlays: BTreeMap::new(),
                failed_overlays: BTreeMap::new(),
                is_tunnel_open: false,
                member_filter: None,
                containers: BTreeMap::new(),
                large: LargeNetworks::default(),
                mesh: None,
                gateway: None,
                may_be_gateway: may_be_gateway.clone(),
            })
        });
        Self { state, local_address, relay, may_be_gateway, hosts_network }
    }

    /// Brings the kernel in line with `plan`. Idempotent. The first call after a start adopts what an earlier daemon
    /// left and the plan still wants, and removes the rest. So the first plan must be complete, not the empty one of an
    /// agent that has not heard from a manager yet.
    #[boxed]
    pub async fn apply(&self, plan: &Arc<HostPlan>) -> ApplyReport {
        let plan = Arc::clone(plan);
        self.blocking(move |state| state.apply(plan)).await
    }

    /// Restores links, forwarding entries and rules of the last plan that another program has changed. If nothing is
    /// wrong, this reports no change and breaks no connection.
    #[boxed]
    pub async fn repair(&self) -> ApplyReport {
        self.blocking(State::repair).await
    }

    /// Returns false if another program has removed rules of the mesh or of overlays from the host's namespace.
    #[boxed]
    pub async fn has_host_rules(&self) -> bool {
        self.blocking(State::has_host_rules).await
    }

    /// Connects the container to an overlay, with an interface and the overlay's balancers. The network must be in the
    /// applied plan. Idempotent, so that sandboxes can be set up again after a restart.
    #[boxed]
    pub async fn connect(&self, attachment: &Attachment) -> Result<Attached, DataplaneError> {
        let attachment = attachment.clone();
        self.blocking(move |state| state.connect(&attachment)).await
    }

    /// Connects one container to all its overlays, and returns the failures. Its rules are written once, after the last
    /// overlay: they replace those of an earlier daemon, and no network may be without its rules in between.
    #[boxed]
    pub async fn connect_all(&self, attachments: Vec<Attachment>) -> Vec<DataplaneError> {
        self.blocking(move |state| state.connect_all(&attachments)).await
    }

    /// Tells that the container has a new default route, by which it answers datagrams of the mesh. The kernel decides
    /// only once where a flow goes, so one that starts before this call would never be answered.
    #[boxed]
    pub async fn routed(&self, container_id: &ContainerId) {
        let container_id = container_id.clone();
        self.blocking(move |state| state.routed(&container_id)).await;
    }

    /// Removes the interface and the balancers. Succeeds if there are none.
    #[boxed]
    pub async fn disconnect(&self, container_id: &ContainerId, network_id: &NetworkId) -> Result<(), DataplaneError> {
        let (container_id, network_id) = (container_id.clone(), network_id.clone());
        self.blocking(move |state| state.disconnect(&container_id, &network_id)).await
    }

    /// Disconnects a container whose namespace is about to go, and closes the sockets that would keep it alive.
    #[boxed]
    pub async fn forget(&self, container_id: &ContainerId) {
        let container_id = container_id.clone();
        self.blocking(move |state| state.forget(&container_id)).await;
    }

    /// Blocks.
    pub(crate) fn paths(&self) -> Option<HostPaths> {
        self.hosts_network.borrow().as_ref()?;
        locked(&self.state).tunnel.paths()
    }

    /// Writes the rules that were left for their first use, so that containers can do without this daemon.
    pub(crate) async fn close(&self) {
        self.blocking(State::release_all).await;
    }

    pub(crate) async fn end_tunnel(&self) {
        self.blocking(|state| state.tunnel.end()).await;
    }

    /// Netlink calls and visits to a namespace block, mostly for microseconds.
    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce(&mut State) -> T + Send + 'static) -> T {
        let state = self.state.clone();
        blocking(move || {
            // After a panic during a change, the state may lack something that is in the kernel, but has nothing that
            // is not.
            work(&mut locked(&state))
        })
        .await
    }
}

struct State {
    /// For the threads of [`first_use`] and [`abandoned`].
    this: Weak<Mutex<State>>,
    /// Modules that the kernel has not refused.
    queue_modules: &'static [QueueModule],
    config: DataplaneConfig,
    local_address: LocalAddress,
    /// The local address and VXLAN port, as found when the overlays were last brought in line.
    underlay: Underlay,
    plan: Arc<HostPlan>,
    /// True until the first plan: what an earlier daemon left has not been adopted or removed yet.
    first_apply: bool,
    /// True once the source mode is one that this kernel supports.
    probed: bool,
    /// Failures of the last plan. Each is logged once.
    failures: Vec<String>,
    overlays: BTreeMap<NetworkId, Overlay>,
    /// Reasons why overlays of the plan do not exist, or cannot reach other hosts.
    failed_overlays: BTreeMap<NetworkId, String>,
    relay: Relay,
    tunnel: TunnelHandle,
    hosts_network: watch::Sender<Option<Arc<OwnedFd>>>,
    /// True while the tunnel carries all encrypted overlays, and there is one.
    is_tunnel_open: bool,
    /// Exists while there is an unencrypted overlay.
    member_filter: Option<MemberFilter>,
    containers: BTreeMap<ContainerId, Container>,
    large: LargeNetworks,
    mesh: Option<(NetworkId, Mesh)>,
    gateway: Option<(NetworkId, PodGateway)>,
    may_be_gateway: Arc<AtomicBool>,
}

impl ApplyReport {
    fn add(&mut self, (changes, failures): (usize, Vec<String>)) {
        self.changes += changes;
        self.failures.extend(failures);
    }

    fn note<E: Error + 'static>(&mut self, result: Result<usize, E>, action: impl FnOnce() -> String) {
        match result {
            Ok(changes) => self.changes += changes,
            Err(error) => self.failures.push(format!("failed to {}: {}", action(), sentence(&error))),
        }
    }
}

/// Path where a daemon mounts the namespace of an overlay.
pub fn overlay_path(exec_root: &Path, network_id: &NetworkId) -> PathBuf {
    exec_root.join("netns").join(format!("{FILE_PREFIX}{network_id}"))
}

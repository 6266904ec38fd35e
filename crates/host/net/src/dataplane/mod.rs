//! Swarm networking in the host's kernel: takes a whole [`HostPlan`], compares it with the last one, and applies the
//! difference.
//!
//! ```text
//!   plan --> overlays put --> remote endpoints put --> balancers --> mesh --> endpoints pruned --> overlays removed
//!                                                                                    '--> dead connections forgotten
//! ```
//!
//! What is new exists before anything refers to it, and nothing refers to what is removed.
//!
//! Decides the order in which overlays, balancers and the mesh change. Must not know how a plan came about, nor about
//! this host's bridge networks.

mod container;
mod ipv6;
mod repair;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use skep_model::error::sentence;
use skep_os::blocking;

use ipnet::{Ipv4Net, Ipv6Net};
use skep_model::kernel::{DisabledFeatures, KernelFeature};
use skep_model::network::mac_of;
use skep_model::plan::{HostPlan, IngressPlan};
use skep_model::{ContainerId, NetworkId};

use crate::balance::Changed;
use crate::boxed;
pub use crate::error::DataplaneError;
use crate::ingress::rules::SourceMode;
use crate::ingress::task::NodeMacs;
use crate::ingress::{self, Mesh};
use crate::link::Namespace;
use crate::local_address::LocalAddress;
use crate::nft::NftError;
use crate::overlay::{self, Endpoint, MemberFilter, Overlay, Underlay};
use crate::sorted::{differences, entries};
use crate::tunnel::Tunnel;

use container::{Connection, Container};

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

/// MACs of all hosts on the ingress network, including this one's.
fn node_macs(ingress: &IngressPlan) -> NodeMacs {
    let mut macs = ingress.node_macs.clone();
    if let Some(address) = ingress.address {
        macs.entry(ingress.mesh_index).or_insert(mac_of(address.addr()));
    }
    macs
}

/// Swarm networking of one host. Cheap to clone.
#[derive(Clone)]
pub struct Dataplane {
    state: Arc<Mutex<State>>,
    pub(crate) local_address: LocalAddress,
}

impl Dataplane {
    pub fn new(config: DataplaneConfig) -> Self {
        let local_address = LocalAddress::new(config.host.clone());
        let state = State {
            config,
            local_address: local_address.clone(),
            underlay: Underlay::default(),
            plan: Arc::default(),
            first_apply: true,
            probed: false,
            failures: Vec::new(),
            overlays: BTreeMap::new(),
            failed_overlays: BTreeMap::new(),
            tunnel: None,
            member_filter: None,
            containers: BTreeMap::new(),
            mesh: None,
        };
        Self { state: Arc::new(Mutex::new(state)), local_address }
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
    /// wrong, this changes nothing and breaks no connection.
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

    /// Netlink calls and visits to a namespace block, mostly for microseconds.
    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce(&mut State) -> T + Send + 'static) -> T {
        let state = self.state.clone();
        blocking(move || {
            // After a panic during a change, the state may lack something that is in the kernel, but has nothing that
            // is not.
            work(&mut state.lock().unwrap_or_else(PoisonError::into_inner))
        })
        .await
    }
}

struct State {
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
    /// Exists while there is an encrypted overlay.
    tunnel: Option<Tunnel>,
    /// Exists while there is an unencrypted overlay.
    member_filter: Option<MemberFilter>,
    containers: BTreeMap<ContainerId, Container>,
    mesh: Option<(NetworkId, Mesh)>,
}

const FILE_PREFIX: &str = "ov-";

impl State {
    fn apply(&mut self, plan: Arc<HostPlan>) -> ApplyReport {
        let mut report = ApplyReport::default();
        let before = std::mem::replace(&mut self.plan, plan);
        if std::mem::take(&mut self.first_apply) {
            self.remove_stale(&mut report);
        }
        self.ensure_overlays(&mut report);
        self.finish(&before, report)
    }

    /// Applies everything except the overlays themselves.
    fn finish(&mut self, before: &HostPlan, mut report: ApplyReport) -> ApplyReport {
        let gone = self.removed_endpoints(before);
        self.probe();
        let changed = self.update_containers(&mut report);
        let datagrams = self.update_mesh(&mut report);
        self.prune_overlays(&mut report);
        self.forget_connections(&changed, datagrams, &gone, &mut report);
        for failure in report.failures.iter().filter(|failure| !self.failures.contains(failure)) {
            tracing::warn!(%failure, "could not apply a part of the network plan");
        }
        self.failures.clone_from(&report.failures);
        report
    }

    fn path(&self, network_id: &NetworkId) -> PathBuf {
        overlay_path(&self.config.exec_root, network_id)
    }

    /// Removes what an earlier daemon left and the plan does not want.
    fn remove_stale(&mut self, report: &mut ApplyReport) {
        let wanted: BTreeSet<PathBuf> = self.plan.overlays.keys().map(|id| self.path(id)).collect();
        let found = std::fs::read_dir(self.config.exec_root.join("netns")).into_iter().flatten().flatten();
        for path in found.map(|entry| entry.path()) {
            let ours = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(FILE_PREFIX));
            if ours && !wanted.contains(&path) {
                report.note(overlay::remove_stale(&path).map(|()| 1), || format!("remove {}", path.display()));
            }
        }
        if self.plan.overlays.values().all(|overlay| overlay.keys.is_some()) {
            let removed = MemberFilter::open(&self.config.host, &self.config.tag).and_then(|mut there| there.remove());
            report.note(removed, || "remove rules of an earlier run".to_owned());
        }
        if self.plan.ingress.is_none() {
            let removed = ingress::remove_stale(&self.config.host, &self.config.tag);
            report.note(removed, || "remove the mesh of an earlier run".to_owned());
        }
    }

    fn ensure_overlays(&mut self, report: &mut ApplyReport) {
        let underlay = self.find_underlay();
        if self.overlays.is_empty() && !self.plan.overlays.is_empty() {
            overlay::raise_neighbour_limits(&self.config.host);
        }
        let guarded = self.update_member_filter(underlay);
        report.note(guarded, || "drop overlay frames from non-members".to_owned());
        self.failed_overlays.clear();
        for (id, plan) in &self.plan.overlays {
            let (host, tag) = (&self.config.host, &self.config.tag);
            let result = match self.overlays.get_mut(id) {
                Some(overlay) => overlay.ensure_link(host, tag, plan, underlay),
                None => Overlay::ensure(host, &self.path(id), tag, plan, underlay).map(|(overlay, changes)| {
                    self.overlays.insert(id.clone(), overlay);
                    changes
                }),
            };
            if let Err(error) = &result {
                self.failed_overlays.insert(id.clone(), error.to_string());
            }
            report.note(result, || format!("create overlay network {}", plan.name));
            if let Some(overlay) = self.overlays.get_mut(id) {
                report.add(overlay.put_remote(&plan.remote));
                report.note(overlay.put_proxy(&plan.proxy), || format!("connect the proxy to network {}", plan.name));
            }
        }
        let carried = self.update_tunnel();
        if let Err(error) = &carried {
            let sealed = self.plan.overlays.iter().filter(|(_, plan)| plan.keys.is_some());
            let reasons = sealed.map(|(id, _)| (id.clone(), error.to_string()));
            self.failed_overlays.extend(reasons);
        }
        report.note(carried.map(|()| 0), || "open the tunnel of encrypted networks".to_owned());
    }

    fn find_underlay(&mut self) -> Underlay {
        let local = self.plan.vtep.map(|advertised| self.local_address.of(advertised, &self.plan.members));
        if let Some((advertised, local)) = self.plan.vtep.zip(local)
            && advertised != local
            && self.underlay.vtep != Some(local)
        {
            tracing::info!(%advertised, %local, "no interface has the advertised address: assuming one-to-one NAT");
        }
        self.underlay = Underlay { vtep: local, port: self.plan.vxlan_port };
        self.underlay
    }

    fn update_member_filter(&mut self, underlay: Underlay) -> Result<usize, NftError> {
        let plain = self.plan.overlays.values().filter(|overlay| overlay.keys.is_none());
        let vnis: BTreeSet<u32> = plain.map(|overlay| overlay.vni).collect();
        if vnis.is_empty() {
            return self.member_filter.take().map_or(Ok(0), |mut there| there.remove());
        }
        if self.member_filter.is_none() {
            self.member_filter = Some(MemberFilter::open(&self.config.host, &self.config.tag)?);
        }
        let there = self.member_filter.as_mut();
        there.map_or(Ok(0), |there| there.update(underlay, &vnis, &self.plan.members))
    }

    /// Brings the tunnel in line with the encrypted overlays.
    fn update_tunnel(&mut self) -> io::Result<()> {
        let planned = self.plan.overlays.iter();
        let sealed =
            planned.filter_map(|(id, plan)| Some((plan, plan.keys.as_ref()?, self.overlays.get(id)?.sealed()?)));
        let sealed: Vec<_> = sealed.collect();
        if sealed.is_empty() {
            self.tunnel = None;
            return Ok(());
        }
        let addresses = self.plan.vtep.zip(self.underlay.vtep);
        let (own, local) = addresses.ok_or_else(|| io::Error::other("this host's address is not known yet"))?;
        let at = SocketAddrV4::new(local, self.underlay.sealed_port());
        let tunnel = match self.tunnel.take() {
            Some(tunnel) if tunnel.is_at(own, at) => tunnel,
            before => {
                drop(before);
                Tunnel::open(&self.config.host, own, at)?
            }
        };
        let tunnel = self.tunnel.insert(tunnel);
        tunnel.retain(|vni| sealed.iter().any(|(plan, ..)| plan.vni == vni));
        sealed
            .iter()
            .try_for_each(|(plan, keys, (tap, remote))| tunnel.put(plan.vni, tap, remote, plan.dual_stack, keys))
    }

    /// Before the mesh is first used, falls back to a source mode that this kernel supports.
    fn probe(&mut self) {
        let network = self.plan.ingress.as_ref().and_then(|ingress| ingress.network_id.as_ref());
        let Some(overlay) = network.and_then(|id| self.overlays.get(id)).filter(|_| !self.probed) else { return };
        self.probed = true;
        if self.config.source_mode == SourceMode::Masquerade {
            return;
        }
        let has_hook = !self.config.kernel_without.contains(KernelFeature::NetfilterEgress);
        let (namespace, bridge) = overlay.bridge();
        let probe = |hook| ingress::task::probe(namespace, bridge, hook);
        self.config.source_mode = match probe(false) {
            Ok(()) if has_hook && probe(true).is_ok() => SourceMode::Preserve,
            Ok(()) => SourceMode::PreserveByRoutes,
            Err(error) => {
                let reason = sentence(error.as_ref());
                tracing::warn!(reason, "this kernel cannot preserve client addresses on published ports");
                SourceMode::Masquerade
            }
        };
    }

    /// Endpoints of the previous plan that no longer exist, by network.
    fn removed_endpoints(&self, before: &HostPlan) -> BTreeMap<NetworkId, BTreeSet<Ipv4Addr>> {
        let mut gone = BTreeMap::new();
        for (id, old) in &before.overlays {
            let new = self.plan.overlays.get(id);
            let (nowhere, nobody) = (BTreeMap::new(), BTreeMap::new());
            let (remote, rings) = new.map_or((&nowhere, &nobody), |new| (&new.remote, &new.balancers));
            let mut dead: BTreeSet<_> =
                differences(entries(&old.remote), entries(remote)).into_iter().map(|(address, ..)| address).collect();
            let changed =
                differences(entries(&old.balancers), entries(rings)).into_iter().filter_map(|(_, ring, _)| ring);
            dead.extend(changed.flat_map(|ring| ring.backends.iter().copied()));
            let local = self.containers.values().filter_map(|c| c.connections.get(id)).map(|c| c.address);
            dead.retain(|address| !remote.contains_key(address));
            local.for_each(|address| _ = dead.remove(&address));
            dead.retain(|address| !rings.values().any(|ring| ring.backends.contains(address)));
            if !dead.is_empty() {
                gone.insert(id.clone(), dead);
            }
        }
        gone
    }

    fn update_containers(&mut self, report: &mut ApplyReport) -> BTreeMap<ContainerId, Changed<Ipv4Addr>> {
        let mut changed = BTreeMap::new();
        for (id, container) in &mut self.containers {
            let outcome = container.update(&self.plan, self.config.source_mode);
            report.add((outcome.changes, outcome.failures));
            report.misdirected |= outcome.misdirected;
            changed.insert(id.clone(), outcome.balancers);
        }
        changed
    }

    /// Comes after all rules are in force: searching through connections is slow compared with writing rules.
    fn forget_connections(
        &mut self,
        changed: &BTreeMap<ContainerId, Changed<Ipv4Addr>>,
        datagrams: BTreeSet<Ipv4Addr>,
        gone: &BTreeMap<NetworkId, BTreeSet<Ipv4Addr>>,
        report: &mut ApplyReport,
    ) {
        for (id, container) in &mut self.containers {
            let dead = container.connections.keys().filter_map(|id| gone.get(id)).flatten().copied().collect();
            let nothing = Changed::default();
            let changed = changed.get(id).unwrap_or(&nothing);
            report.failures.extend(container.forget_connections(changed, &dead));
        }
        let dead = self.mesh.as_ref().and_then(|(id, _)| gone.get(id)).cloned().unwrap_or_default();
        self.mesh.iter().for_each(|(_, mesh)| mesh.cut(&dead));
        let forget = ingress::forget(&dead, &datagrams);
        report.failures.extend(container::forget_connections(&self.config.host, &forget));
    }

    /// Returns the backends that get no more datagrams.
    fn update_mesh(&mut self, report: &mut ApplyReport) -> BTreeSet<Ipv4Addr> {
        let wanted = self.plan.ingress.as_ref().and_then(|ingress| ingress.network_id.clone());
        if let Some((id, mesh)) = self.mesh.take_if(|(id, _)| wanted.as_ref() != Some(id)) {
            report.note(mesh.remove(self.overlays.get(&id)), || "remove the mesh".to_owned());
        }
        let (Some(plan), Some(id)) = (&self.plan.ingress, wanted) else { return BTreeSet::new() };
        let Some(overlay) = self.overlays.get(&id) else {
            report.failures.push("the mesh is unavailable: its ingress network does not exist".to_owned());
            return BTreeSet::new();
        };
        let host = &self.config.host;
        if self.mesh.is_none() {
            match Mesh::open(host, &self.config.tag) {
                Ok(mesh) => self.mesh = Some((id.clone(), mesh)),
                Err(error) => report.failures.push(sentence(&error)),
            }
        }
        let Some((_, mesh)) = &mut self.mesh else { return BTreeSet::new() };
        let update = mesh.update(host, overlay, plan, self.config.source_mode);
        report.add((update.changes, update.failures));
        report.misdirected |= update.misdirected;
        update.dropped
    }

    fn prune_overlays(&mut self, report: &mut ApplyReport) {
        for overlay in self.overlays.values_mut() {
            report.add(overlay.prune_remote());
        }
        if self.tunnel.is_some() {
            let carried = self.update_tunnel();
            report.note(carried.map(|()| 0), || "open the tunnel of encrypted networks".to_owned());
        }
        let unwanted: Vec<NetworkId> =
            self.overlays.keys().filter(|id| !self.plan.overlays.contains_key(*id)).cloned().collect();
        for id in unwanted {
            for container in self.containers.values_mut() {
                container.connections.remove(&id);
            }
            if let Some(overlay) = self.overlays.remove(&id) {
                report.note(overlay.remove().map(|()| 1), || format!("remove overlay network {id}"));
            }
        }
    }

    fn connect(&mut self, attachment: &Attachment) -> Result<Attached, DataplaneError> {
        let id = &attachment.network_id;
        let Some(plan) = self.plan.overlays.get(id) else { return Err(DataplaneError::NoSuchNetwork(id.clone())) };
        let key = attachment.container_id.short();
        // A connected container keeps its connection, since the network may work again soon.
        let there =
            self.overlays.get(id).filter(|overlay| !self.failed_overlays.contains_key(id) || overlay.holds(key));
        let Some(overlay) = there else {
            let reason = self.failed_overlays.get(id).cloned().unwrap_or_default();
            return Err(DataplaneError::NotCreated { name: plan.name.clone(), reason });
        };
        let kernel = |action: &str, source: io::Error| DataplaneError::Kernel {
            action: format!("{action} network {}", plan.name),
            source,
        };
        overlay
            .attach(&Endpoint {
                key,
                namespace: &attachment.namespace,
                ifname: &attachment.ifname,
                address: attachment.address,
            })
            .map_err(|error| kernel("connect the container to", error))?;
        let attached = Attached {
            network_name: plan.name.clone(),
            address: overlay.with_prefix(attachment.address),
            address6: overlay.ipv6_address(attachment.address),
            mac: mac_of(attachment.address),
        };
        let container = match self.containers.entry(attachment.container_id.clone()) {
            std::collections::btree_map::Entry::Occupied(entry) => entry.into_mut(),
            std::collections::btree_map::Entry::Vacant(entry) => {
                let owns = !self.config.kernel_without.contains(KernelFeature::NftablesOwner);
                let opened = Container::open(&attachment.container_id, attachment.namespace.clone(), owns);
                entry.insert(opened.map_err(|error| kernel("balance the services of", io::Error::other(error)))?)
            }
        };
        let connection = Connection { address: attachment.address, ifname: attachment.ifname.clone() };
        container.connections.insert(id.clone(), connection);
        let outcome = container.update(&self.plan, self.config.source_mode);
        match outcome.failures.into_iter().next() {
            None => Ok(attached),
            Some(failure) => Err(kernel("balance the services of", io::Error::other(failure))),
        }
    }

    fn routed(&mut self, container_id: &ContainerId) {
        let Some(container) = self.containers.get_mut(container_id) else { return };
        container.forget_default_address();
        for failure in container.update(&self.plan, self.config.source_mode).failures {
            tracing::warn!(%failure, "could not update a container's return route into the mesh");
        }
    }

    fn disconnect(&mut self, container_id: &ContainerId, network_id: &NetworkId) -> Result<(), DataplaneError> {
        let Some(container) = self.containers.get_mut(container_id) else { return Ok(()) };
        let Some(connection) = container.connections.remove(network_id) else { return Ok(()) };
        let outcome = container.update(&self.plan, self.config.source_mode);
        let result = self.detach(container_id, network_id, connection.address);
        if let Some(failure) = outcome.failures.into_iter().next() {
            let action = format!("remove the balancers of network {network_id}");
            return Err(DataplaneError::Kernel { action, source: io::Error::other(failure) });
        }
        result.map_err(|source| DataplaneError::Kernel {
            action: format!("disconnect from network {network_id}"),
            source,
        })
    }

    fn detach(&mut self, container_id: &ContainerId, network_id: &NetworkId, address: Ipv4Addr) -> io::Result<()> {
        let Some(overlay) = self.overlays.get(network_id) else { return Ok(()) };
        overlay.detach(container_id.short())?;
        if self.plan.overlays.get(network_id).is_some_and(|plan| plan.remote.contains_key(&address)) {
            return Ok(());
        }
        // If the balancers still have this endpoint, its clients' connections are forgotten once they drop it;
        // otherwise here.
        let dead = BTreeSet::from([address]);
        let clients = self.containers.values_mut().filter(|container| container.connections.contains_key(network_id));
        let mut failures: Vec<_> =
            clients.filter_map(|container| container.forget_connections(&Changed::default(), &dead)).collect();
        if self.mesh.as_ref().is_some_and(|(id, _)| id == network_id) {
            self.mesh.iter().for_each(|(_, mesh)| mesh.cut(&dead));
            let forget = ingress::forget(&dead, &BTreeSet::new());
            failures.extend(container::forget_connections(&self.config.host, &forget));
        }
        for failure in failures {
            tracing::warn!(%failure, "could not reset connections to a removed container; its clients may hang");
        }
        Ok(())
    }

    fn forget(&mut self, container_id: &ContainerId) {
        let Some(mut container) = self.containers.remove(container_id) else { return };
        if let Err(error) = container.clear() {
            tracing::debug!(error = sentence(&error), "failed to clear the rules of a container");
        }
        for (network_id, connection) in std::mem::take(&mut container.connections) {
            if let Err(error) = self.detach(container_id, &network_id, connection.address) {
                tracing::warn!(%error, network.id = %network_id, "failed to disconnect a removed container");
            }
        }
    }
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

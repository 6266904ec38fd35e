//! Brings the kernel in line with the *plan*, which is the wanted state of this host's swarm networking.
//!
//! The steps run in a fixed order. Those for the load balancers, the routing mesh and conntrack are in this file.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use skep_model::error::sentence;
use skep_model::nodes::kernel::KernelFeature;
use skep_model::worker::plan::{HostPlan, OverlayPlan};
use skep_model::{ContainerId, NetworkId};

use super::{ApplyReport, State, tracked};
use crate::balance::Changed;
use crate::ingress::rules::SourceMode;
use crate::ingress::{self, Mesh};
use crate::sorted::{differences, entries};

impl State {
    pub(super) fn apply(&mut self, plan: Arc<HostPlan>) -> ApplyReport {
        let mut report = ApplyReport::default();
        let before = std::mem::replace(&mut self.plan, plan);
        if self.large.follow(&before, &self.plan) {
            // The services that are in use keep their chains, and so their datagrams keep their backends.
            self.learn_used(&mut report);
        }
        if std::mem::take(&mut self.first_apply) {
            self.remove_stale(&mut report);
        }
        self.ensure_overlays(&mut report);
        self.schedule_cuts(&before);
        self.finish(&before, report)
    }

    /// Applies everything except the overlays themselves.
    pub(super) fn finish(&mut self, before: &HostPlan, mut report: ApplyReport) -> ApplyReport {
        let gone = self.removed_endpoints(before);
        self.probe();
        report.note(self.update_gateway(), || "connect this host to the pods' network".to_owned());
        if self.plan.overlays.values().any(|overlay| !overlay.pods.mesh_addresses.is_empty()) {
            for id in Vec::from_iter(self.containers.keys().cloned()) {
                report.note(self.join_mesh(&id), || format!("connect container {} to the mesh", id.short()));
            }
        }
        let changed = self.update_containers(&mut report);
        let datagrams = self.update_mesh(&mut report);
        self.prune_overlays(&mut report);
        self.publish_hosts_network();
        self.forget_connections(&changed, datagrams, &gone, &mut report);
        self.cut_vanished(before, &gone);
        for failure in report.failures.iter().filter(|failure| !self.failures.contains(failure)) {
            tracing::warn!(%failure, "could not apply a part of the network plan");
        }
        self.failures.clone_from(&report.failures);
        report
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
            dead.extend(left_services(old, new));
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

    pub(super) fn learn_used(&mut self, report: &mut ApplyReport) {
        for (id, container) in &mut self.containers {
            if container.connections.keys().any(|network| self.large.get(network).is_some()) {
                let learned = container.learn_used().map(|()| 0);
                report.note(learned, || format!("read which services container {} uses", id.short()));
            }
        }
    }

    pub(super) fn update_containers(&mut self, report: &mut ApplyReport) -> BTreeMap<ContainerId, Changed<Ipv4Addr>> {
        let mut changed = BTreeMap::new();
        for (id, container) in &mut self.containers {
            let outcome = container.update(&self.plan, &self.large, self.config.source_mode);
            report.add((outcome.changes, outcome.failures));
            report.misdirected |= outcome.misdirected;
            changed.insert(id.clone(), outcome.balancers);
        }
        self.large.settle();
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
        report.failures.extend(tracked::forget_connections(&self.config.host, &forget));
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
            match Mesh::open(host, &self.config.tag, self.relay.clone()) {
                Ok(mesh) => self.mesh = Some((id.clone(), mesh)),
                Err(error) => report.failures.push(sentence(&error)),
            }
        }
        let Some((_, mesh)) = &mut self.mesh else { return BTreeSet::new() };
        let update = mesh.update(host, overlay, plan, self.plan.vtep, self.config.source_mode);
        report.add((update.changes, update.failures));
        report.misdirected |= update.misdirected;
        update.dropped
    }
}

/// Backends that have left their last Service. Those outside the overlay may be draining, and count only if they are
/// managers, which leave the API's Service when they are down.
fn left_services(old: &OverlayPlan, new: Option<&OverlayPlan>) -> BTreeSet<Ipv4Addr> {
    let no_ports = BTreeMap::new();
    let ports = new.map_or(&no_ports, |new| &new.pods.ports);
    let is_inside = |address: &Ipv4Addr| old.subnet.is_some_and(|subnet| subnet.contains(address));
    let mut left = BTreeSet::new();
    for (port, had, _) in differences(entries(&old.pods.ports), entries(ports)) {
        let backends = had.into_iter().flat_map(|ring| &ring.backends).map(|backend| backend.address);
        left.extend(backends.filter(|address| is_inside(address) || old.pods.api == Some(port.address)));
    }
    ports.values().flat_map(|ring| &ring.backends).for_each(|backend| _ = left.remove(&backend.address));
    left
}

//! Creates the overlay networks that this host should have, and removes the others.
//!
//! It also updates the tunnel that carries encrypted overlays, and the filter that accepts VXLAN frames only from
//! members of the swarm.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddrV4;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use skep_model::NetworkId;
use skep_model::networking::anywhere::hosts_network_id;

use super::{ApplyReport, FILE_PREFIX, State, overlay_path};
use crate::ingress;
use crate::nft::NftError;
use crate::overlay::{self, MemberFilter, Overlay, Underlay};
use crate::tunnel::{SealedNetwork, TunnelPlan};

impl State {
    fn path(&self, network_id: &NetworkId) -> PathBuf {
        overlay_path(&self.config.exec_root, network_id)
    }

    /// Removes what an earlier daemon left and the plan does not want.
    pub(super) fn remove_stale(&mut self, report: &mut ApplyReport) {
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
        if self.plan.overlays.values().all(|overlay| overlay.zone.cluster.is_none()) {
            let removed = crate::pod_gateway::remove(&self.config.host, &self.config.tag);
            report.note(removed, || "remove the pods' gateway of an earlier run".to_owned());
        }
        if self.plan.ingress.is_none() {
            let released = ingress::release_stale_ports(&self.relay).map(|()| 0);
            report.note(released, || "release the ports of an earlier run".to_owned());
            let removed = ingress::remove_stale(&self.config.host, &self.config.tag);
            report.note(removed, || "remove the mesh of an earlier run".to_owned());
        }
    }

    pub(super) fn ensure_overlays(&mut self, report: &mut ApplyReport) {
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

    /// Tells the daemon's sockets that the hosts' network was made, made again or removed.
    pub(super) fn publish_hosts_network(&self) {
        let present = self.overlays.get(&hosts_network_id()).map(|overlay| overlay.bridge().0.fd().clone());
        let inode = |namespace: &Option<Arc<OwnedFd>>| Some(rustix::fs::fstat(namespace.as_ref()?).ok()?.st_ino);
        self.hosts_network.send_if_modified(|known| inode(&std::mem::replace(known, present)) != inode(known));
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
        self.is_tunnel_open = false;
        let sealed = self.plan.overlays.iter().filter_map(|(id, plan)| {
            let keys = plan.keys.clone()?;
            let (device, remote) = self.overlays.get(id)?.sealed()?;
            let dual_stack = plan.dual_stack.map(|dual| (dual.subnet, dual.subnet6));
            Some(SealedNetwork { vni: plan.vni, device: device.clone(), remote: remote.clone(), dual_stack, keys })
        });
        let networks: Vec<SealedNetwork> = sealed.collect();
        if networks.is_empty() {
            self.tunnel.end();
            return Ok(());
        }
        let addresses = self.plan.vtep.zip(self.underlay.vtep);
        let (own, local) = addresses.ok_or_else(|| io::Error::other("this host's address is not known yet"))?;
        let at = SocketAddrV4::new(local, self.underlay.sealed_port());
        let paths = self.plan.paths.clone();
        let own = paths.as_ref().map_or(own, |paths| paths.own.number.address());
        self.tunnel.follow(&TunnelPlan { own, at, networks, paths })?;
        self.is_tunnel_open = true;
        Ok(())
    }

    pub(super) fn prune_overlays(&mut self, report: &mut ApplyReport) {
        for overlay in self.overlays.values_mut() {
            report.add(overlay.prune_remote());
        }
        if self.is_tunnel_open {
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
}

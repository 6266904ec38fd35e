//! Cuts the connections to tasks that the swarm has given up because their host is down.
//!
//! A dead host closes nothing. Its clients would wait for 15 minutes, or for ever, while the replacement runs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use skep_model::NetworkId;
use skep_model::worker::plan::HostPlan;
use skep_os::locked;

use super::State;
use super::tracked::{abort_sockets, forget_connections};
use crate::balance::Forget;
use crate::ingress::{self, alias};
use crate::link::Namespace;
use crate::nft::Address;

/// Time for requests to finish, in case only the daemon has died, and for a host that was merely late to return.
pub(super) const GRACE: Duration = Duration::from_secs(5);

impl State {
    /// Starts the grace period of the tasks that were not abandoned `before`.
    pub(super) fn schedule_cuts(&self, before: &HostPlan) {
        let mut due = Vec::new();
        for (id, overlay) in &self.plan.overlays {
            let new = before
                .overlays
                .get(id)
                .map_or_else(|| overlay.abandoned.clone(), |old| &overlay.abandoned - &old.abandoned);
            if !new.is_empty() {
                due.push((id.clone(), new));
            }
        }
        if due.is_empty() {
            return;
        }
        let state = self.this.clone();
        let cut_later = move || {
            std::thread::sleep(GRACE);
            let Some(state) = state.upgrade() else { return };
            let state = locked(&state);
            for (network, tasks) in due {
                if let Some(overlay) = state.plan.overlays.get(&network) {
                    state.cut(&network, &(&tasks & &overlay.abandoned));
                }
            }
        };
        if let Err(error) = std::thread::Builder::new().name("cut-abandoned".to_owned()).spawn(cut_later) {
            tracing::warn!(%error, "cannot cut the connections to the tasks of a dead host; their clients may hang");
        }
    }

    /// Endpoints that are `gone` with their node, or during the grace period, are cut at once. Their addresses may soon
    /// be another task's.
    pub(super) fn cut_vanished(&self, before: &HostPlan, gone: &BTreeMap<NetworkId, BTreeSet<Ipv4Addr>>) {
        let has_lost_host = self.plan.members.len() < before.members.len();
        for (network, addresses) in gone {
            let Some(old) = before.overlays.get(network) else { continue };
            let was_lost = |address: &Ipv4Addr| {
                old.abandoned.contains(address) || (has_lost_host && old.remote.contains_key(address))
            };
            self.cut(network, &addresses.iter().copied().filter(was_lost).collect());
        }
    }

    fn cut(&self, network: &NetworkId, dead: &BTreeSet<Ipv4Addr>) {
        let Some(overlay) = self.plan.overlays.get(network).filter(|_| !dead.is_empty()) else { return };
        self.cut_proxy(network, dead);
        let ipv4 = all_connections_to(dead.clone());
        let ipv6 =
            overlay.dual_stack.map(|dual| all_connections_to(dead.iter().map(|task| dual.ipv6(*task)).collect()));
        let mut failures = Vec::new();
        for client in self.containers.values().filter(|container| container.connections.contains_key(network)) {
            failures.extend(forget_connections(&client.namespace, &ipv4));
            failures.extend(ipv6.as_ref().and_then(|ipv6| forget_connections(&client.namespace, ipv6)));
        }
        failures.extend(self.cut_mesh_clients(network, dead));
        for failure in failures {
            tracing::warn!(%failure, "cannot cut the connections to the tasks of a dead host; their clients may hang");
        }
    }

    /// The proxy's sockets are in the overlay's namespace, or in the host's for the mesh's network.
    fn cut_proxy(&self, network: &NetworkId, dead: &BTreeSet<Ipv4Addr>) {
        let abort = |namespace: &Namespace, peers: &BTreeSet<Ipv4Addr>| {
            abort_sockets(namespace, |_, remote| matches!(remote.ip(), IpAddr::V4(peer) if peers.contains(&peer)));
        };
        if self.mesh.as_ref().is_some_and(|(id, _)| id == network) {
            abort(&self.config.host, &dead.iter().copied().map(alias::of).collect());
        } else if let Some(overlay) = self.overlays.get(network) {
            abort(overlay.bridge().0, dead);
        }
    }

    /// Ends the connections through published ports to these tasks, if `network` is the mesh's. Returns the failure.
    pub(super) fn cut_mesh_clients(&self, network: &NetworkId, dead: &BTreeSet<Ipv4Addr>) -> Option<String> {
        let (_, mesh) = self.mesh.as_ref().filter(|(id, _)| id == network)?;
        mesh.cut(dead);
        forget_connections(&self.config.host, &ingress::forget(dead, &BTreeSet::new()))
    }
}

/// Also those that were made to a task's own address.
fn all_connections_to<A: Address>(tasks: BTreeSet<A>) -> Forget<A> {
    Forget { all: tasks.clone(), untranslated: tasks, ..Forget::default() }
}

//! A container's IPv6 rules on networks with IPv6: load balancing, and who may connect to whom. They are derived from
//! the container's IPv4 rules.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;

use skep_model::NetworkId;
use skep_model::networking::network::DualStack;
use skep_model::worker::plan::{HostPlan, OverlayPlan, Ring};

use super::large_networks::LargeNetworks;
use super::tracked::forget_connections;
use super::{Connection, TABLE_PREFIX};
use crate::balance::{Balancers, Changed, maps};
use crate::guard::Policy;
use crate::link::Namespace;
use crate::nft::{Family, NftError, NftSocket, Ownership, Table, fresh_name, remove_others};

#[derive(Debug)]
pub(super) struct Ipv6Rules {
    balancers: Balancers<Ipv6Addr>,
    policy: Policy<Ipv6Addr>,
    wanted: Table,
    applied: Option<Table>,
    /// Changes that tracked connections have not been adapted to yet.
    changed: Changed<Ipv6Addr>,
    dual_stacks: Vec<DualStack>,
}

impl Ipv6Rules {
    pub(super) fn open(nft: &mut NftSocket, seed: usize) -> Result<Self, NftError> {
        let mut wanted = Table::new(Family::Ip6, fresh_name(nft, Family::Ip6, TABLE_PREFIX)?, Ownership::Ours);
        Balancers::<Ipv6Addr>::prepare(&mut wanted);
        let mut balancers = Balancers::new(seed);
        for earlier in nft.tables(Family::Ip6, TABLE_PREFIX)? {
            balancers.learn_used(nft, &earlier)?;
        }
        Ok(Self {
            balancers,
            policy: Policy::default(),
            wanted,
            applied: None,
            changed: Changed::default(),
            dual_stacks: Vec::new(),
        })
    }

    /// Returns whether a container with these connections is on a network with IPv6.
    pub(super) fn is_needed(plan: &HostPlan, connections: &BTreeMap<NetworkId, Connection>) -> bool {
        overlays(plan, connections).next().is_some()
    }

    pub(super) fn learn_used(&mut self, nft: &mut NftSocket) -> Result<(), NftError> {
        self.balancers.learn_used(nft, &self.wanted.name)
    }

    /// Returns the number of changes.
    pub(super) fn update(
        &mut self,
        nft: &mut NftSocket,
        plan: &HostPlan,
        large: &LargeNetworks,
        connections: &BTreeMap<NetworkId, Connection>,
    ) -> Result<usize, NftError> {
        self.dual_stacks.clear();
        let (mut rings, mut policy) = (BTreeMap::new(), Policy::default());
        let used = self.balancers.known_used();
        let shared = |id: &NetworkId| large.get(id)?.ipv6.as_ref();
        for (id, dual, overlay, connection) in overlays(plan, connections) {
            self.dual_stacks.push(dual);
            policy.add(overlay, &connection.ifname, connection.address, |address| dual.ipv6(address));
            let is_small = shared(id).is_none();
            for (vip, ring) in overlay.balancers.iter().filter(|(vip, _)| is_small || used.contains(&dual.ipv6(**vip)))
            {
                let backends = ring.backends.iter().map(|address| dual.ipv6(*address)).collect();
                rings.insert(dual.ipv6(*vip), Ring { backends, by_client: ring.by_client });
            }
        }
        let wanted = rings.iter().map(|(vip, ring)| (*vip, ring)).collect();
        let mut changed = self.balancers.update(&mut self.wanted, &wanted);
        let parts = connections.iter().filter_map(|(id, connection)| Some(shared(id)?.part(connection.maps)));
        maps::write(&mut self.wanted, parts);
        for network in connections.keys().filter_map(shared) {
            self.balancers.remember(&network.changed.dropped);
            changed.include(&network.changed);
        }
        if self.applied.is_some() {
            self.changed.added.extend(changed.added);
        }
        self.changed.dropped.extend(changed.dropped);
        if policy != self.policy {
            policy.write_to(&mut self.wanted);
            self.policy = policy;
        }
        let mut changes = nft.apply(self.applied.as_ref(), &self.wanted)?;
        if changes > 0 && self.applied.replace(self.wanted.clone()).is_none() {
            changes += remove_others(nft, Family::Ip6, TABLE_PREFIX, &self.wanted.name)?;
        }
        Ok(changes)
    }

    /// The IPv6 part of `Container::forget_connections`. `gone` has
    /// the endpoints' IPv4 addresses.
    pub(super) fn forget_connections(
        &mut self,
        nft: &mut NftSocket,
        namespace: &Namespace,
        gone: &BTreeSet<std::net::Ipv4Addr>,
    ) -> Option<String> {
        let changed = std::mem::take(&mut self.changed);
        let six = |address: &std::net::Ipv4Addr| {
            self.dual_stacks.iter().find(|dual| dual.subnet.contains(address)).map(|dual| dual.ipv6(*address))
        };
        let gone: BTreeSet<Ipv6Addr> = gone.iter().filter_map(six).collect();
        if !self.balancers.may_affect_connections(&changed, &gone) {
            return None;
        }
        match Balancers::used(nft, &self.wanted.name) {
            Ok(used) => forget_connections(namespace, &self.balancers.forget(&changed, &gone, used)),
            Err(error) => Some(skep_model::error::sentence(&error)),
        }
    }

    /// Forgets rules that are missing in the kernel, so that the next update adds them again.
    pub(super) fn recheck(&mut self, nft: &mut NftSocket) -> Result<(), NftError> {
        if let Some(applied) = &self.applied
            && !nft.has(applied)?
        {
            self.wanted.name = fresh_name(nft, Family::Ip6, TABLE_PREFIX)?;
            self.applied = None;
        }
        Ok(())
    }
}

fn overlays<'a>(
    plan: &'a HostPlan,
    connections: &'a BTreeMap<NetworkId, Connection>,
) -> impl Iterator<Item = (&'a NetworkId, DualStack, &'a OverlayPlan, &'a Connection)> {
    connections.iter().filter_map(|(id, connection)| {
        let overlay = plan.overlays.get(id)?;
        Some((id, overlay.dual_stack?, overlay, connection))
    })
}

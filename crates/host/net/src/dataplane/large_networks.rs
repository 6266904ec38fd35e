//! Load balancing on *large networks*: networks with so many services that an nftables chain for each service would
//! slow down every container's start.
//!
//! These networks are balanced by [maps](crate::balance::maps), which are computed once for all containers of the host.
//! The maps choose a backend at random. Once a container has used a service, the container also gets a chain for that
//! service, which balances by strict round robin.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};

use skep_model::NetworkId;
use skep_model::worker::plan::{HostPlan, OverlayPlan, Ring};

use super::first_use::Stage;
use crate::balance::maps::Maps;
use crate::balance::{Changed, Vip};
use crate::nft::{Address, Ownership, Table};
use crate::sorted::{differences, entries};

/// The most VIPs and ports of Services that a network can have and not be large. Their chains take about 2 ms.
pub(super) const MAX_CHAINS: usize = 64;

/// A network stays large when it shrinks, since a packet could miss both the new chains and the removed maps.
#[derive(Debug, Default)]
pub(super) struct LargeNetworks(BTreeMap<NetworkId, LargeNetwork>);

#[derive(Debug)]
pub(super) struct LargeNetwork {
    pub(super) ipv4: Shared<Ipv4Addr>,
    pub(super) ipv6: Option<Shared<Ipv6Addr>>,
}

/// The balancers that all containers of a network have for one IP version.
#[derive(Debug)]
pub(super) struct Shared<A> {
    maps: Maps<A>,
    part: Table,
    /// Changes of the plan that is being applied.
    pub(super) changed: Changed<A>,
}

impl LargeNetworks {
    pub(super) fn get(&self, id: &NetworkId) -> Option<&LargeNetwork> {
        self.0.get(id)
    }

    /// `before` is the plan of the last call. Returns whether a network has become large.
    pub(super) fn follow(&mut self, before: &HostPlan, plan: &HostPlan) -> bool {
        self.0.retain(|id, _| plan.overlays.contains_key(id));
        let count = self.0.len();
        for (id, now) in &plan.overlays {
            if let Some((network, before)) = self.0.get_mut(id).zip(before.overlays.get(id)) {
                network.follow(before, now);
            } else if now.balancers.len() + now.pods.ports.len() > MAX_CHAINS {
                let ipv6 = now.dual_stack.map(|_| Shared::new(now.vni));
                let mut network = LargeNetwork { ipv4: Shared::new(now.vni), ipv6 };
                network.follow(&OverlayPlan::default(), now);
                self.0.insert(id.clone(), network);
            }
        }
        self.0.len() > count
    }

    /// Forgets the changes once all containers have seen them.
    pub(super) fn settle(&mut self) {
        for network in self.0.values_mut() {
            network.ipv4.changed = Changed::default();
            network.ipv6.iter_mut().for_each(|ipv6| ipv6.changed = Changed::default());
        }
    }
}

impl LargeNetwork {
    /// Number of elements that each container's maps have.
    pub(super) fn elements(&self) -> usize {
        self.ipv4.maps.elements() + self.ipv6.as_ref().map_or(0, |ipv6| ipv6.maps.elements())
    }

    fn follow(&mut self, before: &OverlayPlan, now: &OverlayPlan) {
        for (port, had, has) in differences(entries(&before.pods.ports), entries(&now.pods.ports)) {
            let [had, has] = [had, has].map(|ring| ring.cloned().unwrap_or_default());
            self.ipv4.maps.replace(port, &had, &has);
            self.ipv4.changed.dropped.extend(dropped(&had, &has).map(|backend| (port.address, backend.address)));
        }
        self.ipv4.follow_vips(before, now, |address| address);
        if let Some((ipv6, dual)) = self.ipv6.as_mut().zip(now.dual_stack) {
            ipv6.follow_vips(before, now, |address| dual.ipv6(address));
        }
    }
}

impl<A: Address> Shared<A> {
    fn new(vni: u32) -> Self {
        let mut maps = Maps::new(vni);
        Self { part: maps.part(), maps, changed: Changed::default() }
    }

    /// The sets and chains for a container at this stage.
    pub(super) fn part(&self, stage: Stage) -> Table {
        let (mut part, module) = match stage {
            Stage::Held(module) => (Table::new(A::FAMILY, "", Ownership::Ours), Some(module)),
            Stage::Released => (self.part.clone(), None),
            Stage::Complete => return self.part.clone(),
        };
        self.maps.add_hold(&mut part, module);
        part
    }

    /// `of` maps an address of the plan to this IP version.
    fn follow_vips(&mut self, before: &OverlayPlan, now: &OverlayPlan, of: impl Fn(Ipv4Addr) -> A + Copy) {
        let convert = |ring: &Ring<Ipv4Addr>| Ring {
            backends: ring.backends.iter().copied().map(of).collect(),
            by_client: ring.by_client,
        };
        for (vip, had, has) in differences(entries(&before.balancers), entries(&now.balancers)) {
            let vip = of(vip);
            self.maps.set_vip(vip, has.is_some());
            self.changed.added.extend(had.is_none().then_some(vip));
            let [had, has] = [had, has].map(|ring| ring.map(convert).unwrap_or_default());
            self.maps.replace(Vip(vip), &had, &has);
            self.changed.dropped.extend(dropped(&had, &has).map(|backend| (vip, backend)));
        }
        self.part = self.maps.part();
    }
}

fn dropped<'a, T: Copy + Ord>(before: &'a Ring<T>, now: &'a Ring<T>) -> impl Iterator<Item = T> {
    let present = BTreeSet::from_iter(&now.backends);
    before.backends.iter().filter(move |backend| !present.contains(backend)).copied()
}

//! Allocates a subnet and a VXLAN id for each network.
//!
//! This module also gives each node an address on the ingress network and on each network that the reverse proxy uses.
//! Each node also gets a unique number, which identifies the node in the routing mesh.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use ipnet::{Ipv4Net, Ipv6Net};
use skep_model::NetworkId;
use skep_model::networking::anywhere::HOSTS_VNI;
use skep_model::networking::network::{
    DualStack, Network, NetworkAllocation, NetworkSpec, SubnetChoice, VNI_LAST, VNI_START, subnet6,
};
use skep_model::nodes::cluster::address_pools;
use skep_model::nodes::node::Node;
use skep_model::services::task_error::SUBNET_OVERLAPS;
use skep_store::{Change, View};

use super::address;
use super::ranges::Ranges;
use crate::dirty::Dirty;
use crate::plan::Plan;
use crate::routing::Routing;

pub(crate) fn networks_and_nodes(plan: &mut Plan, dirty: &Dirty) {
    if !(dirty.everything || dirty.world || dirty.freed || dirty.routes) {
        return;
    }
    let mut pending: Vec<_> =
        plan.view().networks().filter(|n| n.allocation.is_none() && !n.spec.is_node_local()).cloned().collect();
    // The ingress network comes first, so that it gets the first subnet, where tools expect it.
    pending.sort_by_key(|n| (!n.spec.ingress, n.meta.created_at, n.id.clone()));
    let mut used = None;
    for network in pending {
        let used = used.get_or_insert_with(|| Used::of(plan.view()));
        if let Ok(allocation) = allocate(plan.view(), &network, used) {
            used.add(&allocation);
            plan.push(Change::AllocateNetwork { network_id: network.id.clone(), allocation });
        }
    }
    let nodes: Vec<_> = plan.view().nodes().cloned().collect();
    let taken: BTreeSet<u16> = nodes.iter().filter_map(|n| n.mesh_index).collect();
    let mut free_indexes = (0..=u16::MAX).filter(|index| !taken.contains(index));
    let mut wanted = Routing::of(plan.view()).networks.clone();
    wanted.extend(plan.view().ingress_network().map(|network| network.id.clone()));
    for node in nodes {
        let mesh_index = node.mesh_index.or_else(|| free_indexes.next());
        attach_node(plan, &node, &wanted, mesh_index);
    }
}

/// The addresses and VXLAN ids that networks have.
#[derive(Default)]
struct Used {
    addresses: Ranges,
    vnis: Ranges,
}

impl Used {
    fn of(view: &View) -> Self {
        let mut used = Self::default();
        allocated(view).for_each(|(_, allocation)| used.add(allocation));
        used
    }

    fn add(&mut self, allocation: &NetworkAllocation) {
        self.addresses.insert(addresses(allocation.subnet));
        self.vnis.insert(allocation.vni..=allocation.vni);
    }
}

pub(super) fn addresses(subnet: Ipv4Net) -> RangeInclusive<u32> {
    subnet.network().into()..=subnet.broadcast().into()
}

/// The error is the reason.
fn allocate(view: &View, network: &Network, used: &Used) -> Result<NetworkAllocation, String> {
    let (mut pools, default_size) = address_pools(view.cluster().map(|cluster| &**cluster));
    let subnet = match SubnetChoice::of(network.spec.subnet.map(|asked| asked.trunc())) {
        SubnetChoice::Exactly(asked) => match taken(view, asked) {
            Some((other, name)) => {
                return Err(format!("its subnet {asked} {SUBNET_OVERLAPS} {other} of network {name}"));
            }
            None => Some(asked),
        },
        SubnetChoice::OfSize(size) => {
            pools.retain(|pool| pool.prefix_len() <= size);
            free_subnet(view, &pools, size, &used.addresses)
        }
        SubnetChoice::Any => free_subnet(view, &pools, default_size, &used.addresses),
    };
    let subnet = subnet.ok_or("no subnet is free in the swarm's default address pool")?;
    let has_use = |address: &Ipv4Addr| network.spec.auxiliary.values().any(|a| a == address);
    let gateway = network.spec.gateway.or_else(|| subnet.hosts().find(|address| !has_use(address)));
    let gateway = gateway.ok_or_else(|| format!("its subnet {subnet} has no address for a gateway"))?;
    let gateway6 = if network.spec.ipv6 { Some(gateway6(view, network, subnet, gateway)?) } else { None };
    Ok(NetworkAllocation { vni: vni(view, &network.spec, &used.vnis)?, subnet, gateway, gateway6 })
}

/// Why a network cannot get a subnet; `None` if it will get one shortly.
pub(super) fn obstacle(view: &View, network: &Network) -> Option<String> {
    let why = allocate(view, network, &Used::of(view)).err()?;
    Some(format!("network {} cannot be used: {why}", network.spec.name))
}

/// The IPv6 gateway with its subnet's prefix length: the user's choice, or the address that corresponds to the IPv4
/// gateway.
fn gateway6(view: &View, network: &Network, subnet: Ipv4Net, gateway: Ipv4Addr) -> Result<Ipv6Net, String> {
    let pool = network.spec.pool6.as_ref();
    let subnet6 = subnet6(&network.id, pool)?;
    let mut taken = allocated(view).filter_map(|(n, a)| Some((a.gateway6?, &n.spec.name)));
    if let Some((other, name)) = taken.find(|(other, _)| other.contains(&subnet6) || subnet6.contains(&other.trunc())) {
        return Err(format!("its subnet {subnet6} {SUBNET_OVERLAPS} {} of network {name}", other.trunc()));
    }
    let same_place = || DualStack { subnet, subnet6 }.ipv6(gateway);
    let address = pool.and_then(|pool| pool.gateway).unwrap_or_else(same_place);
    Ipv6Net::new(address, subnet6.prefix_len()).map_err(|error| error.to_string())
}

/// The user's VXLAN id, or the next free one. Users give a list for several subnets, and a network has one, so the
/// first counts.
fn vni(view: &View, spec: &NetworkSpec, used: &Ranges) -> Result<u32, String> {
    if let Some(asked) = spec.vxlan_id()? {
        return match allocated(view).find(|(_, a)| a.vni == asked) {
            Some((other, _)) => Err(format!("VXLAN id {asked} is used by network {}", other.spec.name)),
            None if asked == HOSTS_VNI && crate::anywhere::is_on(view) => {
                Err(format!("VXLAN id {asked} is used by the setting network.anywhere"))
            }
            None => Ok(asked),
        };
    }
    used.first_free(VNI_START..=VNI_LAST).ok_or_else(|| "no VXLAN id is free".to_owned())
}

fn allocated(view: &View) -> impl Iterator<Item = (&Network, &NetworkAllocation)> {
    view.networks().filter_map(|network| Some((&**network, network.allocation.as_ref()?)))
}

fn overlap(a: Ipv4Net, b: Ipv4Net) -> bool {
    a.contains(&b) || b.contains(&a)
}

fn taken(view: &View, subnet: Ipv4Net) -> Option<(Ipv4Net, &str)> {
    let (other, allocation) = allocated(view).find(|(_, a)| overlap(a.subnet, subnet))?;
    Some((allocation.subnet, &other.spec.name))
}

/// Prefix length of the range around a node's address that is assumed to be its private network. Clouds give networks
/// of this size, and nothing else is known.
const AROUND_NODE: u8 = 16;

fn free_subnet(view: &View, pools: &[Ipv4Net], size: u8, used: &Ranges) -> Option<Ipv4Net> {
    // Without the first node's address, no subnet can be chosen safely.
    view.nodes().find(|n| n.status.address.is_some())?;
    let hosts: Vec<Ipv4Addr> = view.nodes().filter_map(|n| n.status.vtep()).collect();
    choose(pools, size, used, &hosts)
}

/// First subnet of the pools that no network uses and that is outside the nodes' assumed private networks, or at least
/// does not contain their addresses. Containers cannot reach anything outside that has an address of their own network.
pub(super) fn choose(pools: &[Ipv4Net], size: u8, used: &Ranges, nodes: &[Ipv4Addr]) -> Option<Ipv4Net> {
    let find = |around: u8| {
        let nodes = Ranges::from_iter(nodes.iter().map(|node| addresses(Ipv4Net::new_assert(*node, around))));
        pools.iter().find_map(|pool| first_subnet_outside([used, &nodes], *pool, size.max(pool.prefix_len())))
    };
    find(AROUND_NODE).or_else(|| find(32))
}

fn first_subnet_outside(used: [&Ranges; 2], pool: Ipv4Net, size: u8) -> Option<Ipv4Net> {
    let around = |address: u32| Ipv4Net::new(address.into(), size).ok().map(|subnet| subnet.trunc());
    let mut subnet = around(pool.network().into())?;
    while let Some(obstacle) = used.iter().find_map(|ranges| ranges.last_overlap(addresses(subnet))) {
        let last_unfit = around(*obstacle.end())?;
        subnet = around(u32::from(last_unfit.broadcast()).checked_add(1)?)?;
    }
    pool.contains(&subnet).then_some(subnet)
}

/// Gives a node an address on the ingress network and on the proxy's networks, even without tasks, because all nodes
/// answer clients.
fn attach_node(plan: &mut Plan, node: &Node, networks: &BTreeSet<NetworkId>, mesh_index: Option<u16>) {
    let mut attachments = BTreeMap::new();
    for network in networks.iter().filter_map(|id| plan.view().network(id)).filter(|n| n.allocation.is_some()) {
        let held = node.attachments.get(&network.id).copied();
        if let Some(address) = held.or_else(|| address::next(plan.view(), network)) {
            attachments.insert(network.id.clone(), address);
        }
    }
    if attachments != node.attachments || mesh_index != node.mesh_index {
        plan.push(Change::AllocateNode { node_id: node.id.clone(), attachments, mesh_index });
    }
}

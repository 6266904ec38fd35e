//! The leader's logic for the setting `network.anywhere`, which lets hosts behind NAT join (ADR 0039).
//!
//! It decides what hosts learn about each other, and which hosts get longer timeouts because they are far away.

#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;
use skep_model::NodeId;
use skep_model::networking::anywhere::{HostNumber, MAX_LOCAL_ADDRESSES, TunnelHost, TunnelKeys};
use skep_model::networking::network::NetworkKeys;
use skep_model::nodes::node::Node;
use skep_model::resource::ONLY;
use skep_store::View;

/// Hosts whose addresses share a prefix of this length count as being at one site.
const SITE_PREFIX: u8 = 16;

/// Returns `None` while the setting is off.
pub(crate) fn keys(view: &View) -> Option<&NetworkKeys> {
    view.get::<TunnelKeys>(ONLY).map(|stored| &stored.spec.0)
}

pub(crate) fn is_on(view: &View) -> bool {
    keys(view).is_some()
}

/// Whether none of the node's interfaces has its address. A host that reports no addresses is assumed to have it.
pub(crate) fn is_behind_nat(node: &Node) -> bool {
    let own = &node.description.inventory.addresses;
    node.status
        .vtep()
        .is_some_and(|address| !own.is_empty() && !address.is_loopback() && !own.contains(&address.into()))
}

/// Whether the internet may lie between the node and a leader. Such a link stalls for seconds while both ends are well,
/// and a router answers probes in place of the host.
pub(crate) fn is_distant(view: &View, node: &Node) -> bool {
    let has_manager_elsewhere = || view.derived(ManagerSites::of).0.iter().any(|other| Some(*other) != site(node));
    is_on(view) && (is_behind_nat(node) || has_manager_elsewhere())
}

fn site(node: &Node) -> Option<Ipv4Net> {
    node.status.vtep().map(|address| Ipv4Net::new_assert(address, SITE_PREFIX).trunc())
}

struct ManagerSites(Vec<Ipv4Net>);

impl ManagerSites {
    fn of(view: &View) -> Self {
        Self(view.nodes().filter(|node| node.manager.is_some()).filter_map(|manager| site(manager)).collect())
    }
}

/// Empty while the setting is off.
pub(crate) fn hosts(view: &View) -> BTreeMap<NodeId, TunnelHost> {
    if !is_on(view) {
        return BTreeMap::new();
    }
    let host = |node: &Node| {
        Some(TunnelHost {
            number: HostNumber(node.mesh_index?),
            name: node.description.hostname.clone(),
            address: node.status.vtep()?,
            local_addresses: local_addresses(node),
            is_relay: node.manager.is_some(),
            is_distant: is_distant(view, node),
        })
    };
    let members = view.nodes().filter(|node| !node.status.has_left());
    members.filter_map(|node| Some((node.id.clone(), host(node)?))).collect()
}

/// Addresses on the node's interfaces, except the one by which it is known.
pub(crate) fn local_addresses(node: &Node) -> Vec<Ipv4Addr> {
    let usable = node.description.inventory.addresses.iter().filter_map(|address| match *address {
        IpAddr::V4(own) if !own.is_loopback() && !own.is_link_local() && Some(own) != node.status.vtep() => Some(own),
        _ => None,
    });
    usable.take(MAX_LOCAL_ADDRESSES).collect()
}

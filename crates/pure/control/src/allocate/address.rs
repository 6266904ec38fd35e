//! Finds the next free address of a network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use skep_model::NetworkId;
use skep_model::networking::network::Network;
use skep_store::View;

use super::fixed;

/// Error of a task or service without an address (swarmkit's text).
pub(super) const EXHAUSTED: &str = "could not find an available IP";

/// Next fit: the first free address after the one given last, wrapping around once.
pub(super) fn next(view: &View, network: &Network) -> Option<Ipv4Addr> {
    next_beside(view, network, &fixed::reserved(view, network))
}

fn next_beside(view: &View, network: &Network, reserved: &BTreeSet<Ipv4Addr>) -> Option<Ipv4Addr> {
    let allocation = network.allocation.as_ref()?;
    let range = network.spec.ip_range.filter(|r| allocation.subnet.contains(r)).unwrap_or(allocation.subnet);
    let (first, last) = hosts(range, allocation.subnet)?;
    let addresses = view.addresses(&network.id);
    let cursor = addresses.and_then(|a| a.cursor()).map_or(first - 1, u32::from);
    let start = if (first..last).contains(&cursor) { cursor + 1 } else { first };
    let free = |bits: &u32| {
        let address = Ipv4Addr::from(*bits);
        network.gives(address) && !reserved.contains(&address) && addresses.is_none_or(|a| a.owner(address).is_none())
    };
    (start..=last).chain(first..start).find(free).map(Ipv4Addr::from)
}

/// Gives out many addresses in a row. No address may be freed and no service changed meanwhile.
#[derive(Default)]
pub(super) struct Pools {
    reserved: BTreeMap<NetworkId, BTreeSet<Ipv4Addr>>,
    exhausted: BTreeSet<NetworkId>,
}

impl Pools {
    /// Returns a free address with its network's prefix length.
    pub(super) fn fresh(&mut self, view: &View, network: &Network) -> Result<Ipv4Net, String> {
        let reserved = self.reserved.entry(network.id.clone()).or_insert_with(|| fixed::reserved(view, network));
        let found = if self.exhausted.contains(&network.id) { None } else { next_beside(view, network, reserved) };
        let Some(address) = found else {
            self.exhausted.insert(network.id.clone());
            return Err(format!("{EXHAUSTED} on network {}", network.spec.name));
        };
        let prefix = network.allocation.as_ref().map_or(32, |allocation| allocation.subnet.prefix_len());
        Ipv4Net::new(address, prefix).map_err(|error| error.to_string())
    }
}

/// First and last usable address of a range, without the subnet's network and broadcast addresses.
fn hosts(range: Ipv4Net, subnet: Ipv4Net) -> Option<(u32, u32)> {
    let (low, high) = (u32::from(range.network()), u32::from(range.broadcast()));
    let first = low.max(u32::from(subnet.network()).checked_add(1)?);
    let last = high.min(u32::from(subnet.broadcast()).checked_sub(1)?);
    (first <= last && first > 0).then_some((first, last))
}

//! Choice of subnets for networks and of addresses for containers.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{Ipv4Net, Ipv6Net};
use skep_model::networking::network::no_pool_for;
use skep_model::worker::sandbox::{LocalNetwork, LocalNetworkSpec};

use crate::config::AddressPool;
use crate::error::{NetError, Result};

/// Docker's pools for networks of one host (libnetwork `ipamutils.localScopeDefaultNetworks`).
pub(super) fn default_pools() -> Vec<AddressPool> {
    let pool = |a, b, bits, size| AddressPool { base: Ipv4Net::new_assert(Ipv4Addr::new(a, b, 0, 0), bits), size };
    vec![
        pool(172, 17, 16, 16),
        pool(172, 18, 16, 16),
        pool(172, 19, 16, 16),
        pool(172, 20, 14, 16),
        pool(172, 24, 14, 16),
        pool(172, 28, 14, 16),
        pool(192, 168, 16, 20),
    ]
}

/// Returns the pools that hold a subnet of this prefix length, with it as their size.
pub(super) fn cut_into(pools: &[AddressPool], size: u8) -> Result<Vec<AddressPool>> {
    let large_enough = pools.iter().filter(|pool| pool.base.prefix_len() <= size);
    let cut = Vec::from_iter(large_enough.map(|pool| AddressPool { base: pool.base, size }));
    if cut.is_empty() { Err(NetError::Invalid(no_pool_for(size))) } else { Ok(cut) }
}

/// True if the subnets have an address in common.
pub(crate) fn overlap(a: Ipv4Net, b: Ipv4Net) -> bool {
    a.contains(&b.network()) || b.contains(&a.network())
}

/// A subnet that the host reaches without its default route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReachableSubnet {
    pub(crate) subnet: Ipv4Net,
    pub(crate) via: Via,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Via {
    /// The host's own address, or a name server's, is in the subnet.
    Own,
    /// An interface leads there directly.
    Link,
    /// A router.
    Gateway,
}

impl ReachableSubnet {
    /// Returns whether a new network with this subnet would hide the reached one. A gateway's route that is wider than
    /// the subnet (10.0.0.0/8 of a VPN) does not count: it covers whatever no other route does. With `narrow`, the same
    /// goes for routes of interfaces.
    fn is_hidden_by(&self, subnet: Ipv4Net, narrow: bool) -> bool {
        let names_it = self.subnet.prefix_len() >= subnet.prefix_len();
        let counts = match self.via {
            Via::Own => true,
            Via::Link => names_it || !narrow,
            Via::Gateway => names_it,
        };
        counts && overlap(subnet, self.subnet)
    }
}

/// Returns the first subnet of the pools that overlaps none of `taken` and hides nothing that the host reaches.
pub(super) fn choose(pools: &[AddressPool], taken: &[Ipv4Net], reachable: &[ReachableSubnet]) -> Result<Ipv4Net> {
    let is_free = |subnet: &Ipv4Net, narrow| {
        let is_taken = taken.iter().any(|other| overlap(*subnet, *other));
        !is_taken && !reachable.iter().any(|reachable| reachable.is_hidden_by(*subnet, narrow))
    };
    let find = |narrow| {
        let mut subnets = pools.iter().filter_map(|pool| pool.base.subnets(pool.size).ok()).flatten();
        subnets.find(|subnet| is_free(subnet, narrow))
    };
    // The second search is for hosts where a VPN's interface leads to all private addresses. There, Docker finds no
    // subnet and does not start.
    find(false).or_else(|| find(true)).ok_or(NetError::NoFreePool)
}

/// Returns the requested address, or the lowest free one.
pub(super) fn assign(network: &LocalNetwork, asked: Option<Ipv4Addr>) -> Result<Ipv4Net> {
    let subnet = network.subnet.ok_or_else(|| NetError::NoSuchNetwork(network.spec.name.clone()))?;
    let used: BTreeSet<Ipv4Addr> = network.endpoints.values().filter_map(|endpoint| endpoint.ipv4()).collect();
    let has_use = |address: &Ipv4Addr| network.spec.auxiliary.values().any(|a| a == address);
    let free = |address: &Ipv4Addr| !used.contains(address) && network.gateway != Some(*address) && !has_use(address);
    let with_prefix = |address| Ipv4Net::new_assert(address, subnet.prefix_len());
    if let Some(address) = asked {
        if !subnet.contains(&address) {
            return Err(NetError::outside_subnets(address.into()));
        }
        return if free(&address) { Ok(with_prefix(address)) } else { Err(NetError::AddressInUse) };
    }
    let range = network.spec.ip_range.unwrap_or(subnet);
    let edge = |address: &Ipv4Addr| *address == subnet.network() || *address == subnet.broadcast();
    addresses(range)
        .filter(|address| subnet.prefix_len() >= 31 || !edge(address))
        .find(free)
        .map(with_prefix)
        .ok_or_else(|| NetError::NoFreeAddress { name: network.spec.name.clone(), id: network.id.to_string() })
}

/// Returns the requested IPv6 address, or the lowest free one; `None` on a network without IPv6.
pub(super) fn assign6(network: &LocalNetwork, asked: Option<Ipv6Addr>) -> Result<Option<Ipv6Net>> {
    let outside = |address: Ipv6Addr| NetError::outside_subnets(address.into());
    let Some(gateway) = network.gateway6 else { return asked.map_or(Ok(None), |address| Err(outside(address))) };
    let subnet = gateway.trunc();
    let pool = network.spec.pool6.as_ref();
    let endpoints = network.endpoints.values().filter_map(|endpoint| endpoint.address6);
    let mut used: BTreeSet<Ipv6Addr> = endpoints.map(|address| address.addr()).collect();
    // The subnet's own address belongs to all its routers (RFC 4291, 2.6.1).
    used.extend([subnet.network(), gateway.addr()]);
    used.extend(pool.iter().flat_map(|pool| pool.auxiliary.values()));
    let with_prefix = |address| Some(Ipv6Net::new_assert(address, subnet.prefix_len()));
    if let Some(address) = asked {
        return match address {
            address if !subnet.contains(&address) => Err(outside(address)),
            address if used.contains(&address) => Err(NetError::AddressInUse),
            address => Ok(with_prefix(address)),
        };
    }
    let range = pool.and_then(|pool| pool.ip_range).unwrap_or(subnet);
    // Of one candidate more than there are used addresses, at least one is free.
    let candidates = (u128::from(range.network())..=u128::from(range.broadcast())).take(used.len() + 1);
    let free = candidates.map(Ipv6Addr::from).find(|address| !used.contains(address));
    let none = || NetError::NoFreeAddress { name: network.spec.name.clone(), id: network.id.to_string() };
    free.map(with_prefix).ok_or_else(none)
}

/// All addresses of a range, with its first and last: only those of the whole subnet are special.
fn addresses(range: Ipv4Net) -> impl Iterator<Item = Ipv4Addr> {
    (u32::from(range.network())..=u32::from(range.broadcast())).map(Ipv4Addr::from)
}

/// Default gateway of a network: the first usable address of its subnet.
pub(super) fn first_host(subnet: Ipv4Net, spec: &LocalNetworkSpec) -> Ipv4Addr {
    let has_use = |address: &Ipv4Addr| spec.auxiliary.values().any(|a| a == address);
    subnet.hosts().find(|address| !has_use(address)).unwrap_or_else(|| subnet.network())
}

#[cfg(test)]
mod tests {
    use skep_model::worker::sandbox::EndpointInfo;

    use super::*;

    fn net(text: &str) -> Ipv4Net {
        text.parse().unwrap()
    }

    #[test]
    fn subnets_follow_dockers_order_and_avoid_used_ones() {
        let pools = default_pools();
        let mut taken = Vec::new();
        for expected in ["172.17.0.0/16", "172.18.0.0/16", "172.19.0.0/16", "172.20.0.0/16", "172.21.0.0/16"] {
            let subnet = choose(&pools, &taken, &[]).unwrap();
            assert_eq!(subnet, net(expected));
            taken.push(subnet);
        }
        assert_eq!(choose(&pools, &[net("172.16.0.0/12")], &[]).unwrap(), net("192.168.0.0/20"));
        let taken = [net("172.16.0.0/12"), net("192.168.3.0/24")];
        assert_eq!(choose(&pools, &taken, &[]).unwrap(), net("192.168.16.0/20"));
        assert!(matches!(choose(&pools, &[net("0.0.0.0/0")], &[]), Err(NetError::NoFreePool)));
    }

    #[test]
    fn only_specific_routes_rule_out_a_subnet() {
        let chosen = |reachable: &[(Via, &str)]| {
            let reachable: Vec<_> =
                reachable.iter().map(|(via, subnet)| ReachableSubnet { subnet: net(subnet), via: *via }).collect();
            choose(&default_pools(), &[], &reachable).map(|subnet| subnet.to_string()).unwrap_or_default()
        };
        let private = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"];
        assert_eq!(chosen(&private.map(|subnet| (Via::Gateway, subnet))), "172.17.0.0/16");
        assert_eq!(chosen(&[(Via::Gateway, "0.0.0.0/1"), (Via::Gateway, "128.0.0.0/1")]), "172.17.0.0/16");
        assert_eq!(chosen(&[(Via::Gateway, "172.17.0.0/16"), (Via::Gateway, "172.18.9.0/24")]), "172.19.0.0/16");
        assert_eq!(chosen(&[(Via::Link, "172.16.0.0/12")]), "192.168.0.0/20");
        assert_eq!(chosen(&private.map(|subnet| (Via::Link, subnet))), "172.17.0.0/16");
        assert_eq!(chosen(&[(Via::Own, "172.16.0.0/12"), (Via::Link, "192.168.0.0/16")]), "192.168.0.0/20");
        assert_eq!(chosen(&private.map(|subnet| (Via::Own, subnet))), "");
    }

    #[test]
    fn the_lowest_free_address_is_given_within_the_range() {
        let spec = LocalNetworkSpec { name: "n".into(), ..LocalNetworkSpec::default() };
        let mut network = LocalNetwork {
            id: "abc".parse().unwrap(),
            created_at: skep_model::Timestamp::ZERO,
            spec,
            subnet: Some(net("10.1.0.0/29")),
            gateway: Some([10, 1, 0, 1].into()),
            gateway6: None,
            endpoints: Default::default(),
        };
        let mut given = Vec::new();
        for n in 0.. {
            let Ok(address) = assign(&network, None) else { break };
            given.push(address.addr().octets()[3]);
            let endpoint = EndpointInfo {
                network_id: network.id.clone(),
                network_name: "n".into(),
                endpoint_id: skep_model::EndpointId::from_bits([0, n]),
                driver: "bridge".into(),
                address: Some(address),
                gateway: None,
                address6: None,
                gateway6: None,
                mac: [0; 6],
                aliases: Vec::new(),
                dns_names: Vec::new(),
            };
            network.endpoints.insert(skep_model::ContainerId::from_bits([0, n]), endpoint);
        }
        assert_eq!(given, [2, 3, 4, 5, 6]);
        assert!(matches!(assign(&network, Some([10, 1, 0, 1].into())), Err(NetError::AddressInUse)));
        assert!(matches!(assign(&network, Some([10, 1, 0, 2].into())), Err(NetError::AddressInUse)));
        assert!(matches!(assign(&network, Some([10, 2, 0, 2].into())), Err(NetError::Invalid(_))));
        network.spec.ip_range = Some(net("10.1.0.4/31"));
        network.endpoints.clear();
        assert_eq!(assign(&network, None).unwrap().addr(), Ipv4Addr::new(10, 1, 0, 4));
    }

    #[test]
    fn containers_get_the_lowest_free_ipv6_address() {
        let pool6 = skep_model::networking::network::Ipv6Pool {
            subnet: "fd00::/64".parse().unwrap(),
            gateway: None,
            ip_range: None,
            auxiliary: [("nas".to_owned(), "fd00::2".parse().unwrap())].into(),
        };
        let mut network = LocalNetwork {
            id: "abc".parse().unwrap(),
            created_at: skep_model::Timestamp::ZERO,
            spec: LocalNetworkSpec { pool6: Some(pool6), ..LocalNetworkSpec::default() },
            subnet: None,
            gateway: None,
            gateway6: Some("fd00::1/64".parse().unwrap()),
            endpoints: Default::default(),
        };
        let next = |network: &LocalNetwork| assign6(network, None).map(|address| address.unwrap().to_string());
        assert_eq!(next(&network).unwrap(), "fd00::3/64");
        for taken in ["fd00::", "fd00::1", "fd00::2"] {
            assert!(matches!(assign6(&network, Some(taken.parse().unwrap())), Err(NetError::AddressInUse)), "{taken}");
        }
        assert!(matches!(assign6(&network, Some("fd01::5".parse().unwrap())), Err(NetError::Invalid(_))));
        assert_eq!(assign6(&network, Some("fd00::5".parse().unwrap())).unwrap(), "fd00::5/64".parse().ok());
        network.spec.pool6.as_mut().unwrap().ip_range = Some("fd00::1/128".parse().unwrap());
        assert!(matches!(next(&network), Err(NetError::NoFreeAddress { .. })));
        network.gateway6 = None;
        assert!(matches!(assign6(&network, None), Ok(None)));
        assert!(matches!(assign6(&network, Some("fd00::5".parse().unwrap())), Err(NetError::Invalid(_))));
    }
}

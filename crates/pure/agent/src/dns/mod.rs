//! The DNS resolver for containers: answers a query from the zones of the container's networks.
//!
//! A zone is the set of DNS names on one network. This module decides which network answers if several have the name,
//! and which queries may be forwarded to outside servers. The module must not know the wire format, sockets, or how the
//! zones are made. If an answer has several addresses, the caller rotates their order.
//!
//! The rules are libnetwork's (`sandbox.ResolveName`). First the whole name is looked up on each network, in the order
//! of the container's networks. Then the name is read as `name.network`. Every dot is tried as the separator, so that
//! names with dots are found, too.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use skep_model::networking::dns::{Answer, Question, Zone};

mod cluster;
#[cfg(test)]
mod tests;

/// Answers from the zones, in the order of the container's networks. The first network that knows the name wins.
pub fn answer(zones: &[&Zone], question: &Question) -> Answer {
    if let Some(answer) = zones.iter().find_map(|zone| cluster::answer(zone.cluster.as_ref()?, question)) {
        return answer;
    }
    match question {
        Question::A(name) => match find(zones, name) {
            Some((_, _, addresses)) if !addresses.is_empty() => Answer::A(addresses.to_vec()),
            // A service without a running task. Its name is known, so the query must not go outside.
            Some(_) => Answer::NoData,
            None => elsewhere(zones),
        },
        Question::Aaaa(name) => match find(zones, name) {
            Some((zone, name, addresses)) => match ipv6(zone, name, addresses) {
                // The network has no IPv6. The query must not go upstream, or a client that asks for both kinds would
                // get the address of another host with this name.
                list if list.is_empty() => Answer::NoData,
                list => Answer::Aaaa(list),
            },
            None => elsewhere(zones),
        },
        Question::Other(name) => known(zones, find(zones, name).is_some()),
        Question::Srv(name) => {
            let service = service_of(name);
            known(zones, find(zones, name).or_else(|| service.and_then(|service| find(zones, service))).is_some())
        }
        Question::Ptr(address) => match find_address(zones, *address) {
            Some(names) => Answer::Ptr(names),
            None => elsewhere(zones),
        },
    }
}

fn known(zones: &[&Zone], found: bool) -> Answer {
    if found { Answer::NoData } else { elsewhere(zones) }
}

/// Answer for an unknown name. A query from a container on internal networks never leaves the host (CVE-2024-29018).
fn elsewhere(zones: &[&Zone]) -> Answer {
    let sealed = !zones.is_empty() && zones.iter().all(|zone| zone.internal);
    if sealed { Answer::NxDomain } else { Answer::Forward }
}

fn ipv6(zone: &Zone, name: &str, addresses: &[Ipv4Addr]) -> Vec<Ipv6Addr> {
    let only = zone.ipv6_only.iter().filter(|(_, names)| names.iter().any(|own| own.eq_ignore_ascii_case(name)));
    addresses
        .iter()
        .filter_map(|address| zone.ipv6.get(address))
        .chain(only.map(|(address, _)| address))
        .copied()
        .collect()
}

fn find<'a>(zones: &[&'a Zone], name: &str) -> Option<(&'a Zone, &'a str, &'a [Ipv4Addr])> {
    let name = name.to_ascii_lowercase();
    let of = |zone: &&'a Zone, name: &str| {
        zone.names.get_key_value(name).map(|(name, addresses)| (*zone, name.as_str(), addresses.as_slice()))
    };
    if let Some(found) = zones.iter().find_map(|zone| of(zone, &name)) {
        return Some(found);
    }
    name.match_indices('.').find_map(|(dot, _)| {
        let host = &name[..dot];
        let network = &name[dot + 1..];
        zones.iter().filter(|zone| zone.network_name.eq_ignore_ascii_case(network)).find_map(|zone| of(zone, host))
    })
}

/// `_http._tcp.web` is a query about `web`.
fn service_of(name: &str) -> Option<&str> {
    let mut parts = name.splitn(3, '.');
    let (port, protocol, service) = (parts.next()?, parts.next()?, parts.next()?);
    (port.starts_with('_') && protocol.starts_with('_')).then_some(service)
}

/// Returns names in the form `name.network`, which can be looked up again.
fn find_address(zones: &[&Zone], address: IpAddr) -> Option<Vec<String>> {
    zones.iter().find_map(|zone| {
        let names: &[String] = match address {
            IpAddr::V4(address) => zone.addresses.get(&address)?,
            IpAddr::V6(address) => match zone.ipv6_only.get(&address) {
                Some(names) => names.get(..1)?,
                None => zone.addresses.get(zone.ipv6.iter().find(|(_, ipv6)| **ipv6 == address)?.0)?,
            },
        };
        let names = Some(names).filter(|names| !names.is_empty())?;
        Some(names.iter().map(|name| format!("{name}.{}", zone.network_name)).collect())
    })
}

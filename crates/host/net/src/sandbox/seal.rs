//! nftables rules for a *sealed* container, which answers connections but opens none beyond its own networks. The
//! tasks of a rehearsal and of a tried release are sealed, because they have production's keys (ADR 0062).

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::Ipv4Net;

use super::{Endpoint, EndpointKind, Record};
use crate::balance::rejected;
use crate::link::Namespace;
use crate::nft::{Address, Chain, ChainType, Hook, HookPoint, NftSocket, Ownership, Rule, Table, Verdict};

const TABLE: &str = "skep-seal";
const REJECTED: &str = "rejected";

/// Blocks. `pods` is the subnet of the pods' network, if this host is a gateway of it.
pub(crate) fn apply(namespace: &Namespace, record: &Record, pods: Option<Ipv4Net>) -> io::Result<()> {
    let of_ipv4 = table::<Ipv4Addr>(record, |endpoint| match endpoint.kind {
        // The gateway of a pod is also its API server.
        EndpointKind::Overlay { .. } => Some((pods?.network(), pods?.broadcast(), None)),
        _ => endpoint.info.address.map(|own| (own.network(), own.broadcast(), endpoint.info.gateway)),
    });
    let has_ipv6 = record.endpoints.iter().any(|endpoint| endpoint.info.address6.is_some());
    let of_ipv6 = table::<Ipv6Addr>(record, |endpoint| {
        endpoint.info.address6.map(|own| (own.network(), own.broadcast(), endpoint.info.gateway6))
    });
    let mut nft = NftSocket::open(namespace.fd()).map_err(io::Error::other)?;
    for table in [of_ipv4].into_iter().chain(has_ipv6.then_some(of_ipv6)) {
        nft.apply(None, &table).map_err(io::Error::other)?;
    }
    Ok(())
}

/// `subnet_of` returns the first and the last address of an endpoint's network, and the host's address in it.
fn table<A: Address>(record: &Record, subnet_of: impl Fn(&Endpoint) -> Option<(A, A, Option<A>)>) -> Table {
    let mut rules = Vec::new();
    for endpoint in record.endpoints.iter().filter(|endpoint| endpoint.is_way_out()) {
        let opening = || Rule::new().output(&endpoint.name).direction_original();
        let refuse = || Verdict::Goto(REJECTED.to_owned());
        // The neighbours on a macvlan network are other machines.
        let has_peers = matches!(endpoint.kind, EndpointKind::Bridge { .. } | EndpointKind::Overlay { .. });
        if let Some((first, last, host)) = subnet_of(endpoint).filter(|_| has_peers) {
            rules.extend(host.map(|host| opening().destination_between(host, host).verdict(refuse())));
            rules.push(opening().destination_between(first, last).verdict(Verdict::Accept));
        }
        rules.push(opening().verdict(refuse()));
    }
    // A query for `kube-dns` has been redirected to the resolver, but still has its first interface.
    let to_resolver = Rule::new().local(crate::nft::expr::FibOf::Destination).verdict(Verdict::Accept);
    rules.insert(0, to_resolver);
    let mut table = Table::new(A::FAMILY, TABLE, Ownership::Shared);
    table.chain("output", Chain::base(Hook::new(ChainType::Filter, HookPoint::Output, 0), rules));
    table.chain(REJECTED, rejected());
    table
}

//! nftables rules that balance the ports of Kubernetes Services. They are in a container's table, beside the rules for
//! the virtual addresses (VIPs) of swarm services.
//!
//! ```text
//! chain services { type nat hook output priority -99; meta l4proto tcp ip daddr . th dport vmap @services-tcp; … }
//! chain service-10.244.0.9-tcp-80 { … }  # see `rings`
//! chain services-out { type nat hook postrouting; ct status dnat ip saddr <own> ip daddr != <subnet> masquerade }
//! ```
//!
//! A Service's address is also listed as a VIP without backends, so that two rules for VIPs apply to it. One rule
//! refuses connections to the ports that the Service does not define. The other rule records that the container has
//! used the address. Without that record, each removal of a backend would need a search through all connections.
//!
//! The chain `services-out` masquerades connections to backends outside the overlay network, such as a manager, because
//! those backends cannot reply to an overlay address.

use std::net::Ipv4Addr;
use std::ops::Range;

use ipnet::Ipv4Net;
use skep_model::services::service::Protocol;
use skep_model::worker::plan::{Backend, ServicePort};

use super::affinity;
use super::maps::Keyed;
use super::rings::Destination;
use crate::nft::expr::{Choice, Compare};
use crate::nft::{Bytes, Chain, ChainType, DataType, Hook, HookPoint, Rule, Set, Table};

/// Just after the chain for VIPs, which would not run after a translation.
const PRIORITY: i32 = -99;
const PRIORITY_SRCNAT: i32 = 100;

fn map_name(protocol: Protocol) -> String {
    format!("services-{protocol}")
}

fn pair(address: Ipv4Addr, port: u16) -> Bytes {
    address.octets().into_iter().chain(port.to_be_bytes()).chain([0, 0]).collect()
}

impl Destination for ServicePort {
    type Backend = Backend;
    const BACKEND: DataType = DataType::IPV4_PORT;
    const PLACES: &'static str = "pods";

    fn chains(self) -> String {
        map_name(self.protocol)
    }

    fn chain(self) -> String {
        format!("service-{}-{}-{}", self.address, self.protocol, self.port)
    }

    fn key(self) -> Bytes {
        pair(self.address, self.port)
    }

    fn value(backend: Backend) -> Bytes {
        pair(backend.address, backend.port)
    }

    fn to_only(self, backend: Backend) -> Rule {
        Rule::new().l4proto(self.protocol.number()).dnat_port(backend.address, backend.port)
    }

    fn to_numbered(self, by: Choice, numbers: Range<u32>, map: &str) -> Rule {
        Rule::new().l4proto(self.protocol.number()).dnat_port_numbered(by, numbers, map)
    }
}

impl Keyed for ServicePort {
    const KEY: DataType = DataType::IPV4_PORT;

    fn load_key(self) -> Rule {
        Rule::new().l4proto(self.protocol.number()).load_destination_and_port()
    }
}

/// Adds the base chains and their maps. `own` is the container's address in the pods' `subnet`.
pub(crate) fn prepare(table: &mut Table, own: Ipv4Addr, subnet: Ipv4Net) {
    let mut rules = vec![affinity::prepare(table)];
    for protocol in [Protocol::Tcp, Protocol::Udp, Protocol::Sctp] {
        table.sets.entry(map_name(protocol)).or_insert_with(|| Set::map(DataType::IPV4_PORT, DataType::VERDICT));
        let balance = Rule::new().l4proto(protocol.number()).destination_and_port_vmap(&map_name(protocol));
        rules.extend([balance.clone(), balance]);
    }
    table.chain("services", Chain::base(Hook::new(ChainType::Nat, HookPoint::Output, PRIORITY), rules));
    let leave = Rule::new().was_dnat().source(own).destination_subnet(Compare::NotEqual, subnet).masquerade();
    table.chain(
        "services-out",
        Chain::base(Hook::new(ChainType::Nat, HookPoint::Postrouting, PRIORITY_SRCNAT), vec![leave]),
    );
}

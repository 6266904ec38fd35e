//! nftables rules that redirect a container's DNS queries to the sockets of the daemon's resolver. They match queries
//! for 127.0.0.11 and for the Kubernetes Service `kube-dns`.

use std::net::Ipv4Addr;

use crate::nft::{Chain, ChainType, Family, Hook, HookPoint, Ownership, Rule, Table};

use super::{HOST_RESOLVER_ADDRESS, RESOLVER_ADDRESS};

const TABLE: &str = "skep-dns";
/// Comes before the balancers, whose chain is at -100.
const PRIORITY: i32 = -101;
const TCP: u8 = 6;
const UDP: u8 = 17;
const DNS_PORT: u16 = 53;

/// The queries of a namespace that a resolver gets.
#[derive(Clone, Debug)]
pub(crate) struct Redirect {
    table: String,
    servers: Vec<Ipv4Addr>,
}

impl Redirect {
    /// `kube_dns` is the address of that Service, for a container on the pods' network.
    pub(crate) fn of_container(kube_dns: Option<Ipv4Addr>) -> Self {
        Self { table: TABLE.to_owned(), servers: [RESOLVER_ADDRESS].into_iter().chain(kube_dns).collect() }
    }

    pub(crate) fn of_host(tag: &str, kube_dns: Ipv4Addr) -> Self {
        Self { table: host_table(tag), servers: vec![HOST_RESOLVER_ADDRESS, kube_dns] }
    }

    /// Answers need no rule: conntrack undoes the translation.
    pub(super) fn table(&self, udp_port: u16, tcp_port: u16) -> Table {
        let mut rules = Vec::new();
        for server in &self.servers {
            for (protocol, port) in [(UDP, udp_port), (TCP, tcp_port)] {
                let query = Rule::new().destination(*server).l4proto(protocol).destination_port(DNS_PORT);
                rules.push(query.dnat_port(RESOLVER_ADDRESS, port));
            }
        }
        let mut table = Table::new(Family::Ip, &self.table, Ownership::Shared);
        table.chain("output", Chain::base(Hook::new(ChainType::Nat, HookPoint::Output, PRIORITY), rules));
        table
    }

    /// A table of the same name that cannot be changed in place, so that the difference to it replaces whatever exists.
    pub(super) fn placeholder(&self) -> Table {
        Table::new(Family::Ip, &self.table, Ownership::Ours)
    }
}

/// Name of the table in the host's namespace.
pub(crate) fn host_table(tag: &str) -> String {
    format!("{TABLE}-{tag}")
}

//! Queries and answers of the container resolver at 127.0.0.11, independent of the wire format.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use crate::shared_map::SharedMap;

/// Whether `resolv.conf` and Docker's clients take this text as a name server: an IP address, of IPv6 also with a zone.
pub fn is_name_server(text: &str) -> bool {
    match text.split_once('%') {
        Some((address, zone)) => {
            address.parse::<Ipv6Addr>().is_ok() && !zone.is_empty() && !zone.contains(char::is_whitespace)
        }
        None => text.parse::<IpAddr>().is_ok(),
    }
}

/// The error for a name server that is no address. `shown` is its text in quotes.
pub fn invalid_name_server(shown: &str) -> String {
    format!("the name server {shown} is not an IP address: give one such as 10.0.0.53, without a port")
}

/// A container's query. Names are in lower case, without the trailing dot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    A(String),
    Aaaa(String),
    /// Reverse look-up of an address.
    Ptr(IpAddr),
    Srv(String),
    /// A query of any other type, for this name.
    Other(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    A(Vec<Ipv4Addr>),
    Aaaa(Vec<Ipv6Addr>),
    Ptr(Vec<String>),
    Srv(Vec<SrvRecord>),
    /// A CNAME. The reply also has the records of that name.
    Alias(String),
    /// The name is known but has no record of that type.
    NoData,
    /// The name is unknown, and the container may not ask outside: it is on internal networks only.
    NxDomain,
    /// The name is unknown: ask the upstream servers.
    Forward,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SrvRecord {
    pub port: u16,
    pub target: String,
    pub address: Ipv4Addr,
}

/// DNS names of one network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Zone {
    /// Name of the network: `web.<network>` means `web` on this network.
    pub network_name: String,
    /// True for an internal network. Queries of a container that is only on internal networks never leave the host.
    pub internal: bool,
    /// Name in lower case -> addresses. Names are services (VIP or tasks' addresses), `tasks.<service>`, containers and
    /// aliases.
    pub names: SharedMap<String, Vec<Ipv4Addr>>,
    /// Address -> names, for PTR.
    pub addresses: SharedMap<Ipv4Addr, Vec<String>>,
    /// IPv4 address -> IPv6 address of the same endpoint; empty on a network without IPv6.
    pub ipv6: SharedMap<Ipv4Addr, Ipv6Addr>,
    /// Names of the endpoints without IPv4, by address. `names` has them, too, with no address.
    pub ipv6_only: BTreeMap<Ipv6Addr, Vec<String>>,
    /// Present on the network of Kubernetes' pods.
    pub cluster: Option<Arc<ClusterZone>>,
}

/// The names below `cluster.local`, each in full.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterZone {
    pub names: BTreeMap<String, Vec<Ipv4Addr>>,
    pub addresses: BTreeMap<Ipv4Addr, Vec<String>>,
    pub ports: BTreeMap<String, Vec<SrvRecord>>,
    pub aliases: BTreeMap<String, String>,
}

impl Zone {
    /// Adds the names that another view of the same network has.
    pub fn merge(&mut self, other: &Self) {
        fn add<K: Ord + Clone, V: PartialEq + Clone>(to: &mut SharedMap<K, Vec<V>>, from: &SharedMap<K, Vec<V>>) {
            for (key, values) in from {
                let known = to.entry(key.clone()).or_default();
                let new: Vec<V> = values.iter().filter(|value| !known.contains(value)).cloned().collect();
                known.extend(new);
            }
        }
        add(&mut self.names, &other.names);
        add(&mut self.addresses, &other.addresses);
        self.ipv6.extend(other.ipv6.clone());
    }
}

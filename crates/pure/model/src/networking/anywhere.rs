//! Types for the setting `network.anywhere`, which lets hosts behind NAT join a swarm (ADR 0039). All traffic between
//! hosts then goes through a tunnel, which finds a path to each peer.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddrV4};

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use crate::networking::network::{NetworkKeys, VNI_LAST};
use crate::{NetworkId, NodeId};

/// Subnet of the hosts' network: a hidden overlay that carries port 7946. No real network uses these addresses.
pub const HOSTS_SUBNET: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(240, 0, 0, 0), 15);
pub const HOSTS_VNI: u32 = VNI_LAST;
/// Limit of a host's own addresses that its peers try.
pub const MAX_LOCAL_ADDRESSES: usize = 8;
/// The command that turns the feature on, for advice.
pub const TURN_ON: &str = "`skep settings set network.anywhere=true`";

pub fn hosts_network_id() -> NetworkId {
    NetworkId::from_bits(0)
}

/// Identifies a host in the tunnel, whatever address it has. It is the node's mesh index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HostNumber(pub u16);

impl HostNumber {
    /// The host's address on the hosts' network.
    pub fn address(self) -> Ipv4Addr {
        Ipv4Addr::from(u32::from(HOSTS_SUBNET.network()) + 1 + u32::from(self.0))
    }

    /// Returns `None` for an address that is not on the hosts' network.
    pub fn of(address: Ipv4Addr) -> Option<Self> {
        let number = u32::from(address).checked_sub(Self(0).address().into())?;
        u16::try_from(number).ok().map(Self)
    }
}

/// Keys for pings, the hosts' network, and overlays without keys of their own. The resource exists exactly while the
/// setting is on.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct TunnelKeys(pub NetworkKeys);

/// The facts about a host from which others find a path to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TunnelHost {
    pub number: HostNumber,
    pub name: String,
    /// Its advertised address, or the one that its session comes from.
    pub address: Ipv4Addr,
    /// Other addresses, on its own interfaces.
    pub local_addresses: Vec<Ipv4Addr>,
    /// True for a manager.
    pub is_relay: bool,
    /// True if its link to the managers needs patience.
    pub is_distant: bool,
}

/// Inputs of one host's search for paths.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathPlan {
    pub own: TunnelHost,
    pub peers: BTreeMap<NodeId, TunnelHost>,
    /// Empty in assignments from the disk.
    pub keys: NetworkKeys,
}

/// Kinds of paths, the preferred one first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PathKind {
    /// UDP to an address on the peer's own interface that it does not advertise.
    Private,
    /// UDP to the peer's advertised address, or to its router.
    Direct,
    /// A TLS connection between a host and a manager.
    Tls,
    /// Through a manager.
    Relayed,
    #[default]
    None,
}

impl PathKind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Private => "private",
            Self::Direct => "direct",
            Self::Tls => "tls",
            Self::Relayed => "relayed",
            Self::None => "none",
        }
    }
}

/// The path that a host has chosen to one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PeerPath {
    /// The peer's hostname.
    pub peer: String,
    pub kind: PathKind,
    /// The peer's address and port, or the relay's hostname.
    pub via: String,
    /// Smoothed round trip of pings, in microseconds.
    pub round_trip_us: u64,
    /// Size of the packets that are sent on it.
    pub packet_bytes: u16,
    /// Seconds since it was chosen.
    pub age_seconds: u64,
    /// Number of times that a path to this peer was chosen or lost.
    pub changes: u64,
    /// Addresses of the peer that do not answer.
    pub silent: Vec<String>,
}

impl fmt::Display for PeerPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            PathKind::None => return f.write_str("no path"),
            PathKind::Private | PathKind::Direct => write!(f, "{} to {}", self.kind.as_str(), self.via)?,
            PathKind::Tls => f.write_str("over TLS")?,
            PathKind::Relayed => write!(f, "relayed by {}", self.via)?,
        }
        write!(f, ", {:.1} ms", self.round_trip_us as f64 / 1e3)
    }
}

/// All paths of one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HostPaths {
    /// By the id of the peer's node.
    pub peers: BTreeMap<String, PeerPath>,
    /// Bytes that this host has relayed for others.
    pub relayed_bytes: u64,
}

/// Whether a peer may ask for pings to this address.
pub fn is_candidate(address: SocketAddrV4) -> bool {
    let ip = address.ip();
    let is_unicast = (1..224).contains(&ip.octets()[0]);
    is_unicast && !ip.is_loopback() && !ip.is_link_local() && address.port() != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_host_has_an_address_on_the_hosts_network_and_no_other_address_is_a_hosts() {
        for number in [0, 255, u16::MAX].map(HostNumber) {
            assert!(HOSTS_SUBNET.contains(&number.address()));
            assert_eq!(HostNumber::of(number.address()), Some(number));
        }
        for other in ["10.0.0.1", "240.0.0.0", "240.1.0.1"] {
            assert_eq!(HostNumber::of(other.parse().unwrap()), None);
        }
    }
}

//! Requests and results of `skep doctor`. Docker has no such command, so the names in the JSON are our own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::Timestamp;
use crate::networking::anywhere::{HostPaths, PeerPath};

/// Checks for one host. All hosts run theirs at the same time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProbeRequest {
    /// Random number that tells this run's packets from those of another.
    pub token: u64,
    /// Index of the receiving host in `hosts`.
    pub own: u16,
    pub hosts: Vec<Ipv4Addr>,
    /// Addresses that must accept a connection, each with the index of its host.
    pub tcp: Vec<(u16, SocketAddr)>,
    /// Ports on which every host must receive datagrams.
    pub udp: Vec<u16>,
    /// Packet sizes to send to the first of these ports, with fragmentation forbidden.
    pub sizes: Vec<u16>,
    /// True for the leader's regular test, which leaves out the costly look at the kernel and the firewall.
    pub is_routine: bool,
}

/// Results of the checks, as one host sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProbeReport {
    /// This host's clock when it got the request.
    pub at: Timestamp,
    /// Interface that has this host's address.
    pub link: String,
    pub link_mtu: Option<u32>,
    pub kernel: String,
    /// Version of cgroups, 1 or 2.
    pub cgroup: u8,
    pub lacks: BTreeSet<Feature>,
    /// Reason for each connection that failed. All others succeeded.
    pub refused: BTreeMap<SocketAddr, String>,
    /// Received datagrams: (index of the sender, port, packet size).
    pub heard: BTreeSet<(u16, u16, u16)>,
    /// Why this host could not run some of its checks.
    pub blind: Option<String>,
    /// Problems of this host that keep packets from its containers, worded to follow `On HOST`.
    pub amiss: Vec<Finding>,
    pub paths: HostPaths,
}

/// Kernel features that a host needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Feature {
    /// VXLAN links: overlay networks.
    Vxlan,
    /// nf_tables with translation and maps: balancing and published ports.
    Nftables,
    /// Connection marks, and routing by them: the mesh keeps clients' addresses.
    WayBack,
    /// TAP devices: encrypted networks.
    Tap,
    /// Containers' file systems.
    Overlayfs,
}

/// Response of `GET /skep/network/doctor`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Diagnosis {
    /// No finding is `wrong`.
    pub healthy: bool,
    /// All traffic of containers between hosts is encrypted.
    pub encrypted: bool,
    pub hosts: Vec<HostChecks>,
    pub pairs: Vec<PairChecks>,
    pub findings: Vec<Finding>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HostChecks {
    pub host: String,
    pub address: String,
    pub answered: bool,
    /// Milliseconds by which this host's clock is ahead of the asked manager's.
    pub clock_ms: i64,
    pub link: String,
    pub link_mtu: Option<u32>,
    pub kernel: String,
    pub cgroup: u8,
    pub lacks: BTreeSet<Feature>,
}

/// Test results from one host to another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PairChecks {
    pub from: String,
    pub to: String,
    /// Port, as `4789/udp` -> empty if packets arrive, else why not.
    pub ports: BTreeMap<String, String>,
    /// Size of the largest test packet that arrived whole.
    pub packet_bytes: Option<u16>,
    /// Packet size that the overlay networks need.
    pub needed_bytes: u16,
    /// The tunnel's path, with the setting `network.anywhere`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<PeerPath>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Finding {
    /// Something does not work. Otherwise the finding is only worth knowing.
    pub wrong: bool,
    pub says: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub advice: String,
}

/// A way in that `skep doctor --swarm` has found.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Exposure {
    /// `database`, `clear text`, `socket`, `privileged`, `second factor` or `token`.
    pub check: String,
    /// The service, account or token; `swarm` for the whole.
    pub subject: String,
    pub says: String,
    pub advice: String,
}

/// One check of a host by `skep doctor`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HostCheck {
    pub check: String,
    /// `ok`, `warning` or `fails`.
    pub state: String,
    pub says: String,
    pub advice: String,
}

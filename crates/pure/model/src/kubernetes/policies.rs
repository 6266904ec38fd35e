//! Network policies, and the firewall that they add up to for one pod.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use super::services::PortTarget;
use crate::connectivity::Protocol;
use crate::selector::Selector;

/// The resource is named `NAMESPACE/NAME`. A direction that is `None` is not restricted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkPolicy {
    pub namespace: String,
    pub pods: Selector,
    pub ingress: Option<Vec<PolicyRule>>,
    pub egress: Option<Vec<PolicyRule>>,
}

/// Allows each of its peers on each of its ports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PolicyRule {
    pub pods: Vec<PeerPods>,
    pub ranges: Vec<AddressRange>,
    /// Empty for all traffic.
    pub ports: Vec<PolicyPort>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerPods {
    /// `None` for the policy's own.
    pub namespaces: Option<Selector>,
    pub pods: Selector,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyPort {
    pub protocol: Protocol,
    pub first: PortTarget,
    /// `None` for a single port.
    pub last: Option<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressRange {
    pub first: Ipv4Addr,
    pub last: Ipv4Addr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortSpan {
    pub protocol: Protocol,
    pub first: u16,
    pub last: u16,
}

/// The connections that a pod accepts and may open. A direction that is `None` is not restricted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodFirewall {
    pub ingress: Option<Vec<AllowedPeers>>,
    pub egress: Option<Vec<AllowedPeers>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AllowedPeers {
    pub addresses: BTreeSet<Ipv4Addr>,
    pub ranges: Vec<AddressRange>,
    /// Empty for all traffic.
    pub ports: Vec<PortSpan>,
}

impl AddressRange {
    pub const ALL: Self = Self { first: Ipv4Addr::UNSPECIFIED, last: Ipv4Addr::BROADCAST };

    pub fn contains(self, address: Ipv4Addr) -> bool {
        (self.first..=self.last).contains(&address)
    }

    /// The parts that lie before and after `hole`.
    pub fn without(self, hole: Self) -> impl Iterator<Item = Self> {
        let before = hole.first.to_bits().checked_sub(1).map(|last| Self { last: self.last.min(last.into()), ..self });
        let after =
            hole.last.to_bits().checked_add(1).map(|first| Self { first: self.first.max(first.into()), ..self });
        before.into_iter().chain(after).filter(|part| part.first <= part.last)
    }
}

//! The compiled form of Kubernetes' `NetworkPolicies`, and the firewall rules of one pod, which combine all policies
//! that select the pod.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

pub use super::address_range::AddressRange;
use super::services::PortTarget;
use crate::kubernetes::selector::Selector;
use crate::networking::connectivity::Protocol;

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

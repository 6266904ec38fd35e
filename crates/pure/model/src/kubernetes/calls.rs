//! The service mesh rules for calls between pods. If an Istio object asks for it, such a call passes through skep's
//! built-in proxy on the caller's host and on the called pod's host.
//!
//! ```text
//! pod --> the Service's address, in its host's proxy ==mutual TLS==> proxy of the other pod's host --> pod
//!         routes; checks the caller's egress rules                   checks ingress rules and the guard
//! ```
//!
//! The *guard*, `CallGuard`, combines the Istio policies that select the called pod.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::policies::PodFirewall;
use crate::Labels;
use crate::kubernetes::route_set::HostRoute;
use crate::kubernetes::selector::Selector;

/// Policies in this namespace apply to all others.
pub const ROOT_NAMESPACE: &str = "istio-system";
/// Port on the pods' network at which proxies take each other's calls to pods.
pub const POD_PEER_PORT: u16 = 15008;
/// Name of the routed service, the entry point and the pool through which a proxy delivers calls to its host's pods.
pub const LOCAL_PODS: &str = "@pods";
/// The identity of requests from outside. It is that of Istio's usual gateway, which policies name.
pub const GATEWAY_DOMAIN: &str = "_pod.istio-system.istio-ingressgateway-service-account.skep";
/// The identity of callers that are no pods.
pub const NOBODY_DOMAIN: &str = "_nobody.skep";

/// The domain of a service account's certificate. No name of a Docker service begins with an underscore.
pub fn account_domain(namespace: &str, account: &str) -> String {
    format!("_pod.{namespace}.{account}.skep")
}

/// Returns the namespace and the account in an [`account_domain`].
pub fn account_of(domain: &str) -> Option<(&str, &str)> {
    domain.strip_prefix("_pod.")?.strip_suffix(".skep")?.split_once('.')
}

/// The resource is named like its document. Services are named `NAMESPACE/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallRule {
    /// A VirtualService.
    Routes(CallRoutes),
    /// A DestinationRule.
    Destination { service: String, subsets: BTreeMap<String, Selector>, wants_tls: bool },
    /// A PeerAuthentication that sets a mode.
    Authentication { pods: PodScope, is_strict: bool },
    /// An AuthorizationPolicy.
    Authorization { pods: PodScope, denies: bool, patterns: Vec<CallPattern> },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CallRoutes {
    pub services: BTreeSet<String>,
    /// The first route that matches wins.
    pub http: Vec<PortRoute>,
    pub tcp: Vec<PortRoute>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRoute {
    /// `None` for all ports of the Service.
    pub port: Option<u16>,
    /// It has no entrances.
    pub route: HostRoute,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodScope {
    /// `None` for all.
    pub namespace: Option<String>,
    pub selector: Selector,
}

/// Matches a call that meets one of the sources, one of the operations, and all conditions. An empty list asks nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CallPattern {
    pub sources: Vec<Vec<CallCondition>>,
    pub operations: Vec<Vec<CallCondition>>,
    pub conditions: Vec<CallCondition>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallCondition {
    pub test: CallTest,
    pub is_negated: bool,
}

/// Passes if one of its values matches. A text may begin or end with `*`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallTest {
    /// Such as `cluster.local/ns/shop/sa/web`.
    Principal(Vec<String>),
    Namespace(Vec<String>),
    Address(Vec<Ipv4Net>),
    /// The pod's port, not the Service's.
    Port(Vec<u16>),
    Host(Vec<String>),
    Method(Vec<String>),
    Path(Vec<String>),
    Header(String, Vec<String>),
}

/// The sum of the policies that select a pod. A pod that has one takes connections only from its host's proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CallGuard {
    pub needs_identity: bool,
    pub denied: Vec<CallPattern>,
    /// `None` allows all that is not denied.
    pub allowed: Option<Vec<CallPattern>>,
}

/// A pod that proxies reach only through the proxy of its host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProxiedPod {
    /// See [`account_domain`].
    pub domain: String,
    /// The address of its host's proxy.
    pub proxy: Option<Ipv4Addr>,
    /// The TCP ports that Services lead to.
    pub ports: BTreeSet<u16>,
    /// Only its own host is told.
    pub guard: Option<Arc<CallGuard>>,
}

/// The part of a proxy's endpoints that is about calls between pods.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodEndpoints {
    /// The proxy's address on the pods' network.
    pub own: Option<Ipv4Addr>,
    /// The host's containers on that network, each with the domain of its identity.
    pub callers: BTreeMap<Ipv4Addr, String>,
    /// The network policies of the host's pods. The kernel sees only the proxy, so the proxy applies them.
    pub firewalls: BTreeMap<Ipv4Addr, PodFirewall>,
    /// On all hosts.
    pub proxied: BTreeMap<Ipv4Addr, ProxiedPod>,
}

/// The two ends of a call. One proxy tells them to the other in the server name of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodCall {
    pub source: Ipv4Addr,
    pub target: SocketAddrV4,
}

impl PodScope {
    pub fn selects(&self, namespace: &str, labels: &Labels) -> bool {
        self.namespace.as_ref().is_none_or(|own| own == namespace) && self.selector.matches(labels)
    }
}

impl PodEndpoints {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl PodCall {
    /// `domain` is the identity that the target must have.
    pub fn server_name(self, domain: &str) -> String {
        format!("{:x}-{:x}-{}.{domain}", self.source.to_bits(), self.target.ip().to_bits(), self.target.port())
    }

    /// Undoes [`Self::server_name`].
    pub fn parse(server_name: &str) -> Option<(Self, &str)> {
        let (ends, domain) = server_name.split_once('.')?;
        let (source, target) = ends.split_once('-')?;
        let (target, port) = target.split_once('-')?;
        let address = |digits: &str| u32::from_str_radix(digits, 16).ok().map(Ipv4Addr::from_bits);
        let target = SocketAddrV4::new(address(target)?, port.parse().ok()?);
        Some((Self { source: address(source)?, target }, domain))
    }
}

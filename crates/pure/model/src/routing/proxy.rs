//! The types that the leader, the hosts and the CLI share for the built-in reverse proxy.
//!
//! The types describe what the leader sends to the hosts' proxies, and what `skep proxy` shows. A service's routing
//! labels are not parsed here, but in the crate `routes`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::containers::secret::{Secret, SecretBytes};
use crate::kubernetes::calls::PodEndpoints;
use crate::kubernetes::route_set::RouteSet;
use crate::{Labels, Meta, NetworkId, SecretId};

/// Service label: the host names under which the proxy serves the service.
pub const HTTP_LABEL: &str = "skep.http";
/// Service label: the port on which other services call this one through the proxy.
pub const EAST_WEST_LABEL: &str = "skep.east-west";
/// Prefix of the swarm's labels that set the proxy's settings. State format 1 keeps the settings in such labels.
pub const SETTING_PREFIX: &str = "skep.proxy.";
/// Secret label: see [`Purpose`].
pub const PURPOSE_LABEL: &str = "skep.proxy";
/// Label of a secret that the swarm made: the name, token or server that it is for. On a file: the path that it
/// stands for.
pub const SUBJECT_LABEL: &str = "skep.proxy.subject";
/// Label of a certificate on its way from a Kubernetes Secret to the proxies: the hosts that it may serve.
pub const HOSTS_LABEL: &str = "skep.proxy.hosts";
/// Port on overlays at which proxies take each other's east-west requests.
pub const PEER_PORT: u16 = 15443;

/// The domain of a service's east-west certificate, which is for all names directly below it.
pub fn identity_domain(service: &str) -> String {
    format!("{}.skep", service.to_lowercase())
}

/// The values of `skep settings set proxy.…`, by key.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ProxySettings(pub Labels);

/// A service that has routes, or that a route calls.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RoutedService {
    pub name: String,
    pub stack: String,
    pub aliases: BTreeSet<String>,
    /// Those of the aliases that an operator may have chosen. They count only for routes of the service's own stack.
    pub private_aliases: BTreeSet<String>,
    /// Only the labels and environment variables that define routes.
    pub labels: Labels,
    /// The network on which proxies reach its tasks.
    pub network: Option<NetworkId>,
    /// The lowest port of its tasks that it publishes.
    pub port: Option<u16>,
    /// With [`EAST_WEST_LABEL`]: the addresses at which proxies answer in place of the kernel's balancers.
    pub virtual_ips: BTreeMap<NetworkId, Ipv4Addr>,
    /// Set if this is a plain container. Only its own host is told of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container: Option<ContainerTarget>,
    /// Set if this is an object of the Kubernetes API. It has no labels and no tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub routes: Option<Box<RouteSet>>,
    /// A user has stopped it, so visitors get the maintenance page.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_stopped: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerTarget {
    /// The address on [`RoutedService::network`], or without one an address that its host reaches.
    pub address: Ipv4Addr,
    /// True on a manager, and on a worker that an admin has named. Other containers' routers come after those of
    /// services, and get no certificates.
    pub is_trusted: bool,
}

/// Limit of [`RoutedContainer`]s that a node reports.
pub const MAX_ROUTED_CONTAINERS: usize = 200;
/// Limit of the labels of all those containers together, in bytes.
pub const MAX_CONTAINER_LABEL_BYTES: usize = 512 << 10;

/// A running plain container that has labels for the proxy, or is a proxy itself, as its node reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RoutedContainer {
    pub name: String,
    pub labels: Labels,
    /// Its addresses by the name of the network. On the host's network it has 127.0.0.1.
    pub addresses: BTreeMap<String, Ipv4Addr>,
    /// The lowest TCP port that it exposes.
    pub port: Option<u16>,
    pub is_other_proxy: bool,
}

/// Returns the first containers that are within the limits.
pub fn within_limits(containers: impl IntoIterator<Item = RoutedContainer>) -> Vec<RoutedContainer> {
    let mut bytes = 0;
    let fits = |container: &RoutedContainer| {
        bytes += container.labels.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
        bytes <= MAX_CONTAINER_LABEL_BYTES
    };
    containers.into_iter().take(MAX_ROUTED_CONTAINERS).take_while(fits).collect()
}

/// The addresses that one host's proxy works with. Overlays never overlap, so an address implies its network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoints {
    /// Tasks that have not ended, by the name of their service.
    pub pools: BTreeMap<String, Vec<PoolMember>>,
    /// Tasks of this host that may make east-west calls, each with its [`identity_domain`].
    pub callers: BTreeMap<Ipv4Addr, String>,
    /// The addresses at which this proxy takes east-west requests from others.
    pub own: BTreeSet<Ipv4Addr>,
    /// Services whose requests are counted, by name.
    pub meters: BTreeMap<String, crate::routing::load::Meter>,
    /// The tasks in `pools` that are canaries.
    pub canaries: BTreeSet<Ipv4Addr>,
    /// Names of the services that a user has stopped.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "PodEndpoints::is_empty")]
    pub pods: PodEndpoints,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolMember {
    pub address: Ipv4Addr,
    /// It may get new requests. Otherwise it starts or stops.
    pub serving: bool,
    pub is_local: bool,
    /// The proxy on its host.
    pub proxy: Option<Ipv4Addr>,
    /// Set for a backend of a Kubernetes Service, where each can have another port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<MemberPort>,
    /// See [`crate::worker::assignment::EndpointRecord::release`].
    #[serde(default)]
    pub release: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberPort {
    OnOverlay(u16),
    /// The member is reached from the host's own network.
    Outside(u16),
}

/// The use that the proxy makes of a secret. Users give the first three purposes. The others are for the secrets in
/// which proxies receive the swarm's own certificates, and in which state format 1 stores them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A user's key and certificate chain.
    Certificate,
    /// The same, also for names without a certificate.
    DefaultCertificate,
    /// What an option names in place of a file.
    File,
    /// A key and chain that the swarm got or made for a name.
    Issued,
    /// A service's key and chain for east-west calls.
    Identity,
    /// The answer to an ACME challenge.
    Challenge,
    /// The key of an ACME account or of the swarm's own authorities.
    Signer,
    /// The reason why the last order for a name failed.
    Failure,
}

impl Purpose {
    const NAMES: [(Self, &str); 8] = [
        (Self::Certificate, "certificate"),
        (Self::DefaultCertificate, "default-certificate"),
        (Self::File, "file"),
        (Self::Issued, "issued"),
        (Self::Identity, "identity"),
        (Self::Challenge, "challenge"),
        (Self::Signer, "signer"),
        (Self::Failure, "failure"),
    ];

    pub fn of(labels: &Labels) -> Option<Self> {
        let value = labels.get(PURPOSE_LABEL)?;
        Self::NAMES.into_iter().find(|(_, name)| name == value).map(|(purpose, _)| purpose)
    }

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }

    /// Whether only the swarm makes such secrets.
    pub fn is_internal(self) -> bool {
        !matches!(self, Self::Certificate | Self::DefaultCertificate | Self::File)
    }
}

impl Secret {
    /// Wraps a certificate, key or challenge of the swarm in a secret.
    pub fn for_proxy(id: SecretId, purpose: Purpose, subject: &str, text: &str) -> Self {
        let labels = [(PURPOSE_LABEL, purpose.name()), (SUBJECT_LABEL, subject)];
        Self {
            name: format!("skep-proxy-{}-{id}", purpose.name()),
            id,
            meta: Meta::default(),
            labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            data: SecretBytes(text.into()),
            templating: None,
            version: None,
        }
    }

    pub fn purpose(&self) -> Option<Purpose> {
        Purpose::of(&self.labels)
    }

    /// See [`SUBJECT_LABEL`].
    pub fn subject(&self) -> &str {
        self.labels.get(SUBJECT_LABEL).map_or("", String::as_str)
    }

    pub fn text(&self) -> &str {
        str::from_utf8(&self.data.0).unwrap_or_default()
    }
}

/// The contents of the secrets with [`Purpose::File`], by name, and by the path in [`SUBJECT_LABEL`].
pub fn files<'a>(secrets: impl IntoIterator<Item = &'a Secret>) -> BTreeMap<String, String> {
    let files = secrets.into_iter().filter(|secret| secret.purpose() == Some(Purpose::File));
    let named = files.flat_map(|secret| [secret.name.as_str(), secret.subject()].map(|name| (name, secret.text())));
    named.filter(|(name, _)| !name.is_empty()).map(|(name, text)| (name.to_owned(), text.to_owned())).collect()
}

/// Response of `GET /skep/proxy`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ProxyStatus {
    pub settings: Labels,
    pub routers: Vec<RouterStatus>,
    pub certificates: Vec<CertificateStatus>,
    /// PEM of the local authority; empty until it has issued a certificate.
    pub authority: String,
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RouterStatus {
    pub name: String,
    pub entry_point: String,
    pub protocol: String,
    pub rule: String,
    pub service: String,
    pub enabled: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CertificateStatus {
    pub name: String,
    pub issuer: String,
    /// RFC 3339; empty without a certificate.
    pub expires: String,
    pub error: String,
}

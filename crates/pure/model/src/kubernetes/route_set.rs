//! The routes of one Ingress, HTTPRoute, TCPRoute or VirtualService of the Kubernetes API.
//!
//! A route's conditions are stored as typed values, and not as text in Traefik's rule syntax. So a crafted path or
//! header value cannot change the meaning of a route.
//!
//! Traefik's own kinds, such as `IngressRoute`, are the exception, because users write them in that rule syntax. Their
//! rules are stored as text, in [`RouteSet::definitions`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddrV4;

use serde::{Deserialize, Serialize};

use crate::{Labels, Timestamp};

/// Beginning of a resolver in [`RouteSet::orders`] that stands in for a missing issuer of cert-manager. No other
/// resolver takes its place, because a public one would publish names that may be private.
pub const FOR_ISSUER: &str = "issuer/";

/// The resource is named like its document, as in `ingresses/shop/web`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteSet {
    /// Of two equal routes, the older object's wins.
    pub created_at: Timestamp,
    pub routes: Vec<HostRoute>,
    /// Secrets with a certificate, by the name of their data set, each with the hosts that it may serve. `*` is any.
    pub certificates: BTreeMap<String, BTreeSet<String>>,
    /// Hosts for which the swarm orders a certificate, each with its resolver.
    pub orders: BTreeMap<String, String>,
    /// Those of the classes and Gateways that the object names which exist or have existed. The proxy may stand in
    /// for one that was never defined, but not for one that was deleted.
    pub defined_parents: BTreeSet<String>,
    /// The first route that matches wins, and not the most exact one.
    pub is_ordered: bool,
    /// A Service's ports, on which the proxy takes the calls of pods. Each is an entry point, named by its address.
    pub listeners: BTreeSet<SocketAddrV4>,
    /// Options as in the proxy's settings, such as `http.routers.NAME.rule`. Their provider is `kubernetescrd`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub definitions: Labels,
    /// The Services that the definitions call, by a server's option `backend` or by the host of a URL.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub called: BTreeMap<String, RouteBackend>,
    /// The Secrets that the definitions read as files, by the name of their data set.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub files: BTreeSet<(SecretFile, String)>,
    /// The one of `certificates` that also serves the names without a certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_certificate: Option<String>,
}

/// The part of a Secret that a definition reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SecretFile {
    Users,
    Authorities,
}

/// The external name and the ports that an admin has given to a Service. The resource is named `NAMESPACE/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApprovedName {
    pub host: String,
    pub ports: BTreeMap<String, u16>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostRoute {
    pub entrances: BTreeSet<Entrance>,
    pub path: PathMatch,
    pub method: Option<String>,
    pub headers: Vec<ValueMatch>,
    pub query: Vec<ValueMatch>,
    pub filters: Vec<RouteFilter>,
    pub backends: Vec<RouteShare>,
    /// These get copies of the requests. Their weights are percentages.
    pub mirrors: Vec<RouteShare>,
    pub backend_protocol: BackendProtocol,
    /// Time limits for a connection to open, and for the head of a response.
    pub connect_millis: Option<u64>,
    pub response_millis: Option<u64>,
    /// Options of a cookie that keeps a client with its pod, as in labels below `sticky.cookie`.
    pub sticky_cookie: Labels,
    /// A text with nginx's variables. Requests for which it has the same value go to the same pod.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hash_by: Option<String>,
    /// Replaces the priority that the host and the path give.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<i64>,
    /// The name of its TLS options.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_options: Option<String>,
}

/// A host on an entry point of the proxy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Entrance {
    /// The name of an entry point, or the number of its port.
    pub entry_point: String,
    pub protocol: EntranceProtocol,
    pub host: HostMatch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EntranceProtocol {
    /// HTTP, or HTTPS if the entry point is meant for that.
    Usual,
    Https,
    Tcp,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum HostMatch {
    Any,
    Exact(String),
    /// Names with one more label than this domain: the wildcard of an Ingress.
    ChildOf(String),
    /// All names below this domain: the wildcard of the Gateway API.
    Below(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathMatch {
    /// All requests that no other route of the host takes.
    #[default]
    Rest,
    Exact(String),
    /// This path and all below it. It has no slash at its end.
    Segments(String),
    /// All paths that begin with this text.
    Start(String),
    /// A regular expression for the whole path.
    Regex(String),
    /// A regular expression for the start of the path, in upper or lower case.
    StartRegex(String),
}

/// A condition on a header or a parameter of the query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueMatch {
    pub name: String,
    pub value: String,
    pub is_regex: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RouteFilter {
    /// A middleware such as `ipallowlist`, with options as in labels.
    Middleware {
        kind: String,
        options: Labels,
    },
    /// A middleware that the proxy's settings or a service's labels define.
    Shared(String),
    /// Redirects plain HTTP to HTTPS.
    RequireTls,
    /// `users` names the data set of a Secret with a password file.
    BasicAuth {
        users: String,
        realm: String,
    },
    /// Asks a server as ingress-nginx does. `service` is set if the URL names a Service.
    ExternalAuth {
        url: String,
        service: Option<RouteBackend>,
        sign_in_url: String,
        response_headers: String,
        /// `url` has nginx's variables.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_variables: bool,
    },
    /// Refuses the clients in these networks, which commas separate.
    DenyList(String),
    MaxBodyBytes(u64),
    RequestHeaders(HeaderEdits),
    ResponseHeaders(HeaderEdits),
    Rewrite(PathEdit),
    Redirect(UrlEdit),
    /// Holds back this many requests in a million.
    Delay {
        millis: u64,
        per_million: u32,
    },
    /// Answers this many requests in a million with the status.
    Abort {
        status: u16,
        per_million: u32,
    },
    Attempts(RouteAttempts),
}

/// The whole of which [`RouteFilter::Delay`] and [`RouteFilter::Abort`] have a share.
pub const MILLION: u32 = 1_000_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteAttempts {
    /// Time limit for the head of a response, with all retries.
    pub total_millis: Option<u64>,
    /// `None` for the proxy's usual ones.
    pub retries: Option<RouteRetries>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteRetries {
    pub count: u32,
    /// Time limit of one attempt.
    pub each_millis: Option<u64>,
    /// The outcomes after which a request is repeated.
    pub statuses: BTreeSet<u16>,
    pub grpc_codes: BTreeSet<u8>,
    pub if_unanswered: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HeaderEdits {
    pub set: Labels,
    pub add: Labels,
    pub remove: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathEdit {
    Whole(String),
    /// Replaces text, and adds or removes no slash.
    Prefix {
        old: String,
        new: String,
    },
}

/// A redirect to the request's URL with some parts replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UrlEdit {
    pub status: u16,
    pub scheme: Option<String>,
    pub host: Option<String>,
    pub port: Option<u16>,
    pub path: Option<PathEdit>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteShare {
    pub backend: RouteBackend,
    pub weight: u32,
}

/// A port of a Service. Its text names its pool in the proxy's endpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RouteBackend {
    /// `NAMESPACE/NAME`.
    pub service: String,
    /// The port's name or number. Empty for the only one.
    pub port: String,
    /// Narrows it to the pods that a DestinationRule has under this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subset: Option<String>,
    /// The server outside the swarm that the Service stands for. The leader sets it, with a number in `port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_host: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackendProtocol {
    #[default]
    Http,
    /// The pod's certificate is not verified, as in ingress-nginx.
    Https,
    H2c,
    /// The calling pod's version of HTTP. From outside, HTTP/2 for gRPC and otherwise HTTP/1.
    AsClient,
}

impl RouteSet {
    /// Whether the object takes requests. A middleware alone takes none.
    pub fn has_routers(&self) -> bool {
        let is_of_router = |key: &String| key.starts_with("http.routers.") || key.starts_with("tcp.routers.");
        !self.routes.is_empty() || self.definitions.keys().any(is_of_router)
    }

    pub fn filters(&self) -> impl Iterator<Item = &RouteFilter> {
        self.routes.iter().flat_map(|route| &route.filters)
    }

    /// All that the proxy calls for these routes.
    pub fn backends(&self) -> BTreeSet<&RouteBackend> {
        let shares = self.routes.iter().flat_map(|route| route.backends.iter().chain(&route.mirrors));
        let asked = self.filters().filter_map(|filter| match filter {
            RouteFilter::ExternalAuth { service, .. } => service.as_ref(),
            _ => None,
        });
        shares.map(|share| &share.backend).chain(asked).chain(self.called.values()).collect()
    }

    pub fn backends_mut(&mut self) -> Vec<&mut RouteBackend> {
        let mut backends = Vec::from_iter(self.called.values_mut());
        for route in &mut self.routes {
            backends.extend(route.backends.iter_mut().chain(&mut route.mirrors).map(|share| &mut share.backend));
            for filter in &mut route.filters {
                if let RouteFilter::ExternalAuth { service, .. } = filter {
                    backends.extend(service);
                }
            }
        }
        backends
    }
}

impl SecretFile {
    /// The name among the proxy's files of this part of a data set.
    pub fn name(self, data_set: &str) -> String {
        let part = match self {
            Self::Users => "users",
            Self::Authorities => "authorities",
        };
        format!("{}:{part}", password_file(data_set))
    }
}

/// Returns `NAMESPACE/NAME` for a host name such as `web.shop.svc.cluster.local` or `web.shop.svc`.
pub fn service_of_host(host: &str) -> Option<String> {
    let short = host.trim_end_matches('.').trim_end_matches(".cluster.local").strip_suffix(".svc")?;
    let (name, namespace) = short.split_once('.')?;
    Some(format!("{namespace}/{name}"))
}

/// The name among the proxy's files of the password file in a data set. No secret of Docker can have it.
pub fn password_file(data_set: &str) -> String {
    data_set.replace('/', ":")
}

impl fmt::Display for RouteBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.service, self.port)?;
        self.subset.iter().try_for_each(|subset| write!(f, "/{subset}"))
    }
}

impl fmt::Display for HostMatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("*"),
            Self::Exact(name) => f.write_str(name),
            Self::ChildOf(domain) | Self::Below(domain) => write!(f, "*.{domain}"),
        }
    }
}

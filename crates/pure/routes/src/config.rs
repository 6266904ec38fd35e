//! The compiled configuration of a proxy. Addresses of tasks change far more often, and are not part of it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Method, Uri};

use crate::middleware::Middleware;
use crate::rule::{Rule, Subject};
use crate::settings::{Listen, Settings};

#[derive(Default)]
pub struct Config {
    pub settings: Settings,
    pub entry_points: BTreeMap<String, EntryPoint>,
    /// Highest priority first. A router for several entry points occurs once for each.
    pub routers: Vec<Router>,
    pub services: Vec<Service>,
    /// Names that need a certificate, each with its resolver.
    pub certificates: BTreeMap<String, String>,
    pub problems: BTreeSet<Problem>,
}

/// A label or a setting that is not in force.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// The swarm service with the label; empty for a setting.
    pub owner: String,
    pub text: String,
}

pub struct EntryPoint {
    pub listen: Listen,
    /// By [`Traffic`].
    pub(crate) indexes: [Index; 4],
}

/// Routers see only one of these kinds, on any entry point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    Http,
    Https,
    Tcp,
    Tls,
}

/// Positions in [`Config::routers`], in ascending order.
#[derive(Default)]
pub(crate) struct Index {
    pub(crate) by_host: HashMap<String, Vec<usize>>,
    pub(crate) others: Vec<usize>,
}

#[derive(Clone)]
pub struct Router {
    pub name: String,
    /// See [`Problem::owner`].
    pub owner: String,
    pub entry_point: String,
    pub traffic: Traffic,
    pub rule: Arc<Rule>,
    pub rule_text: String,
    pub priority: i64,
    /// A key of [`Settings::tls_options`].
    pub tls_options: String,
    /// The task, not the proxy, ends TLS.
    pub passthrough: bool,
    pub middlewares: Vec<Arc<Middleware>>,
    /// A position in [`Config::services`]. A router with a problem has none and answers 404, so that its requests do
    /// not reach a router with less protection.
    pub service: Option<usize>,
}

pub struct Service {
    pub name: String,
    pub kind: ServiceKind,
}

pub enum ServiceKind {
    Balancer(Balancer),
    /// Services with their weights.
    Weighted(Vec<(usize, u32)>, Option<Sticky>),
    Mirrored {
        main: usize,
        /// Services with the percentage of requests that they get.
        mirrors: Vec<(usize, u32)>,
        /// Requests with a larger body are not mirrored.
        max_body_bytes: u64,
    },
    /// Answers 418, as Traefik's `noop@internal` does.
    Noop,
}

#[derive(Default)]
pub struct Balancer {
    pub servers: Vec<Server>,
    /// The `Host` header names the server instead of what the client asked for.
    pub replaces_host: bool,
    pub sticky: Option<Sticky>,
}

#[derive(Clone, PartialEq)]
pub struct Server {
    pub location: Location,
    pub port: u16,
    pub weight: u32,
    pub scheme: Scheme,
    pub transport: Arc<Transport>,
    pub health_check: Option<Box<HealthCheck>>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Location {
    /// A key of [`skep_model::proxy::Endpoints::pools`].
    Pool(String),
    /// A name or an address outside the swarm.
    Host(String),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Scheme {
    Http,
    Https,
    /// HTTP/2 without TLS, as gRPC servers speak it.
    H2c,
    /// East-west: mutual TLS to the proxy on the task's host.
    ToPeer,
    /// East-west: from there to the task that the calling proxy chose.
    FromPeer,
}

/// How the proxy connects to servers.
#[derive(Clone, Default, PartialEq)]
pub struct Transport {
    pub skips_verification: bool,
    pub server_name: Option<String>,
    /// PEM; empty for the host's roots.
    pub roots: String,
    /// Time limit for the head of a response.
    pub response_timeout: Option<Duration>,
    /// Version of the PROXY header that TCP servers get.
    pub proxy_protocol: Option<u8>,
}

#[derive(Clone, PartialEq)]
pub struct HealthCheck {
    pub method: Method,
    pub path: Uri,
    pub port: Option<u16>,
    pub headers: HeaderMap,
    /// `None` accepts 200 to 399.
    pub status: Option<u16>,
    pub interval: Duration,
    pub timeout: Duration,
}

pub struct Sticky {
    pub cookie: String,
    /// What follows the value in `Set-Cookie`.
    pub attributes: String,
}

impl EntryPoint {
    pub fn has(&self, traffic: Traffic) -> bool {
        let index = &self.indexes[traffic as usize];
        !index.by_host.is_empty() || !index.others.is_empty()
    }
}

impl Config {
    /// Returns the position of the matching router with the highest priority.
    pub fn route(&self, entry: &EntryPoint, traffic: Traffic, subject: &Subject<'_>) -> Option<usize> {
        self.find(entry, traffic, subject.host, |router| router.rule.matches(subject))
    }

    /// Returns the router that decides about a TLS connection. One that names the host wins over one that takes all
    /// hosts, and among those that name it, HTTPS wins over TCP.
    pub fn route_tls(&self, entry: &EntryPoint, subject: &Subject<'_>) -> Option<usize> {
        let host = subject.host;
        let https = || self.find(entry, Traffic::Https, host, |router| router.rule.names(host));
        let tcp = self.route(entry, Traffic::Tls, subject);
        let is_exact = |position: &usize| self.routers[*position].rule.requires_exact_host();
        https().filter(is_exact).or(tcp.filter(is_exact)).or_else(https).or(tcp)
    }

    fn find(&self, entry: &EntryPoint, traffic: Traffic, host: &str, fits: impl Fn(&Router) -> bool) -> Option<usize> {
        let index = &entry.indexes[traffic as usize];
        let fits = |position: &&usize| fits(&self.routers[**position]);
        let named = index.by_host.get(host).and_then(|positions| positions.iter().find(fits));
        index.others.iter().take_while(|other| named.is_none_or(|named| *other < named)).find(fits).or(named).copied()
    }
}

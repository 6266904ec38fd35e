//! The types for the targets of routers, such as a load balancer over servers. Traefik calls these targets services.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Method, Uri};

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
    /// True if the `Host` header is replaced by the server's address (`passHostHeader=false`).
    pub replaces_host: bool,
    pub sticky: Option<Sticky>,
    /// See [`skep_model::kubernetes::route_set::HostRoute::hash_by`].
    pub hash_by: Option<String>,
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
    /// All tasks of a swarm service, by its name in [`skep_model::routing::proxy::Endpoints::pools`].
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
    /// East-west: plain HTTP from the proxy on the task's host to the task that the calling proxy chose.
    FromPeer,
    /// See [`skep_model::kubernetes::route_set::BackendProtocol::AsClient`].
    AsClient,
    /// From the proxy on a pod's host to the pod, once its policies have allowed the call.
    ToLocalPod,
}

/// Options of the proxy's connections to servers.
#[derive(Clone, Default, PartialEq)]
pub struct Transport {
    pub skips_verification: bool,
    pub server_name: Option<String>,
    /// Trusted root certificates as PEM; empty for those of the host.
    pub roots: String,
    /// Time limit for a TCP connection to open; `None` for the proxy's own.
    pub dial_timeout: Option<Duration>,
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
    /// Expected status; `None` accepts 200 to 399.
    pub status: Option<u16>,
    pub interval: Duration,
    pub timeout: Duration,
}

pub struct Sticky {
    pub cookie: String,
    /// Attributes that follow the cookie's value in `Set-Cookie`, such as `; Path=/`.
    pub attributes: String,
}

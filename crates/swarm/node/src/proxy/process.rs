//! The main code of the proxy's own process: compiles the configuration that the daemon sends, and answers the daemon's
//! queries (ADR 0035).

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use skep_model::routing::load::RequestLoad;
use skep_model::routing::proxy::{Endpoints, RoutedService, files};
use skep_model::worker::assignment::AssignmentSet;
use skep_net::ProxySockets;
use skep_os::companion::{self, Service};
use skep_proxy::{DashboardSlot, Plan, Proxy, RouterCounts, Sockets};
use skep_routes::config::Config;

/// Time in which requests, WebSockets and TCP connections may end after a newer build has taken over the ports.
const RETIREMENT_LIMIT: Duration = Duration::from_hours(1);
/// Time in which requests may end after the host has lost its last route.
const CLOSE_LIMIT: Duration = Duration::from_secs(3);

/// Everything that the proxy needs to run without the daemon.
#[derive(Serialize, Deserialize)]
pub(super) struct Inputs {
    /// The part of the assignments that concerns the proxy.
    pub(super) routes: AssignmentSet,
    /// See [`Plan::awaits_secrets`].
    #[serde(default)]
    pub(super) awaits_secrets: bool,
    pub(super) endpoints: Endpoints,
    /// See [`ProxySockets::overlays`].
    pub(super) overlays: Vec<(Ipv4Net, Option<PathBuf>)>,
    pub(super) hostname: String,
    /// The daemon's socket for the dashboard's requests.
    pub(super) dashboard_socket: PathBuf,
    /// See [`Plan::wake_socket`].
    pub(super) wake_socket: PathBuf,
    /// Key and certificate of the swarm's local authority as PEM, on a manager that serves the dashboard.
    pub(super) authority: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Question {
    /// Name or address at which a client would look for the dashboard.
    pub(super) dashboard_name: String,
    pub(super) wants_counts: bool,
    pub(super) takes_loads: bool,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Status {
    /// Addresses on which the proxy cannot listen, with the reason. It is `None` if another program has the port.
    pub(super) failures: Vec<(SocketAddr, Option<String>)>,
    /// The dashboard's port and domain.
    pub(super) dashboard: Option<(u16, String)>,
    /// True if an entry point gives requests for [`Question::dashboard_name`] to the dashboard.
    pub(super) is_dashboard_name: bool,
    pub(super) counts: Vec<RouterCounts>,
    pub(super) loads: BTreeMap<String, RequestLoad>,
}

pub(super) struct NetSockets(pub(super) Arc<ProxySockets>);

impl Sockets for NetSockets {
    fn to_overlay(&self, address: SocketAddrV4) -> io::Result<(OwnedFd, SocketAddrV4)> {
        self.0.to_overlay(address)
    }

    fn bind(&self, address: SocketAddr, on_overlay: bool) -> io::Result<Arc<OwnedFd>> {
        self.0.bind(address, on_overlay)
    }
}

/// The proxy, as its process runs it.
pub struct ProxyService {
    proxy: Proxy,
    sockets: Arc<ProxySockets>,
    dashboard: Arc<DashboardSlot>,
    routes: AssignmentSet,
    /// The compiled `routes`.
    config: Arc<Config>,
    is_closed: bool,
}

impl Default for ProxyService {
    fn default() -> Self {
        let sockets = Arc::new(ProxySockets::default());
        Self {
            proxy: Proxy::new(Arc::new(NetSockets(sockets.clone()))),
            sockets,
            dashboard: Arc::default(),
            routes: AssignmentSet::default(),
            config: Arc::default(),
            is_closed: false,
        }
    }
}

impl Service for ProxyService {
    fn set(&mut self, inputs: &[u8], inherited: companion::Sockets) -> io::Result<()> {
        let Inputs { routes, awaits_secrets, endpoints, overlays, hostname, dashboard_socket, wake_socket, authority } =
            skep_store::messagepack::decode(inputs).map_err(io::Error::other)?;
        let has_changed = self.routes != routes;
        if has_changed {
            let services = routes.routed.values().map(|service| &**service);
            let config = skep_routes::compile(&routes.proxy_settings, services, &files(routes.secrets.values()));
            self.config = Arc::new(config.with_dashboard(&routes.dashboard));
            self.routes = routes;
        }
        self.sockets.set_overlays(overlays);
        self.dashboard.set(dashboard_socket, authority);
        let free_ports = self.routes.proxy_ports.iter().filter(|(_, owner)| owner.is_none());
        let plan = Plan {
            config: self.config.clone(),
            endpoints,
            secrets: self.routes.secrets.values().cloned().collect(),
            awaits_secrets,
            ports: free_ports.map(|(port, _)| *port).collect(),
            hostname,
            dashboard: self.dashboard.clone(),
            wake_socket,
        };
        self.sockets.inherit(inherited);
        let applied = self.proxy.apply(plan);
        self.sockets.inherit(companion::Sockets::new());
        if has_changed {
            release_memory(self.routes.routed.values());
        }
        applied
    }

    fn ask(&mut self, question: &[u8]) -> io::Result<Vec<u8>> {
        let question: Question = skep_store::messagepack::decode(question).map_err(io::Error::other)?;
        let failures = self.proxy.listeners().into_iter().filter_map(|(address, failure)| {
            let failure = failure?;
            Some((address, (failure != io::ErrorKind::AddrInUse).then(|| failure.to_string())))
        });
        let mut entry_points = self.config.settings.entry_points.keys();
        let status = Status {
            failures: failures.collect(),
            dashboard: self.config.dashboard.clone(),
            is_dashboard_name: entry_points.any(|entry| self.config.is_dashboard(entry, &question.dashboard_name, "")),
            loads: if question.takes_loads { self.proxy.take_loads() } else { BTreeMap::new() },
            counts: if question.wants_counts { self.proxy.counts() } else { Vec::new() },
        };
        skep_store::messagepack::encode(&status).map_err(io::Error::other)
    }

    fn sockets(&self) -> companion::Sockets {
        self.sockets.listening()
    }

    fn close(&mut self) {
        self.is_closed = true;
        self.proxy.close();
    }

    fn finish(&mut self, is_ended: &dyn Fn() -> bool) {
        if self.is_closed {
            self.proxy.retire(CLOSE_LIMIT, &|| false);
        } else {
            self.proxy.retire(RETIREMENT_LIMIT, is_ended);
        }
    }
}

/// Compiling needs several times the memory of its result, which each thread's allocator would keep.
pub(super) fn release_memory<'a>(compiled: impl Iterator<Item = &'a Arc<RoutedService>>) {
    if compiled.map(|service| service.labels.len()).sum::<usize>() > 1000 {
        skep_os::memory::release_unused();
    }
}

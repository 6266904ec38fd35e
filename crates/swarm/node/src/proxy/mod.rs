//! This host's proxy, fed from its assignments, and the leader's care for certificates (ADR 0020).

pub(crate) mod certificates;

use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex};

use skep_model::NodeId;
use skep_model::assignment::AssignmentSet;
use skep_model::proxy::{RoutedService, files};
use skep_net::ProxySockets;
use skep_os::locked;
use skep_proxy::{DashboardSlot, Plan, Proxy, Sockets};
use skep_routes::config::Config;

use crate::hostname::Hostname;

struct NetSockets(Arc<ProxySockets>);

impl Sockets for NetSockets {
    fn to_overlay(&self, address: SocketAddrV4) -> io::Result<(OwnedFd, SocketAddrV4)> {
        self.0.to_overlay(address)
    }

    fn bind(&self, address: SocketAddr, on_overlay: bool) -> io::Result<Arc<OwnedFd>> {
        self.0.bind(address, on_overlay)
    }
}

pub(crate) struct HostProxy {
    pub(crate) proxy: Proxy,
    pub(crate) dashboard: Arc<DashboardSlot>,
    hostname: Hostname,
    /// The part of the last assignments that concerns the proxy, and what it compiled to.
    applied: Mutex<(AssignmentSet, Arc<Config>)>,
}

impl HostProxy {
    pub(crate) fn new(sockets: Arc<ProxySockets>, hostname: Hostname) -> Arc<Self> {
        Arc::new(Self {
            proxy: Proxy::new(Arc::new(NetSockets(sockets))),
            dashboard: Arc::default(),
            hostname,
            applied: Mutex::default(),
        })
    }

    /// Blocks.
    pub(crate) fn apply(&self, set: &AssignmentSet, node_id: &NodeId) {
        let secrets = set.secrets.iter().filter(|(_, secret)| secret.purpose().is_some());
        let own = AssignmentSet {
            routed: set.routed.clone(),
            proxy_settings: set.proxy_settings.clone(),
            proxy_ports: set.proxy_ports.clone(),
            dashboard: set.dashboard.clone(),
            secrets: secrets.map(|(id, secret)| (id.clone(), secret.clone())).collect(),
            ..AssignmentSet::default()
        };
        let mut applied = locked(&self.applied);
        let has_changed = applied.0 != own;
        if has_changed {
            let config = skep_routes::compile(
                &own.proxy_settings,
                own.routed.values().map(|it| &**it),
                &files(own.secrets.values()),
            );
            let config = config.with_dashboard(&own.dashboard);
            *applied = (own, Arc::new(config));
        }
        let plan = Plan {
            config: applied.1.clone(),
            endpoints: skep_agent::proxy::endpoints(set, node_id),
            secrets: applied.0.secrets.values().cloned().collect(),
            ports: set.proxy_ports.iter().filter(|(_, owner)| owner.is_none()).map(|(port, _)| *port).collect(),
            hostname: self.hostname.get(),
            dashboard: self.dashboard.clone(),
        };
        if let Err(error) = self.proxy.apply(plan) {
            tracing::error!(%error, "cannot start the proxy");
        }
        if has_changed {
            release_memory(set.routed.values());
        }
    }

    pub(crate) async fn close(&self) {
        *locked(&self.applied) = Default::default();
        self.proxy.close().await;
    }

    /// Says who has the ports that the proxy would take.
    pub(crate) fn obstacles(&self) -> Vec<String> {
        let ports = locked(&self.applied).0.proxy_ports.clone();
        let left = ports.iter().filter_map(|(port, owner)| {
            Some(format!("the proxy leaves port {port} to the service {}", owner.as_ref()?))
        });
        let failed = self.proxy.listeners().into_iter().filter_map(|(address, failure)| {
            Some(match failure? {
                io::ErrorKind::AddrInUse => {
                    format!("the proxy leaves port {} to {}", address.port(), owner_of(address.port()))
                }
                other => format!("the proxy cannot listen on {address}: {other}"),
            })
        });
        left.chain(failed).collect()
    }

    /// Returns the dashboard's port and domain as this host knows them, or why it is not reached at `name`.
    pub(crate) fn dashboard(&self, name: &str) -> Result<(u16, String), String> {
        let (set, config) = &*locked(&self.applied);
        let (port, domain) = config.dashboard.clone().ok_or("the leader has not switched it on for this host")?;
        let advice = "choose another port with `skep settings set dashboard.port=8443`";
        if self.proxy.listeners().iter().any(|(address, failure)| address.port() == port && failure.is_some()) {
            return Err(format!("{} has port {port}; {advice}", owner_of(port)));
        }
        let is_shared = set.proxy_ports.get(&port).is_some_and(Option::is_none);
        if is_shared
            && domain.is_empty()
            && !config.settings.entry_points.keys().any(|it| config.is_dashboard(it, name, ""))
        {
            return Err(format!(
                "a router on port {port} can match this host's address; set dashboard.domain, or {advice}"
            ));
        }
        Ok((port, domain))
    }

    /// Whether another program has a port on which an ACME server would look for the proxy.
    fn lacks_port(&self, port: u16) -> bool {
        locked(&self.applied).0.proxy_ports.get(&port).is_some_and(Option::is_some)
            || self.proxy.listeners().iter().any(|(address, failure)| address.port() == port && failure.is_some())
    }
}

/// Compiling needs several times the memory of its result, which each thread's allocator would keep.
fn release_memory<'a>(compiled: impl Iterator<Item = &'a Arc<RoutedService>>) {
    if compiled.map(|service| service.labels.len()).sum::<usize>() > 1000 {
        skep_os::memory::release_unused();
    }
}

fn owner_of(port: u16) -> String {
    match skep_os::socket::listener_of(port) {
        Some((pid, _)) if pid == std::process::id() => format!("a container (docker ps --filter publish={port})"),
        Some((pid, name)) => format!("the process {} ({pid})", name.escape_debug()),
        None => "another process".to_owned(),
    }
}

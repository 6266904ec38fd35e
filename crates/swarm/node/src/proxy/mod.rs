//! The daemon's side of the built-in reverse proxy (ADR 0020).
//!
//! This module configures this host's proxy with the routes that the leader sends. On the leader, it also orders TLS
//! certificates. The proxy itself runs in a separate process (`process`).

pub(crate) mod certificates;
pub(crate) mod containers;
mod process;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use skep_model::NodeId;
use skep_model::monitoring::usage::RequestCounts;
use skep_model::routing::load::RequestLoad;
use skep_model::worker::assignment::AssignmentSet;
use skep_net::ProxySockets;
use skep_os::companion::{Companion, Sockets};
use skep_os::locked;
use skep_proxy::RouterCounts;

pub use self::process::ProxyService;
use self::process::{Inputs, Question, Status, release_memory};
use crate::hostname::Hostname;

/// All calls block.
pub(crate) struct HostProxy {
    sockets: Arc<ProxySockets>,
    hostname: Hostname,
    sent: Mutex<Sent>,
}

#[derive(Default)]
struct Sent {
    /// `None` while this daemon does not direct the proxy.
    inputs: Option<Inputs>,
    /// See [`Inputs::authority`].
    authority: Option<String>,
    /// The addresses of all hosts' proxies.
    addresses: Vec<std::net::Ipv4Addr>,
}

impl HostProxy {
    pub(crate) fn new(sockets: Arc<ProxySockets>, hostname: Hostname) -> Arc<Self> {
        Arc::new(Self { sockets, hostname, sent: Mutex::default() })
    }

    /// Returns true once the proxy follows the assignments. `is_fresh` is false for those from the disk.
    pub(crate) fn apply(&self, set: &AssignmentSet, node_id: &NodeId, is_fresh: bool) -> bool {
        // Assignments from the disk have no certificates. A running proxy keeps its own until a manager answers.
        if !is_fresh && self.sockets.process().is_some_and(Companion::is_running) {
            return true;
        }
        if !has_routes(set) {
            self.end();
            return true;
        }
        let secrets = set.secrets.iter().filter(|(_, secret)| secret.purpose().is_some());
        let routes = AssignmentSet {
            routed: set.routed.clone(),
            proxy_settings: set.proxy_settings.clone(),
            proxy_ports: set.proxy_ports.clone(),
            dashboard: set.dashboard.clone(),
            secrets: secrets.map(|(id, secret)| (id.clone(), secret.clone())).collect(),
            ..AssignmentSet::default()
        };
        let mut sent = locked(&self.sent);
        sent.addresses = skep_agent::drain::proxy_addresses(set);
        sent.inputs = Some(Inputs {
            routes,
            awaits_secrets: !is_fresh,
            endpoints: skep_agent::proxy::endpoints(set, node_id),
            overlays: self.sockets.overlays(),
            hostname: self.hostname.get(),
            dashboard_socket: self.dashboard_socket().unwrap_or_default(),
            wake_socket: self.wake_socket().unwrap_or_default(),
            authority: None,
        });
        self.send(&mut sent)
    }

    /// Returns the addresses from which the proxies of all hosts connect to tasks. Blocks while a plan is applied.
    pub(crate) fn addresses(&self) -> Vec<std::net::Ipv4Addr> {
        locked(&self.sent).addresses.clone()
    }

    /// Sets the authority that signs the dashboard's certificates.
    pub(crate) fn set_authority(&self, authority: Option<String>) {
        let mut sent = locked(&self.sent);
        if sent.authority != authority {
            sent.authority = authority;
            self.send(&mut sent);
        }
    }

    fn send(&self, sent: &mut Sent) -> bool {
        let (Some(process), Some(inputs)) = (self.sockets.process(), &mut sent.inputs) else { return true };
        inputs.authority = sent.authority.clone().filter(|_| !inputs.routes.dashboard.is_empty());
        let encoded = skep_store::messagepack::encode(inputs).map_err(std::io::Error::other);
        let outcome = encoded.and_then(|encoded| process.set(encoded, Sockets::new()));
        outcome.inspect_err(|error| tracing::error!(%error, "cannot start the proxy")).is_ok()
    }

    /// Leaves the proxy running as it is, for the next daemon.
    pub(crate) fn detach(&self) {
        locked(&self.sent).inputs = None;
    }

    pub(crate) fn end(&self) {
        self.detach();
        if let Some(process) = self.sockets.process() {
            process.end();
        }
    }

    pub(crate) fn dashboard_socket(&self) -> Option<PathBuf> {
        Some(self.sockets.process()?.launcher().socket("dashboard"))
    }

    pub(crate) fn wake_socket(&self) -> Option<PathBuf> {
        Some(self.sockets.process()?.launcher().socket("wake"))
    }

    /// See [`skep_proxy::Proxy::take_loads`]. It is empty if the proxy does not answer.
    pub(crate) fn take_loads(&self) -> BTreeMap<String, RequestLoad> {
        self.ask(&Question { takes_loads: true, ..Question::default() }).loads
    }

    fn status(&self, dashboard_name: &str, wants_counts: bool) -> Status {
        self.ask(&Question { dashboard_name: dashboard_name.to_owned(), wants_counts, takes_loads: false })
    }

    fn ask(&self, question: &Question) -> Status {
        self.try_to_ask(question).unwrap_or_default()
    }

    fn try_to_ask(&self, question: &Question) -> Option<Status> {
        let question = skep_store::messagepack::encode(question);
        let answer = self.sockets.process().zip(question.ok()).and_then(|(process, question)| process.ask(question));
        answer.and_then(|answer| skep_store::messagepack::decode(&answer).ok())
    }

    /// See [`AssignmentSet::proxy_ports`].
    fn ports(&self) -> BTreeMap<u16, Option<String>> {
        locked(&self.sent).inputs.as_ref().map(|inputs| inputs.routes.proxy_ports.clone()).unwrap_or_default()
    }

    /// See [`skep_proxy::Proxy::counts`].
    pub(crate) fn counts(&self) -> Vec<RouterCounts> {
        self.status("", true).counts
    }

    /// Returns the totals by router and the ports that the proxy lacks, unless it does not answer.
    pub(crate) fn totals(&self) -> Option<(BTreeMap<String, RequestCounts>, Vec<u16>)> {
        let status = self.try_to_ask(&Question { wants_counts: true, ..Question::default() })?;
        let mut totals = BTreeMap::<String, RequestCounts>::new();
        for row in &status.counts {
            totals.entry(row.router.clone()).or_default().add(row.judged());
        }
        let left = self.ports().into_iter().filter(|(_, owner)| owner.is_some()).map(|(port, _)| port);
        Some((totals, status.failures.iter().map(|(address, _)| address.port()).chain(left).collect()))
    }

    pub(crate) fn way_to_tasks(&self) -> Arc<dyn skep_proxy::Sockets> {
        Arc::new(process::NetSockets(self.sockets.clone()))
    }

    /// Says who has the ports that the proxy would take.
    pub(crate) fn obstacles(&self) -> Vec<String> {
        let ports = self.ports();
        let left = ports.iter().filter_map(|(port, owner)| {
            Some(format!("the proxy leaves port {port} to the service {}", owner.as_ref()?))
        });
        let failed = self.status("", false).failures.into_iter().map(|(address, failure)| match failure {
            None => format!("the proxy leaves port {} to {}", address.port(), owner_of(address.port())),
            Some(other) => format!("the proxy cannot listen on {address}: {other}"),
        });
        left.chain(failed).collect()
    }

    /// Returns the dashboard's port and domain as this host knows them, or why it is not reached at `name`.
    pub(crate) fn dashboard(&self, name: &str) -> Result<(u16, String), String> {
        let status = self.status(name, false);
        let (port, domain) = status.dashboard.ok_or("the leader has not switched it on for this host")?;
        let advice = "choose another port with `skep settings set dashboard.port=8443`";
        if status.failures.iter().any(|(address, _)| address.port() == port) {
            return Err(format!("{} has port {port}; {advice}", owner_of(port)));
        }
        let is_shared = self.ports().get(&port).is_some_and(Option::is_none);
        if is_shared && domain.is_empty() && !status.is_dashboard_name {
            return Err(format!(
                "a router on port {port} can match this host's address; set dashboard.domain, or {advice}"
            ));
        }
        Ok((port, domain))
    }

    /// Whether another program has a port on which an ACME server would look for the proxy.
    fn lacks_port(&self, port: u16) -> bool {
        self.ports().get(&port).is_some_and(Option::is_some)
            || self.status("", false).failures.iter().any(|(address, _)| address.port() == port)
    }
}

/// Returns true if the host needs a proxy.
pub(crate) fn has_routes(set: &AssignmentSet) -> bool {
    !(set.routed.is_empty() && set.proxy_ports.is_empty() && set.dashboard.is_empty())
}

fn owner_of(port: u16) -> String {
    match skep_os::socket::listener_of(port) {
        Some((pid, _)) if pid == std::process::id() => format!("a container (docker ps --filter publish={port})"),
        Some((pid, name)) => format!("the process {} ({pid})", name.escape_debug()),
        None => "another process".to_owned(),
    }
}

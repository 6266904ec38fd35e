//! Finds the published ports that must not be open by accident: a data server's own port, and the port behind a route
//! with a password or an allow-list. A deploy makes such a port *private*, by publishing it on the hosts' loopback,
//! unless its file names an address (ADR 0065).

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use skep_model::STACK_LABEL;
use skep_model::data::volume::database::Database;
use skep_model::routing::proxy::ProxySettings;
use skep_model::services::service::{PortConfig, Protocol, ServiceSpec};
use skep_model::services::task::ContainerSpec;
use skep_routes::missed_guards::Middlewares;
use skep_routes::selection::may_have_routes;
use skep_store::View;

/// The usual ports of servers that hold data, and are not made for strangers.
const DATA_PORTS: [(u16, &str); 13] = [
    (1433, "SQL Server"),
    (2375, "Docker's API"),
    (2379, "etcd"),
    (3306, "MySQL"),
    (5432, "PostgreSQL"),
    (5672, "RabbitMQ"),
    (5984, "CouchDB"),
    (6379, "Redis"),
    (6432, "PgBouncer"),
    (9042, "Cassandra"),
    (9200, "Elasticsearch"),
    (11211, "memcached"),
    (27017, "MongoDB"),
];

pub fn usual_server(port: u16) -> Option<&'static str> {
    DATA_PORTS.iter().find(|(usual, _)| *usual == port).map(|(_, server)| *server)
}

#[derive(Clone, Debug)]
pub struct ProtectedPort {
    pub port: PortConfig,
    /// The data server that it leads to, or `None` for the port behind a guarded route.
    pub server: Option<&'static str>,
}

impl ProtectedPort {
    /// Returns the port as a Compose file writes it, with this address.
    pub fn at(&self, address: &str) -> String {
        match self.port.published_port {
            0 => format!("`{address}::{}`", self.port.target_port),
            published => format!("`{address}:{published}:{}`", self.port.target_port),
        }
    }

    /// Begins a sentence that names the port and says what it leads to.
    pub fn describe(&self, service: &str) -> String {
        let number = if self.port.published_port == 0 { self.port.target_port } else { self.port.published_port };
        match self.server {
            Some(server) => format!("{number} of {service} leads to {server}"),
            None => format!("{number} of {service} bypasses the password or allow-list of its route"),
        }
    }

    pub fn says_private(&self, service: &str) -> String {
        format!(
            "Port {}, so it is private: only the hosts' loopback and `skep port-forward` reach it. {} opens it to \
             everybody.",
            self.describe(service),
            self.at("0.0.0.0")
        )
    }
}

type MakeMiddlewares<'a> = Box<dyn FnOnce() -> Middlewares + 'a>;

/// Judges the ports of services by the middlewares of a swarm, which are read only if a service has routes.
pub struct PortJudge<'a> {
    middlewares: LazyCell<Middlewares, MakeMiddlewares<'a>>,
}

impl<'a> PortJudge<'a> {
    pub fn of(view: &'a View) -> Self {
        Self::with_coming(view, Vec::new())
    }

    /// The `coming` specs take the places of their namesakes.
    pub(crate) fn with_coming(view: &'a View, coming: Vec<&'a ServiceSpec>) -> Self {
        let make = move || {
            let specs = view.services().map(|service| &service.spec).chain(coming);
            let specs = BTreeMap::from_iter(specs.map(|spec| (&spec.name, spec)));
            Middlewares::new(&view.only::<ProxySettings>().0, specs.into_values())
        };
        Self { middlewares: LazyCell::new(Box::new(make)) }
    }

    fn protected(&self, spec: &ServiceSpec, is_chosen: impl Fn(&PortConfig) -> bool) -> Vec<ProtectedPort> {
        let guarded =
            LazyCell::new(
                || {
                    if may_have_routes(spec) { self.middlewares.guarded_ports(spec) } else { BTreeSet::new() }
                },
            );
        let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        let chosen = ports.filter(|port| port.protocol == Protocol::Tcp && is_chosen(port));
        let protected = chosen.filter_map(|port| {
            let is_moved_server = spec.task.containers().any(|container| is_told_to_use(container, port.target_port));
            let server = usual_server(port.target_port).or(is_moved_server.then_some("a database"));
            (server.is_some() || guarded.contains(&port.target_port))
                .then(|| ProtectedPort { port: port.clone(), server })
        });
        protected.collect()
    }

    /// Returns the protected ports that are open although `on_purpose` lacks their targets.
    pub(crate) fn open(&self, spec: &ServiceSpec, on_purpose: &BTreeSet<u16>) -> Vec<ProtectedPort> {
        self.protected(spec, |port| port.host_ip.is_none() && !on_purpose.contains(&port.target_port))
    }

    pub(crate) fn possibly_guarded(&self, spec: &ServiceSpec) -> BTreeSet<u16> {
        self.middlewares.possibly_guarded_ports(spec)
    }

    /// Returns the protected ports of a live service that are open although no file has asked for that.
    pub fn open_by_accident(&self, view: &View, spec: &ServiceSpec) -> Vec<ProtectedPort> {
        self.open(spec, &open_on_purpose(view, spec))
    }

    /// Returns a sentence for each protected port that is private.
    pub fn private(&self, spec: &ServiceSpec) -> Vec<String> {
        let private = self.protected(spec, PortConfig::is_on_loopback);
        private.iter().map(|found| found.says_private(spec.short_name())).collect()
    }
}

/// Whether the container is a known database whose command or variables name this port, as `PGPORT=5433` does.
fn is_told_to_use(container: &ContainerSpec, port: u16) -> bool {
    let variables = container.env.iter().filter_map(|line| line.split_once("PORT=")).map(|(_, value)| value);
    let words = container.command.iter().chain(&container.args).flat_map(|text| text.split([' ', '=']));
    Database::of(container).is_some() && variables.chain(words).any(|word| word.parse() == Ok(port))
}

/// Returns the ports for which the service's file has named all addresses.
fn open_on_purpose(view: &View, spec: &ServiceSpec) -> BTreeSet<u16> {
    let stack = spec.labels.get(STACK_LABEL).map_or("", String::as_str);
    let revisions = [view.running_revision(stack), view.coming_revision(stack)].into_iter().flatten();
    let entries = revisions.filter_map(|revision| revision.content.services.get(&spec.name));
    entries.flat_map(|entry| entry.open_ports.iter().copied()).collect()
}

pub(crate) fn make_private(spec: &mut ServiceSpec, wanted: &PortConfig) {
    for port in spec.endpoint.iter_mut().flat_map(|endpoint| &mut endpoint.ports).filter(|port| *port == wanted) {
        port.host_ip = Some(Ipv4Addr::LOCALHOST.into());
    }
}

/// Makes the ports of a deployed service private that an update by hand gives a guard. Returns a sentence for each.
pub(crate) fn close_in_update(view: &View, spec: &mut ServiceSpec, present: &ServiceSpec) -> Vec<String> {
    if present.labels.get(STACK_LABEL).is_none_or(|stack| view.current_files(stack).is_none()) {
        return Vec::new();
    }
    let mut closed = PortJudge::with_coming(view, vec![spec]).open_by_accident(view, spec);
    let known = PortJudge::of(view).open_by_accident(view, present);
    closed.retain(|found| {
        let is_of_file = present.endpoint.iter().any(|endpoint| endpoint.ports.contains(&found.port));
        is_of_file && known.iter().all(|other| other.port != found.port)
    });
    closed.iter().for_each(|found| make_private(spec, &found.port));
    closed.iter().map(|found| found.says_private(spec.short_name())).collect()
}

//! Decides which calls between Kubernetes pods pass through skep's reverse proxy, as in a service mesh. The choice is
//! made per Service and pod. The module also builds the routes for these calls.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::sync::Arc;

use skep_model::kubernetes::calls::{
    CallGuard, CallRoutes, CallRule, GATEWAY_DOMAIN, LOCAL_PODS, NOBODY_DOMAIN, PortRoute, ProxiedPod, account_domain,
};
use skep_model::kubernetes::pod_identity::PodIdentity;
use skep_model::kubernetes::route_set::{
    BackendProtocol, Entrance, EntranceProtocol, HostMatch, HostRoute, RouteBackend, RouteSet, RouteShare,
};
use skep_model::kubernetes::services::{ClusterPort, ClusterService};
use skep_model::routing::proxy::RoutedService;
use skep_model::services::service::Protocol;
use skep_model::services::task::Task;
use skep_model::{Labels, SecretId, ServiceId, TaskId};
use skep_store::View;

/// Limit of one Service's routes, times the ports that they apply to.
const MAX_ROUTERS: usize = 2000;

#[derive(Default)]
pub(crate) struct PodCalls {
    pub(super) routed: BTreeMap<ServiceId, Arc<RoutedService>>,
    pub(crate) pods: BTreeMap<TaskId, ProxiedPod>,
}

struct Pod<'a> {
    task: &'a Task,
    identity: &'a PodIdentity,
    /// Those that select it, by name.
    services: BTreeMap<&'a str, &'a ClusterService>,
    guard: Option<CallGuard>,
}

/// The names of the certificates that a host with these pods needs.
pub(crate) fn identity_names<'a>(pods: impl Iterator<Item = &'a PodIdentity>) -> BTreeSet<String> {
    let domains = pods.map(|pod| account_domain(&pod.namespace, &pod.account));
    domains.chain([GATEWAY_DOMAIN, NOBODY_DOMAIN].map(str::to_owned)).map(|domain| format!("*.{domain}")).collect()
}

/// The same for the whole swarm. In an update, pods can have another account than their template.
pub(super) fn all_identity_names(view: &View) -> BTreeSet<String> {
    if rules(view).is_empty() {
        return BTreeSet::new();
    }
    let templates = view.services().flat_map(|service| &service.spec.task.pod).flat_map(|pod| &pod.identity);
    let templates = templates.map(|identity| -> &PodIdentity { identity });
    identity_names(templates.chain(view.tasks().filter_map(|task| task.identity())))
}

/// The rules that need the proxies, oldest first.
fn rules(view: &View) -> Vec<&CallRule> {
    let mut stored = Vec::from_iter(view.all::<CallRule>());
    stored.retain(|stored| !matches!(stored.spec, CallRule::Destination { wants_tls: false, .. }));
    stored.sort_by_key(|stored| stored.meta.created_at);
    stored.into_iter().map(|stored| stored.spec).collect()
}

impl PodCalls {
    pub(super) fn of(view: &View) -> Self {
        let rules = rules(view);
        let mut calls = Self::default();
        if rules.is_empty() {
            return calls;
        }
        let running = view.tasks().filter(|task| !task.status.state.is_terminal() && !task.networks.is_empty());
        let pods = Vec::from_iter(running.filter_map(|task| Pod::of(view, &rules, task)));
        calls.add_routed(view, LOCAL_PODS, None);
        let mut called = BTreeSet::new();
        for (name, routes) in proxied_services(&rules, &pods) {
            let Some(set) = route_set(view, name, routes.unwrap_or(&CallRoutes::default())) else { continue };
            called.extend(set.backends().into_iter().map(|backend| backend.service.clone()));
            calls.add_routed(view, &format!("services/{name}"), Some(set));
        }
        for pod in pods {
            if pod.guard.is_some() || pod.services.keys().any(|name| called.contains(*name)) {
                calls.pods.insert(pod.task.id.clone(), pod.proxied(view));
            }
        }
        calls
    }

    fn add_routed(&mut self, view: &View, name: &str, routes: Option<RouteSet>) {
        let routed = RoutedService {
            name: name.to_owned(),
            network: view.pod_network().map(|network| network.id.clone()),
            routes: routes.map(Box::new),
            ..RoutedService::default()
        };
        self.routed.extend(SecretId::derived_from(name).as_str().parse().ok().map(|id| (id, Arc::new(routed))));
    }
}

impl<'a> Pod<'a> {
    fn of(view: &'a View, rules: &[&CallRule], task: &'a Task) -> Option<Self> {
        let identity = task.identity()?;
        let labels = view.pod_labels(task);
        let prefix = format!("{}/", identity.namespace);
        let services = view.all::<ClusterService>().map(|stored| (stored.name, stored.spec));
        let services = services.filter(|(name, spec)| name.starts_with(&prefix) && spec.selects(&labels)).collect();
        Some(Self { task, identity, services, guard: guard(rules, &identity.namespace, &labels) })
    }

    fn proxied(self, view: &View) -> ProxiedPod {
        let node = self.task.node_id.as_ref().and_then(|id| view.node(id));
        let ports = self.services.values().flat_map(|service| tcp_ports(service));
        ProxiedPod {
            domain: account_domain(&self.identity.namespace, &self.identity.account),
            proxy: node.and_then(|node| node.attachments.get(&view.pod_network()?.id).copied()),
            ports: ports.filter_map(|port| port.target.number_in(&self.identity.ports, Protocol::Tcp)).collect(),
            guard: self.guard.map(Arc::new),
        }
    }
}

fn guard(rules: &[&CallRule], namespace: &str, labels: &Labels) -> Option<CallGuard> {
    let mut guard = CallGuard::default();
    let mut modes = Vec::new();
    for rule in rules {
        match rule {
            CallRule::Authentication { pods, is_strict } if pods.selects(namespace, labels) => {
                let narrowness = (pods.namespace.is_some(), !pods.selector.0.is_empty());
                modes.push((narrowness, *is_strict));
            }
            CallRule::Authorization { pods, denies, patterns } if pods.selects(namespace, labels) => {
                let list = if *denies { &mut guard.denied } else { guard.allowed.get_or_insert_default() };
                list.extend_from_slice(patterns);
            }
            _ => {}
        }
    }
    // The oldest of the narrowest policies decides.
    let mode = modes.into_iter().min_by_key(|(narrowness, _)| Reverse(*narrowness));
    guard.needs_identity = mode.is_some_and(|(_, is_strict)| is_strict);
    (guard != CallGuard::default()).then_some(guard)
}

/// Each comes with the routes of its oldest VirtualService.
fn proxied_services<'a>(rules: &[&'a CallRule], pods: &[Pod<'a>]) -> BTreeMap<&'a str, Option<&'a CallRoutes>> {
    let guarded = pods.iter().filter(|pod| pod.guard.is_some()).flat_map(|pod| pod.services.keys());
    let mut services = BTreeMap::from_iter(guarded.map(|name| (*name, None)));
    for rule in rules {
        match rule {
            CallRule::Routes(routes) => {
                for name in &routes.services {
                    services.entry(name).or_default().get_or_insert(routes);
                }
            }
            CallRule::Destination { service, .. } => _ = services.entry(service).or_default(),
            CallRule::Authentication { .. } | CallRule::Authorization { .. } => {}
        }
    }
    services
}

fn tcp_ports(service: &ClusterService) -> impl Iterator<Item = &ClusterPort> {
    service.ports.iter().filter(|port| port.protocol == Protocol::Tcp)
}

/// Returns `None` if the Service is missing or has no address.
fn route_set(view: &View, name: &str, routes: &CallRoutes) -> Option<RouteSet> {
    let service = view.get::<ClusterService>(name)?.spec;
    let mut set = RouteSet { is_ordered: true, ..RouteSet::default() };
    for port in tcp_ports(service) {
        let address = SocketAddrV4::new(service.address?, port.port);
        let applies = |route: &&PortRoute| route.port.is_none_or(|only| only == port.port);
        let [http, tcp] = [&routes.http, &routes.tcp].map(|all| Vec::from_iter(all.iter().filter(applies)));
        let is_http = port.is_http().unwrap_or(!http.is_empty());
        let (chosen, protocol) = if is_http { (http, EntranceProtocol::Usual) } else { (tcp, EntranceProtocol::Tcp) };
        let entrance = Entrance { entry_point: address.to_string(), protocol, host: HostMatch::Any };
        let own = chosen.iter().map(|one| one.route.clone()).chain(chosen.is_empty().then(|| to_all_pods(name)));
        for mut route in own.take(MAX_ROUTERS - set.routes.len()) {
            route.entrances.insert(entrance.clone());
            for share in route.backends.iter_mut().chain(&mut route.mirrors) {
                choose_port(view, &mut share.backend, port.port);
            }
            set.routes.push(route);
        }
        set.listeners.insert(address);
    }
    Some(set)
}

fn to_all_pods(service: &str) -> HostRoute {
    let backend = RouteBackend { service: service.to_owned(), ..RouteBackend::default() };
    let backends = vec![RouteShare { backend, weight: 1 }];
    HostRoute { backends, backend_protocol: BackendProtocol::AsClient, ..HostRoute::default() }
}

/// A destination without a port means its only one, or else the one that was called.
fn choose_port(view: &View, backend: &mut RouteBackend, called: u16) {
    let has_several = view.get::<ClusterService>(&backend.service).is_some_and(|stored| stored.spec.ports.len() > 1);
    if backend.port.is_empty() && has_several {
        backend.port = called.to_string();
    }
}

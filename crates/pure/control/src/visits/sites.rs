//! Finds the routes and published ports by which visitors reach each service, and chooses the pages that the leader
//! requests to check them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_model::monitoring::explain::Finding;
use skep_model::monitoring::verdict::SiteCheck;
use skep_model::services::service::{Protocol, Service};
use skep_model::{NetworkId, ServiceId};
use skep_routes::config::{Config, Router, Traffic};
use skep_routes::selection::may_have_routes;
use skep_routes::service::{Location, Scheme, Server};
use skep_routes::settings::Side;
use skep_store::View;

use crate::census::is_visited;
use crate::explain::probes::Target;
use crate::pod_network::Services;
use crate::routing::{Routing, network_for_checks, takings};

/// Limit of the ports of one task that get requests.
const MAX_PAGES: usize = 4;
const HTTP_PORT: u16 = 80;

/// A request that the leader sends to each task, as the proxy would.
#[derive(Clone, PartialEq)]
pub struct Page {
    pub server: Server,
    pub host: String,
    /// The path after the router's middlewares.
    pub path: String,
    /// True if visitors come by HTTPS.
    pub is_secure: bool,
    /// True if only the port's number speaks for HTTP. The page then counts once it has been served.
    pub is_guessed: bool,
}

#[derive(Default)]
pub(super) struct Site {
    /// The ports to which routes lead. One without a page only has to listen.
    pub(super) routed: BTreeMap<u16, Option<Page>>,
    /// The port among them that no label names, and that therefore follows the image.
    pub(super) implied_port: Option<u16>,
    pub(super) network: Option<NetworkId>,
    /// The proxy's ports at which its visitors arrive.
    pub(super) entry_ports: BTreeSet<u16>,
    pub(super) obstacle: Option<Finding>,
}

pub struct Route {
    /// The host and path, which the routers for HTTP and HTTPS share.
    pub name: String,
    pub services: BTreeSet<ServiceId>,
}

#[derive(Default)]
pub struct Sites {
    pub(super) by_service: BTreeMap<ServiceId, Site>,
    /// The routes from outside, by the router's name.
    pub routes: BTreeMap<String, Route>,
}

impl Page {
    pub(super) fn url(&self) -> String {
        // The query of `skep.check` may have a token.
        format!("{}{}", self.host, self.path.split('?').next().unwrap_or_default())
    }

    fn of(router: &Router, server: Server, check: SiteCheck) -> Option<Self> {
        let speaks_http = matches!(server.scheme, Scheme::Http | Scheme::Https | Scheme::H2c | Scheme::AsClient);
        if !speaks_http || !matches!(router.traffic, Traffic::Http | Traffic::Https) {
            return None;
        }
        let (host, front) = front_page(router);
        let path = match (check, &server.health_check) {
            (SiteCheck::Port | SiteCheck::Off, _) => return None,
            (SiteCheck::Path(path), _) => path,
            (SiteCheck::Route, Some(own)) if own.port.is_none() => own.path.to_string(),
            (SiteCheck::Route, _) => router.rewritten(front)?,
        };
        let is_secure = router.traffic == Traffic::Https;
        Some(Self { server, host: host.replace('*', "www"), path, is_secure, is_guessed: false })
    }

    /// A published port may speak any protocol, so it gets a request only if the label names a path. The exception is
    /// port 80 of a service of `skep deploy`, once that has listened.
    fn of_published_port(view: &View, service: &Service) -> Option<Self> {
        let ports = service.spec.ingress_ports().filter(|port| port.protocol == Protocol::Tcp);
        let mut ports = ports.map(|port| port.target_port);
        let is_of_compose = service.spec.task.container.extras.as_ref().is_some_and(|extras| extras.resolves_own_names);
        let has_served = |port: &u16| view.verdict(&service.id).is_some_and(|it| it.main_port == Some(*port));
        let (port, path, is_guessed) = match SiteCheck::read(&service.spec.labels).ok()? {
            SiteCheck::Path(path) => (ports.min()?, path, false),
            SiteCheck::Route if is_of_compose => {
                (ports.find(|port| *port == HTTP_PORT).filter(has_served)?, "/".to_owned(), true)
            }
            SiteCheck::Route | SiteCheck::Port | SiteCheck::Off => return None,
        };
        let server = Server {
            location: Location::Pool(service.spec.name.clone()),
            port,
            weight: 1,
            scheme: Scheme::Http,
            transport: Arc::default(),
            health_check: None,
        };
        Some(Self { server, host: "localhost".to_owned(), path, is_secure: false, is_guessed })
    }

    /// The leader asks each port for its page with the lowest rank.
    fn rank(&self) -> impl Ord {
        (self.path.len(), !self.is_secure, self.host.len(), &self.host)
    }
}

fn front_page(router: &Router) -> (&str, &str) {
    let any_host = router.rule.hosts().next().map_or("localhost", String::as_str);
    router.rule.front_pages().first().copied().unwrap_or((any_host, "/"))
}

impl Sites {
    pub fn of(view: &View) -> Arc<Self> {
        view.derived(|view| {
            let mut sites = Self::find(view, &Routing::of(view));
            let mut later = None;
            for taking in takings::all(view).iter().filter(|taking| !taking.is_done) {
                let later = later.get_or_insert_with(|| Self::find(view, &Routing::after_takings(view)));
                sites.by_service.extend(later.by_service.remove_entry(&taking.taker));
            }
            for service in view.sealed_copies().flat_map(|(copy, _)| view.services_of(copy)) {
                let site = sites.of_sealed_copy(view, service);
                sites.by_service.extend(site.map(|site| (service.id.clone(), site)));
            }
            sites
        })
    }

    /// A service of a sealed copy has no routes and no ports. It is asked for what its original serves in production.
    fn of_sealed_copy(&self, view: &View, service: &Service) -> Option<Site> {
        let original = view.original_of(&service.spec).filter(|_| is_visited(view, service))?;
        let site = self.by_service.get(&original.id)?;
        let mut routed = site.routed.clone();
        for port in view.verdict(&original.id).into_iter().flat_map(|verdict| verdict.needed_ports(original)) {
            routed.entry(port).or_default();
        }
        let network = network_for_checks(view, &service.spec);
        (!routed.is_empty()).then(|| Site { routed, implied_port: site.implied_port, network, ..Site::default() })
    }

    fn find(view: &View, routing: &Routing) -> Self {
        let config = routing.config(view);
        let mut sites = Self::default();
        let mut routers_of = BTreeMap::<&str, Vec<&Router>>::new();
        let pods = pods_by_pool(view, routing);
        for router in &config.routers {
            routers_of.entry(&router.owner).or_default().push(router);
            for server in config.servers_of(router).into_iter().filter(|server| server.scheme != Scheme::ToPeer) {
                let Location::Pool(pool) = &server.location else { continue };
                let named = view.service_named(pool).and_then(|service| {
                    Some(Member {
                        service,
                        port: server.port,
                        network: routing.services.get(&service.id)?.network.as_ref(),
                    })
                });
                for member in named.iter().chain(pods.get(pool).into_iter().flatten()) {
                    sites.add(view, config, router, server, member);
                }
            }
        }
        for service in view.services() {
            let has_routes = may_have_routes(&service.spec) && takings::taker(view, service).is_none();
            let is_published = Target::published(service).any(|target| target.protocol == Protocol::Tcp);
            if !(has_routes || is_published) || !is_visited(view, service) {
                continue;
            }
            let site = sites.by_service.entry(service.id.clone()).or_default();
            if has_routes {
                let routers = routers_of.remove(service.spec.name.as_str()).unwrap_or_default();
                site.obstacle = crate::explain::routes::obstacle(view, config, service, &routers);
            }
            if !has_routes && let Some(page) = Page::of_published_port(view, service) {
                site.network = view.ingress_network().map(|network| network.id.clone());
                site.routed.insert(page.server.port, Some(page));
            }
            if !is_published && let Some(routed) = routing.services.get(&service.id) {
                let is_named = routed.labels.is_empty()
                    || routed.labels.keys().any(|key| {
                        ["port", "ports", "url", "east-west"].iter().any(|end| key.to_lowercase().ends_with(end))
                    });
                site.implied_port = (!is_named).then(|| routed.port.unwrap_or(80));
            }
        }
        sites
    }

    fn add(&mut self, view: &View, config: &Config, router: &Router, server: &Server, member: &Member<'_>) {
        let Member { service, port, network } = *member;
        let Some(listen) = config.entry_points.get(&router.entry_point).map(|entry| &entry.listen) else { return };
        let is_public = listen.side == Side::Public;
        let (host, path) = front_page(router);
        if is_public {
            let name = if router.rule.hosts().next().is_some() {
                format!("{host}{}", path.trim_end_matches('/'))
            } else {
                router.rule_text.clone()
            };
            let route =
                self.routes.entry(router.name.clone()).or_insert_with(|| Route { name, services: BTreeSet::new() });
            route.services.insert(service.id.clone());
        }
        // A router that only redirects often names a port on which nothing listens.
        if !is_visited(view, service) || router.redirects(host, path) || listen.side == Side::Pods {
            return;
        }
        let site = self.by_service.entry(service.id.clone()).or_default();
        site.network = network.cloned();
        let has_room = site.routed.values().flatten().count() < MAX_PAGES;
        let known = site.routed.entry(port).or_default();
        if !is_public {
            return;
        }
        site.entry_ports.insert(listen.address.port());
        // A pod behind its host's proxy takes only calls that have an identity.
        let routing = Routing::of(view);
        let is_guarded = view.tasks_of_service(&service.id).any(|task| routing.pods.contains_key(&task.id));
        let check = SiteCheck::read(&service.spec.labels).unwrap_or_default();
        if has_room
            && !is_guarded
            && let Some(page) = Page::of(router, Server { port, ..server.clone() }, check)
            && known.as_ref().is_none_or(|known| page.rank() < known.rank())
        {
            *known = Some(page);
        }
    }
}

/// A service whose tasks are in a pool of the proxy.
struct Member<'a> {
    service: &'a Service,
    port: u16,
    network: Option<&'a NetworkId>,
}

/// Returns the workloads behind the backends of Kubernetes' routes.
fn pods_by_pool<'a>(view: &'a View, routing: &'a Routing) -> BTreeMap<String, Vec<Member<'a>>> {
    let mut pools = BTreeMap::new();
    for routed in routing.services.values() {
        for backend in routed.routes.iter().flat_map(|routes| routes.backends()) {
            let all = Services::of(view);
            let Some(spec) = all.0.get(&backend.service).map(|resolved| &resolved.spec) else { continue };
            let Some(port) = spec
                .ports
                .iter()
                .find(|port| backend.port.is_empty() || [&port.name, &port.port.to_string()].contains(&&backend.port))
            else {
                continue;
            };
            let members = view.services().filter_map(|service| {
                let pod = service.spec.task.pod.as_ref()?.identity.as_ref()?;
                let is_selected = backend.service.split_once('/')?.0 == pod.namespace && spec.selects(&pod.labels);
                let port = port.target.number_in(&pod.ports, Protocol::Tcp)?;
                is_selected.then_some(Member { service, port, network: routed.network.as_ref() })
            });
            pools.insert(backend.to_string(), members.collect());
        }
    }
    pools
}

//! Computes the routing of skep's reverse proxy, which runs on each host: the services that get requests from the
//! proxy, the networks that the proxy joins, and the ports that it opens.

pub mod containers;
pub mod external_names;
pub(crate) mod htpasswd;
pub(crate) mod pod_calls;
pub(crate) mod route_sets;

pub mod takings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use skep_model::admin::access::{Account, Token};
use skep_model::admin::settings::{self, DASHBOARD_DOMAIN, DASHBOARD_PORT};
use skep_model::data::backup::LOADER_LABEL;
use skep_model::deploys::stack::chores::ServiceStop;
use skep_model::deploys::stack::git::GitSource;
use skep_model::deploys::stack::previews::Preview;
use skep_model::kubernetes::calls::{CallRule, ProxiedPod};
use skep_model::monitoring::verdict::SiteVerdict;
use skep_model::networking::network::Network;
use skep_model::resource::Resource;
use skep_model::routing::proxy::{self, EAST_WEST_LABEL, HTTP_LABEL, ProxySettings, RoutedService, identity_domain};
use skep_model::routing::take_over::Stage;
use skep_model::services::service::{Protocol, Service, ServiceSpec};
use skep_model::services::task::TaskState;
use skep_model::{Labels, NetworkId, NodeId, STACK_LABEL, ServiceId, TaskId};
use skep_routes::certificates::{self, Issuer};

use skep_routes::config::Config;
use skep_routes::settings::Settings;
use skep_routes::{Files, selection};
use skep_store::{Event, Format, Object, View};

#[derive(Default)]
pub struct Routing {
    pub settings: Labels,
    pub services: BTreeMap<ServiceId, Arc<RoutedService>>,
    /// See [`skep_model::worker::assignment::AssignmentSet::proxy_ports`].
    pub ports: BTreeMap<u16, Option<String>>,
    /// See [`skep_model::worker::assignment::AssignmentSet::dashboard`].
    pub dashboard: BTreeMap<u16, String>,
    /// Plain containers by their node, whose proxy alone routes to them.
    pub containers: BTreeMap<NodeId, containers::OfNode>,
    /// See [`skep_model::worker::assignment::AssignmentSet::proxied_pods`].
    pub(crate) pods: BTreeMap<TaskId, ProxiedPod>,
    /// True if only containers have routes, so that only their nodes open the ports.
    is_only_for_containers: bool,
    /// Every host has an address on these.
    pub(crate) networks: BTreeSet<NetworkId>,
    /// True while the proxies get their routes and certificates, and the proxy that they replace has the ports.
    is_prepared: bool,
    /// True if all [`takings`] count as done.
    is_after_takings: bool,
    config: OnceLock<Arc<Config>>,
}

/// Returns the network on which the leader reaches a service of a sealed copy.
pub(crate) fn network_for_checks(view: &View, spec: &ServiceSpec) -> Option<NetworkId> {
    overlays(view, spec).next().map(|network| network.id.clone())
}

impl Routing {
    /// Returns the routing of a view, which is computed once for all its readers.
    pub fn of(view: &View) -> Arc<Self> {
        view.derived(|view| Self::with_settings(view, view.only::<ProxySettings>().0))
    }

    /// Computes the routing that other settings of the proxy would give.
    pub fn with_settings(view: &View, settings: Labels) -> Self {
        Self::compute(view, settings, false)
    }

    /// Computes the routing by which services are checked before they get the domains that they take.
    pub(crate) fn after_takings(view: &View) -> Self {
        Self::compute(view, view.only::<ProxySettings>().0, true)
    }

    fn compute(view: &View, settings: Labels, is_after_takings: bool) -> Self {
        let mut routing =
            Self { settings, is_after_takings, dashboard: dashboard(view).into_iter().collect(), ..Self::default() };
        // A one-off run and the loader of a dump have their service's variables, which may define routes.
        let is_copy = |service: &Service| {
            view.one_off_run(&service.id).is_some() || service.spec.labels.contains_key(LOADER_LABEL)
        };
        let routed = view.services().filter(|service| selection::may_have_routes(&service.spec));
        let candidates = Vec::from_iter(routed.filter(|service| !is_copy(service)));
        let has_containers = view.nodes().any(|node| !node.description.containers.is_empty());
        if !candidates.is_empty() || !routing.settings.is_empty() || has_containers || route_sets::exist(view) {
            routing.select(view, &candidates);
        }
        let calls = pod_calls::PodCalls::of(view);
        routing.networks.extend(calls.routed.values().filter_map(|routed| routed.network.clone()));
        routing.services.extend(calls.routed);
        routing.pods = calls.pods;
        // The leader needs an address on the networks of a sealed copy, to check its pages.
        let sealed = view.sealed_copies().flat_map(|(copy, _)| view.services_of(copy));
        routing.networks.extend(sealed.filter_map(|service| network_for_checks(view, &service.spec)));
        routing
    }

    /// Whether the event is about a resource or a plain container that routing is computed from.
    pub(crate) fn depends_on(event: &Event) -> bool {
        let reported = |node: &Option<Arc<skep_model::nodes::node::Node>>| {
            let node = node.as_ref().filter(|node| !node.description.containers.is_empty())?;
            Some((node.description.containers.clone(), node.manager.is_some()))
        };
        let learned = |resource: &Option<Arc<Resource>>| {
            let verdict = resource.as_ref()?.of_kind::<SiteVerdict>()?.spec;
            Some((verdict.default_port, verdict.has_served))
        };
        matches!(&event.object, Object::Node(old, new) if reported(old) != reported(new))
            || matches!(&event.object, Object::Resource(old, new) if learned(old) != learned(new))
            || event.is_about::<ProxySettings>()
            || event.is_about::<settings::Settings>()
            || event.is_about::<Account>()
            || event.is_about::<Token>()
            || event.is_about::<GitSource>()
            || event.is_about::<CallRule>()
            || event.is_about::<ServiceStop>()
            || event.is_about::<Preview>()
            || route_sets::depend_on(event)
    }

    fn select(&mut self, view: &View, candidates: &[&Arc<Service>]) {
        let settings = Settings::parse(&self.settings, &Files::new());
        let take_over = Stage::of(&self.settings);
        let takings = takings::all(view);
        let without_routes = Vec::from_iter(
            takings
                .iter()
                .map(|taking| if taking.is_done || self.is_after_takings { &taking.giver } else { &taking.taker }),
        );
        // The labels of a replaced proxy have become settings.
        let labels_of = |service: &&Arc<Service>| match take_over {
            Some((replaced, _)) if replaced == service.spec.name => Labels::new(),
            _ if without_routes.contains(&&service.id) => {
                // Other services may use its middlewares.
                let mut labels = selection::public_labels(&service.spec, &settings);
                labels.retain(|key, _| key.starts_with("traefik.http.middlewares."));
                labels
            }
            _ => selection::public_labels(&service.spec, &settings),
        };
        let public: Vec<Labels> = candidates.iter().map(labels_of).collect();
        let has_route_sets = route_sets::exist(view);
        let has_routers = has_route_sets
            || public.iter().any(|labels| !labels.is_empty())
            || self.settings.keys().any(|key| key.contains(".routers."));
        let containers = containers::select(view, &settings, take_over.map(|(replaced, _)| replaced));
        if let Some((replaced, stage)) = take_over.filter(|_| settings.enabled != Some(false)) {
            self.ports = ports_in_take_over(view, &settings, replaced, stage);
            self.is_prepared = stage == Stage::Prepared;
        } else if settings.enabled.unwrap_or(has_routers || !containers.is_empty()) {
            self.is_only_for_containers = settings.enabled.is_none() && !has_routers;
            let is_asked_for = has_route_sets
                || !self.settings.is_empty()
                || public.iter().any(|labels| labels.contains_key(HTTP_LABEL));
            self.ports = ports(view, &settings, is_asked_for);
        }
        if self.has_public_routes() {
            self.networks.extend(containers.values().flatten().filter_map(|(_, routed)| routed.network.clone()));
            self.containers = containers;
            for (id, routed) in route_sets::routed(view) {
                self.networks.extend(routed.network.clone());
                self.services.insert(id, routed);
            }
        }
        for (service, mut labels) in candidates.iter().zip(public) {
            if !self.has_public_routes() {
                labels.clear();
            }
            labels.extend(selection::east_west_labels(&service.spec));
            // The leader needs an address on the network of a taker, to check it.
            if !labels.is_empty() || takings::awaited_giver(view, service).is_some() {
                self.add(view, service, labels, &settings);
            }
        }
        let labels =
            self.services.values().map(|service| &service.labels).chain(self.is_on().then_some(&self.settings));
        let called: BTreeSet<String> = labels.flat_map(selection::called_hosts).collect();
        for service in view.services().filter(|_| !called.is_empty()) {
            let is_called =
                aliases(service).chain([&service.spec.name]).any(|name| called.contains(&name.to_lowercase()));
            if is_called && !self.services.contains_key(&service.id) {
                self.add(view, service, Labels::new(), &settings);
            }
        }
    }

    fn add(&mut self, view: &View, service: &Service, labels: Labels, settings: &Settings) {
        let spec = &service.spec;
        let stack = spec.labels.get(STACK_LABEL).cloned().unwrap_or_default();
        let preferred =
            selection::preferred_network(spec, settings).map(|name| [name.clone(), format!("{stack}_{name}")]);
        let is_preferred =
            |network: &Network| preferred.as_ref().is_some_and(|names| names.contains(&network.spec.name));
        let lacks_proxies = |network: &Network| view.nodes().all(|node| !node.attachments.contains_key(&network.id));
        // A network that an update adds has only the new tasks at first.
        let lacks_tasks = |network: &Network| {
            view.tasks_of_service(&service.id).any(|task| {
                task.status.state == TaskState::Running && task.networks.iter().all(|own| own.network_id != network.id)
            })
        };
        let network = overlays(view, spec)
            .min_by_key(|it| (lacks_tasks(it), !is_preferred(it), it.spec.internal, lacks_proxies(it), &it.id));
        let network = network.or(view.ingress_network().filter(|_| spec.is_on_ingress())).map(|it| it.id.clone());
        let vips = service.endpoint.iter().flat_map(|it| &it.virtual_ips).filter(|vip| {
            labels.contains_key(EAST_WEST_LABEL) && overlays(view, spec).any(|network| network.id == vip.network_id)
        });
        let routed = RoutedService {
            name: spec.name.clone(),
            stack,
            aliases: aliases(service).cloned().collect(),
            private_aliases: skep_access::private_aliases(view, spec),
            network,
            port: selection::lowest_published_port(spec).or_else(|| default_port(view, service)),
            virtual_ips: vips.map(|vip| (vip.network_id.clone(), vip.ip())).collect(),
            labels,
            container: None,
            routes: None,
            is_stopped: view.service_stop(&service.id).is_some() && !view.is_sleeper(service),
        };
        self.networks.extend(routed.network.iter().chain(routed.virtual_ips.keys()).cloned());
        self.services.insert(service.id.clone(), Arc::new(routed));
    }

    /// Whether the proxies take requests from outside.
    pub fn is_public(&self) -> bool {
        self.ports.values().any(Option::is_none)
    }

    /// Whether the proxies need the routes and certificates for requests from outside, now or after a take-over.
    pub(crate) fn has_public_routes(&self) -> bool {
        self.is_public() || self.is_prepared
    }

    pub(crate) fn is_on(&self) -> bool {
        self.has_public_routes() || !self.services.is_empty()
    }

    /// Returns the compiled routes, which are kept for as long as this routing is. `view` is the one that it is of.
    pub fn config(&self, view: &View) -> &Config {
        self.config.get_or_init(|| {
            if std::ptr::eq(self, &*Self::of(view)) {
                view.revised(Compiled::of).config.clone()
            } else {
                Arc::new(self.compile(view))
            }
        })
    }

    /// Compiles the routes that all hosts have.
    pub fn compile(&self, view: &View) -> Config {
        self.compile_with(&containers::OfNode::new(), &files_of(view))
    }

    /// Compiles the routes of a node with these containers.
    pub fn compile_with(&self, containers: &containers::OfNode, files: &Files) -> Config {
        let routed = self.services.values().chain(containers.values()).map(|routed| &**routed);
        skep_routes::compile(&self.settings, routed, files).with_dashboard(&self.dashboard)
    }

    /// Returns the ports that the proxies of all hosts open.
    pub(crate) fn ports_of_all_hosts<Ports: FromIterator<u16>>(&self) -> Ports {
        let open = self.ports.iter().filter(|(_, other)| other.is_none() && !self.is_only_for_containers);
        open.map(|(port, _)| *port).collect()
    }

    /// Whether the node's proxy opens [`Self::ports`].
    pub(crate) fn concerns(&self, node_id: &NodeId) -> bool {
        !self.is_only_for_containers || self.containers.contains_key(node_id)
    }

    pub(crate) fn is_dashboard_domain(&self, name: &str) -> bool {
        !name.is_empty() && self.dashboard.values().any(|domain| domain == name)
    }

    /// The names that the swarm needs certificates for: those of routers, and of all services that can make east-west
    /// calls.
    pub fn certificates(&self, view: &View, config: &Config) -> BTreeMap<String, Issuer> {
        let networks: BTreeSet<_> = self.services.values().flat_map(|service| service.virtual_ips.keys()).collect();
        let callers = view
            .services()
            .filter(|it| !networks.is_empty() && overlays(view, &it.spec).any(|own| networks.contains(&own.id)));
        let identities = callers.map(|service| (identity_name(&service.spec.name), Issuer::EastWest));
        // Until a take-over is done, the other proxy would get the challenges.
        let answers_challenges =
            self.is_public() && Stage::of(&self.settings).is_none_or(|(_, stage)| stage == Stage::Done);
        let files = || proxy::files(view.secrets().map(|secret| &**secret));
        let of_containers =
            self.containers.values().flat_map(|own| certificates::wanted(&self.compile_with(own, &files())));
        // A name that a service has, too, keeps the service's issuer.
        of_containers
            .chain(certificates::wanted(config))
            .filter(|(name, _)| answers_challenges || self.is_dashboard_domain(name))
            .chain(identities)
            .chain(pod_calls::all_identity_names(view).into_iter().map(|name| (name, Issuer::EastWest)))
            .collect()
    }
}

/// Compiled routes with their inputs. Most changes of the state leave these alone.
struct Compiled {
    inputs: (Labels, Vec<Arc<RoutedService>>, BTreeMap<u16, String>, Files),
    config: Arc<Config>,
}

impl Compiled {
    fn of(view: &View, other: Option<&Self>) -> Self {
        let routing = Routing::of(view);
        let inputs = (
            routing.settings.clone(),
            routing.services.values().cloned().collect(),
            routing.dashboard.clone(),
            files_of(view),
        );
        let kept = other.filter(|other| other.inputs == inputs).map(|other| other.config.clone());
        Self { config: kept.unwrap_or_else(|| Arc::new(routing.compile(view))), inputs }
    }
}

fn files_of(view: &View) -> Files {
    let of_routes = route_sets::secrets(view);
    proxy::files(view.secrets().map(|secret| &**secret).chain(&of_routes))
}

pub(crate) fn identity_name(service: &str) -> String {
    format!("*.{}", identity_domain(service))
}

fn aliases(service: &Service) -> impl Iterator<Item = &String> {
    service.spec.networks().iter().flat_map(|network| &network.aliases)
}

fn overlays<'a>(view: &'a View, spec: &'a ServiceSpec) -> impl Iterator<Item = &'a Arc<Network>> {
    spec.networks().iter().filter_map(|it| view.find_network(&it.target).ok()).filter(|it| !it.spec.is_node_local())
}

/// The proxy stays off beside another one, whose routes may not be meant for these ports. Until the user has asked for
/// this proxy in some way, any service that publishes one of the ports counts as another.
fn ports(view: &View, settings: &Settings, is_asked_for: bool) -> BTreeMap<u16, Option<String>> {
    let publisher = |port| publisher(view, port);
    let ports = settings.entry_points.values().map(|listen| listen.address.port());
    let known = view.services().find(|service| settings.enabled.is_none() && selection::is_other_proxy(&service.spec));
    let other = known.or_else(|| ports.clone().filter(|_| !is_asked_for).find_map(publisher));
    ports.map(|port| (port, publisher(port).or(other).map(|service| service.spec.name.clone()))).collect()
}

fn ports_in_take_over(view: &View, settings: &Settings, replaced: &str, stage: Stage) -> BTreeMap<u16, Option<String>> {
    let owner = |port: u16| {
        let publisher = publisher(view, port).map(|service| service.spec.name.as_str());
        match stage {
            // A proxy that was switched on beside the other one keeps its ports.
            Stage::Prepared if settings.enabled == Some(true) => publisher,
            Stage::Prepared => publisher.or(Some(replaced)),
            Stage::Listening | Stage::Done => publisher.filter(|name| *name != replaced),
        }
    };
    let ports = settings.entry_points.values().map(|listen| listen.address.port());
    ports.map(|port| (port, owner(port).map(str::to_owned))).collect()
}

/// Returns the only port that the image exposes, as the newest task that serves reports it.
pub(crate) fn exposed_port(view: &View, service: &Service) -> Option<u16> {
    let started = view.tasks_of_service(&service.id).filter_map(|task| {
        let container = task
            .status
            .container
            .as_ref()
            .filter(|container| container.pid != 0 || container.exposed_port.is_some())?;
        Some((task.can_serve(), task.is_wanted(), task.meta.created_at, container.exposed_port))
    });
    started.max()?.3
}

fn publisher(view: &View, port: u16) -> Option<&Arc<Service>> {
    view.services().find(|service| {
        let mut ports = service.spec.endpoint.iter().flat_map(|it| &it.ports);
        ports.any(|it| it.published_port == port && it.protocol == Protocol::Tcp)
    })
}

/// Returns the dashboard's port and domain, or the reason why it is off.
pub fn dashboard(view: &View) -> Result<(u16, String), String> {
    view.all::<Account>().next().ok_or("there is no account; run `skep account create NAME --role admin`")?;
    let settings = view.settings();
    let port = settings.number(DASHBOARD_PORT);
    match publisher(view, port).map(|service| &service.spec.name) {
        Some(name) => Err(format!(
            "the service {name} publishes port {port}; choose another with `skep settings set dashboard.port=8443`"
        )),
        None => Ok((port, settings.text(DASHBOARD_DOMAIN).to_owned())),
    }
}

/// Returns the port of routes that name none, if the service publishes none. The verdict has the one on which
/// tasks have answered.
fn default_port(view: &View, service: &Service) -> Option<u16> {
    let remembered = view.verdict(&service.id).and_then(|verdict| verdict.default_port);
    let has_variable = service.spec.task.container.env.iter().any(|line| line.starts_with("VIRTUAL_HOST"));
    if !has_variable && (view.format() < Format::THIRD || crate::large_swarm::is_large(view)) {
        return None;
    }
    remembered.or_else(|| exposed_port(view, service))
}

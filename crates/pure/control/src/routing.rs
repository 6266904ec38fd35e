//! Decides for the hosts' proxies which services are routed, on which networks, and on which ports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use skep_model::access::{Account, Token};
use skep_model::network::Network;
use skep_model::proxy::{self, EAST_WEST_LABEL, HTTP_LABEL, ProxySettings, RoutedService, identity_domain};
use skep_model::service::{Protocol, Service, ServiceSpec};
use skep_model::settings::{self, DASHBOARD_DOMAIN, DASHBOARD_PORT};
use skep_model::task::TaskState;
use skep_model::{Labels, NetworkId, STACK_LABEL, ServiceId};
use skep_routes::certificates::{self, Issuer};
use skep_routes::config::Config;
use skep_routes::settings::Settings;
use skep_routes::{Files, selection};
use skep_store::{Event, View};

#[derive(Default)]
pub struct Routing {
    pub settings: Labels,
    pub services: BTreeMap<ServiceId, Arc<RoutedService>>,
    /// See [`skep_model::assignment::AssignmentSet::proxy_ports`].
    pub ports: BTreeMap<u16, Option<String>>,
    /// See [`skep_model::assignment::AssignmentSet::dashboard`].
    pub dashboard: BTreeMap<u16, String>,
    /// Every host has an address on these.
    pub(crate) networks: BTreeSet<NetworkId>,
    config: OnceLock<Config>,
}

impl Routing {
    /// Returns the routing of a view, which is computed once for all its readers.
    pub fn of(view: &View) -> Arc<Self> {
        view.derived(|view| Self::with_settings(view, view.only::<ProxySettings>().0))
    }

    /// Computes the routing that other settings of the proxy would give.
    pub fn with_settings(view: &View, settings: Labels) -> Self {
        let mut routing = Self { settings, dashboard: dashboard(view).into_iter().collect(), ..Self::default() };
        let candidates: Vec<_> = view.services().filter(|service| selection::may_have_routes(&service.spec)).collect();
        if !candidates.is_empty() || !routing.settings.is_empty() {
            routing.select(view, &candidates);
        }
        routing
    }

    /// Whether the event is about a resource that routing is computed from.
    pub(crate) fn depends_on(event: &Event) -> bool {
        event.is_about::<ProxySettings>()
            || event.is_about::<settings::Settings>()
            || event.is_about::<Account>()
            || event.is_about::<Token>()
    }

    fn select(&mut self, view: &View, candidates: &[&Arc<Service>]) {
        let settings = Settings::parse(&self.settings, &Files::new());
        let public: Vec<Labels> =
            candidates.iter().map(|service| selection::public_labels(&service.spec, &settings)).collect();
        let has_routers =
            public.iter().any(|labels| !labels.is_empty()) || self.settings.keys().any(|key| key.contains(".routers."));
        if settings.enabled.unwrap_or(has_routers) {
            let is_asked_for = !self.settings.is_empty() || public.iter().any(|labels| labels.contains_key(HTTP_LABEL));
            self.ports = ports(view, &settings, is_asked_for);
        }
        for (service, mut labels) in candidates.iter().zip(public) {
            if !self.is_public() {
                labels.clear();
            }
            labels.extend(selection::east_west_labels(&service.spec));
            if !labels.is_empty() {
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
            port: spec
                .endpoint
                .iter()
                .flat_map(|it| &it.ports)
                .filter(|it| it.protocol == Protocol::Tcp)
                .map(|it| it.target_port)
                .min(),
            virtual_ips: vips.map(|vip| (vip.network_id.clone(), vip.ip())).collect(),
            labels,
        };
        self.networks.extend(routed.network.iter().chain(routed.virtual_ips.keys()).cloned());
        self.services.insert(service.id.clone(), Arc::new(routed));
    }

    /// Whether the proxies take requests from outside.
    pub fn is_public(&self) -> bool {
        self.ports.values().any(Option::is_none)
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_public() || !self.services.is_empty()
    }

    /// Returns the compiled routes, which are kept for as long as this routing is. `view` is the one that it is of.
    pub fn config(&self, view: &View) -> &Config {
        self.config.get_or_init(|| self.compile(view))
    }

    pub fn compile(&self, view: &View) -> Config {
        skep_routes::compile(
            &self.settings,
            self.services.values().map(|it| &**it),
            &proxy::files(view.secrets().map(|it| &**it)),
        )
        .with_dashboard(&self.dashboard)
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
        certificates::wanted(config)
            .into_iter()
            .filter(|(name, _)| self.is_public() || self.is_dashboard_domain(name))
            .chain(identities)
            .collect()
    }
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

//! Compiles the proxy's configuration from the proxy's settings and the labels of all services. An invalid label or
//! setting disables only the routes that depend on it.

mod east_west;
mod filters;
mod middlewares;
mod names;
mod route_sets;
mod routers;
mod services;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod two_stacks;
#[cfg(test)]
mod usual_options;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::sync::Arc;

use skep_model::kubernetes::route_set::{Entrance, EntranceProtocol, HostMatch, HostRoute, RouteFilter, RouteSet};
use skep_model::routing::proxy::RoutedService;
use skep_model::{Labels, NetworkId};

use self::names::{Key, Kind};
use crate::config::{Config, EntryPoint, Problem, ProblemKind};
use crate::middleware::Middleware;
use crate::options::Options;
use crate::settings::{HTPASSWD, Listen, Settings};
use crate::{Files, Result, dialect, selection};

/// Limit of chains and services that refer to each other in a row. It also ends circles.
const MAX_DEPTH: usize = 16;
/// The provider of what the objects of the Kubernetes API define.
pub const OBJECT_PROVIDER: &str = "kubernetescrd";

/// The service that has the labels; `None` for the settings.
type Owner<'a> = Option<&'a RoutedService>;

#[derive(Clone)]
struct Definition<'a> {
    owner: Owner<'a>,
    options: Options,
}

struct Compiler<'a> {
    settings: &'a Settings,
    files: &'a Files,
    routed: &'a [&'a RoutedService],
    /// Several swarm services may define the same name.
    definitions: Rc<BTreeMap<Key, Vec<Definition<'a>>>>,
    services: BTreeMap<Key, Result<usize>>,
    middlewares: BTreeMap<Key, Result<Vec<Arc<Middleware>>>>,
    /// Swarm services with a label that belongs to no object. It may have been meant to protect any of their routers.
    misspelt: BTreeMap<String, String>,
    /// The errors that [`Compiler::missing`] has marked.
    missing_references: RefCell<BTreeSet<String>>,
    depth: usize,
    config: Config,
}

pub fn compile<'a>(labels: &Labels, routed: impl IntoIterator<Item = &'a RoutedService>, files: &Files) -> Config {
    let (mut settings, routed) = (Settings::parse(labels, files), Vec::from_iter(routed));
    let mut of_objects = Vec::new();
    for &object in &routed {
        let Some(set) = object.routes.as_ref().filter(|set| !set.definitions.is_empty()) else { continue };
        let mut definitions = Options::new(&set.definitions);
        let problems = settings.adopt(labels, &mut definitions, files);
        of_objects.push((object, definitions, problems));
    }
    let mut compiler = Compiler {
        settings: &settings,
        files,
        routed: &routed,
        definitions: Rc::default(),
        services: BTreeMap::new(),
        middlewares: BTreeMap::new(),
        misspelt: BTreeMap::new(),
        missing_references: RefCell::default(),
        depth: 0,
        config: Config::default(),
    };
    for (object, definitions, problems) in of_objects {
        compiler.report(Some(object), problems);
        compiler.define(Some(object), definitions);
    }
    compiler.run();
    let mut config = compiler.config;
    config.settings = settings;
    index(&mut config);
    config.has_guards = config.finds_guards();
    config
}

/// Refuses invalid values of our own labels. References are not checked, since a stack's services come one by one.
pub fn check_labels(labels: &Labels) -> Result<()> {
    let mut labels = labels.clone();
    labels.retain(|key, _| selection::is_own_label(key) && !key.ends_with(".middlewares") && !key.ends_with(".split"));
    let network = NetworkId::from_bits(0);
    let virtual_ips = [(network.clone(), Ipv4Addr::UNSPECIFIED)].into();
    let service = RoutedService {
        name: "service".into(),
        labels,
        network: Some(network),
        virtual_ips,
        ..RoutedService::default()
    };
    compile(&Labels::new(), [&service], &Files::new())
        .problems
        .pop_first()
        .map_or(Ok(()), |problem| Err(format!("label {}", problem.text)))
}

/// Refuses invalid values in a route of Kubernetes. Its entry points, Secrets and shared middlewares may come later.
pub fn check_route(route: &HostRoute) -> Result<()> {
    let entrance = Entrance { entry_point: "web".into(), protocol: EntranceProtocol::Usual, host: HostMatch::Any };
    let mut route = HostRoute { entrances: [entrance].into(), ..route.clone() };
    route.filters.retain(|filter| !matches!(filter, RouteFilter::Shared(_) | RouteFilter::BasicAuth { .. }));
    let routes = Some(Box::new(RouteSet { routes: vec![route], ..RouteSet::default() }));
    let mut config = compile(&Labels::new(), [&RoutedService { routes, ..RoutedService::default() }], &Files::new());
    config.problems.pop_first().map_or(Ok(()), |problem| Err(problem.text))
}

/// Refuses invalid values in an object's definitions, and returns the warnings. All that they name may come later.
pub fn check_definitions(set: &RouteSet) -> Result<BTreeSet<String>> {
    let files = set.files.iter().map(|(part, secret)| (part.name(secret), String::new())).collect();
    let object = RoutedService { routes: Some(Box::new(set.clone())), ..RoutedService::default() };
    let Config { problems, warnings, .. } = compile(&Labels::new(), [&object], &files);
    match problems
        .into_iter()
        .find(|problem| !warnings.contains(&problem.text) && problem.kind != ProblemKind::MissingReference)
    {
        Some(problem) => Err(problem.text),
        None => Ok(warnings),
    }
}

impl<'a> Compiler<'a> {
    fn run(&mut self) {
        self.report(None, self.settings.problems.clone());
        self.define(None, self.settings.definitions.clone());
        let mut east_west = Vec::new();
        for &service in self.routed {
            if self.settings.had_htpasswd && service.labels.keys().any(|key| key.starts_with("VIRTUAL_HOST")) {
                let problem = format!(
                    "nginx-proxy has had passwords in htpasswd files, and skep cannot tell for which sites. Give those \
                     sites skep.http and a basicAuth middleware, and then run `skep settings set proxy.{HTPASSWD}=false`"
                );
                self.report(Some(service), [problem]);
                continue;
            }
            let mut labels = Options::new(&service.labels);
            let (traefik, translated, problems) = dialect::translate(service, &mut labels);
            east_west.extend(Some((service, labels.section("skep"))).filter(|(_, own)| !own.is_empty()));
            self.report(Some(service), problems.into_iter().chain(labels.finish().err()));
            self.define(Some(service), traefik);
            self.define(Some(service), translated);
        }
        for (name, listen) in &self.settings.entry_points {
            self.listen(name, listen.clone());
            let problem = self.redirection(name, listen).err();
            self.report(None, problem);
        }
        for (key, definitions) in &*self.definitions.clone() {
            let problem = match key.kind {
                Kind::Router => self.routers(key, definitions).err(),
                Kind::Middleware => self.middleware(key).err(),
                Kind::Service => self.service(key).err(),
            };
            definitions.iter().for_each(|definition| self.report(definition.owner, problem.clone()));
        }
        self.pod_entry_points();
        self.route_sets();
        for (service, labels) in east_west {
            let problem = self.east_west(service, labels).err();
            self.report(Some(service), problem);
        }
    }

    fn report(&mut self, owner: Owner<'_>, problems: impl IntoIterator<Item = String>) {
        for text in problems {
            let is_missing = self.missing_references.get_mut().contains(&text);
            let kind = if is_missing { ProblemKind::MissingReference } else { ProblemKind::Other };
            self.config.problems.insert(Problem { owner: name_of(owner), text, kind });
        }
    }

    /// Marks an error, so that it is reported as a [`ProblemKind::MissingReference`], and returns it.
    fn missing(&self, error: String) -> String {
        self.missing_references.borrow_mut().insert(error.clone());
        error
    }

    fn warn(&mut self, owner: Owner<'_>, text: String) {
        self.config.warnings.insert(text.clone());
        self.report(owner, [text]);
    }

    fn listen(&mut self, name: &str, listen: Listen) {
        self.config.entry_points.insert(name.to_owned(), EntryPoint { listen, indexes: Default::default() });
    }

    fn define(&mut self, owner: Owner<'a>, mut labels: Options) {
        crate::harmless::take(&mut labels).into_iter().for_each(|text| self.warn(owner, text));
        for protocol in ["http", "tcp"] {
            let [mut routers, middlewares, mut services] =
                ["routers", "middlewares", "services"].map(|section| labels.named(&format!("{protocol}.{section}")));
            if let Some(service) = owner.filter(|service| service.routes.is_none()) {
                self.misspelt.extend(
                    labels.clone().section(protocol).finish().err().map(|problem| (service.name.clone(), problem)),
                );
                add_defaults(service, protocol, &mut routers, &mut services);
            }
            for (kind, sections) in
                [(Kind::Router, routers), (Kind::Middleware, middlewares), (Kind::Service, services)]
            {
                for (name, options) in sections {
                    // A setting may keep the name that it had as a label, beside a file's definition of that name.
                    let is_qualified = owner.is_none() && name.ends_with("@swarm");
                    let name = if is_qualified { name } else { format!("{name}@{}", provider_of(owner)) };
                    let key = Key::new(kind, protocol, name, owner);
                    let same = Rc::make_mut(&mut self.definitions).entry(key).or_insert_with(|| Vec::with_capacity(1));
                    same.push(Definition { owner, options });
                }
            }
        }
        self.report(owner, labels.finish().err());
    }

    fn nested<T>(&mut self, key: &Key, build: impl FnOnce(&mut Self, Vec<Definition<'a>>) -> Result<T>) -> Result<T> {
        if self.depth == MAX_DEPTH {
            return Err(format!("{} refers to itself, or is nested more than {MAX_DEPTH} times", key.name));
        }
        self.depth += 1;
        let built = build(self, self.definitions[key].clone());
        self.depth -= 1;
        built
    }
}

fn provider_of(owner: Owner<'_>) -> &'static str {
    match owner {
        None => "file",
        Some(service) if service.routes.is_some() => OBJECT_PROVIDER,
        Some(service) if service.container.is_some() => "docker",
        Some(_) => "swarm",
    }
}

/// Whether the labels are those of a container that is not trusted. Nothing else may depend on them.
fn is_guest(owner: Owner<'_>) -> bool {
    owner.and_then(|service| service.container).is_some_and(|container| !container.is_trusted)
}

fn name_of(owner: Owner<'_>) -> String {
    owner.map(|service| service.name.clone()).unwrap_or_default()
}

fn check_agreement(key: &Key, definitions: &[Definition<'_>]) -> Result<()> {
    let Some(other) = definitions.iter().find(|it| it.options != definitions[0].options) else { return Ok(()) };
    let (first, other) = (name_of(definitions[0].owner), name_of(other.owner));
    Err(format!("the services {first} and {other} define {} differently; rename one", key.name))
}

/// Adds what Traefik implies: a service for routers, a router for the only service, and the rule ``Host(`name`)``.
fn add_defaults(
    owner: &RoutedService,
    protocol: &str,
    routers: &mut BTreeMap<String, Options>,
    services: &mut BTreeMap<String, Options>,
) {
    let name = owner.name.to_lowercase().replace('_', "-");
    if services.is_empty() && routers.values().any(|router| !router.contains("service")) {
        services.entry(name.clone()).or_default();
    }
    if routers.is_empty() && services.len() == 1 && protocol == "http" {
        routers.entry(name.clone()).or_default();
    }
    for router in routers.values_mut() {
        if let Some(only) = services.keys().next().filter(|_| services.len() == 1 && !router.contains("service")) {
            router.set("service", only);
        }
        if protocol == "http" && !router.contains("rule") {
            router.set("rule", format!("Host(`{name}`)"));
        }
    }
}

fn index(config: &mut Config) {
    config.routers.sort_by(|a, b| {
        let by_priority = (a.is_guest, b.priority, a.rank).cmp(&(b.is_guest, a.priority, b.rank));
        by_priority.then_with(|| (a.has_implied_tls, &b.name).cmp(&(b.has_implied_tls, &a.name)))
    });
    for (position, router) in config.routers.iter().enumerate() {
        let Some(entry) = config.entry_points.get_mut(&router.entry_point) else { continue };
        let index = &mut entry.indexes[router.traffic as usize];
        if router.rule.requires_exact_host() {
            for host in BTreeSet::from_iter(router.rule.hosts()) {
                index.by_host.entry(host.clone()).or_default().push(position);
            }
        } else {
            index.others.push(position);
        }
    }
}

//! Finds the domains, and the names of Traefik routers and Traefik services, that a swarm service claims in its labels.
//! Two swarm services with the same claim would get each other's requests.

use std::collections::BTreeSet;

use skep_model::STACK_LABEL;
use skep_model::routing::certificate::LOCAL_ISSUER;
use skep_model::routing::proxy::RoutedService;
use skep_model::services::service::ServiceSpec;

use crate::middleware_names::plain_name;
use crate::options::Options;
use crate::rule::{Rule, Scope, Subject};
use crate::settings::{DEFAULT, Settings};
use crate::{dialect, selection};

#[derive(Default)]
pub struct Claims {
    places: BTreeSet<Place>,
    /// The kinds and names of its routers and Traefik services. Equal names are merged, or disable each other.
    names: BTreeSet<(&'static str, String)>,
    routes: Vec<Route>,
    /// The certificate resolvers that its routers name.
    resolvers: BTreeSet<String>,
}

struct Route {
    rule: Rule,
    port: u16,
    /// The priority in its label, or else the length of its rule.
    priority: i64,
    /// True if it is meant to win over others: by its label `priority`, or because it is for all sites.
    may_outrank: bool,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    host: String,
    path: String,
    /// The port of the entry point; 80 stands for 443, too.
    port: u16,
    /// A priority in a label says which router is meant to win.
    priority: String,
}

/// The service's stack, or its own name if it has none.
pub fn owner(spec: &ServiceSpec) -> &str {
    spec.labels.get(STACK_LABEL).unwrap_or(&spec.name)
}

/// Whether this label of `spec` names the owner of `other`, which is not its own.
pub fn names(spec: &ServiceSpec, label: &str, other: &ServiceSpec) -> bool {
    owner(spec) != owner(other) && spec.labels.get(label).is_some_and(|named| named == owner(other))
}

impl Route {
    /// Returns a page on a host of the other route that both rules match.
    fn common_page(&self, other: &Self) -> Option<String> {
        let paths = [self.rule.prefixes(), other.rule.prefixes()].concat();
        let mut pages = other.rule.hosts().flat_map(|host| paths.iter().map(move |path| Subject::of_page(host, path)));
        let page = pages.find(|page| self.rule.matches(page) && other.rule.matches(page))?;
        Some(format!("{}{}", page.host, page.path.trim_end_matches('/')))
    }
}

impl Claims {
    pub fn of(spec: &ServiceSpec, settings: &Settings) -> Self {
        let service = RoutedService {
            name: spec.name.clone(),
            labels: selection::public_labels(spec, settings),
            ..RoutedService::default()
        };
        let (mut written, mut translated, _) = dialect::translate(&service, &mut Options::new(&service.labels));
        let routers = written.named("http.routers");
        let mut claims = Self::default();
        claims.names.extend(routers.keys().map(|name| ("router", name.clone())));
        claims.names.extend(written.named("http.services").into_keys().map(|name| ("Traefik service", name)));
        claims.names.extend(written.named("tcp.routers").into_keys().map(|name| ("TCP router", name)));
        claims.names.extend(written.named("tcp.services").into_keys().map(|name| ("TCP service", name)));
        // A proxy's own routers are meant for all sites, and so is a redirect to HTTPS.
        let redirects = written
            .named("http.middlewares")
            .into_iter()
            .filter_map(|(name, mut options)| options.split().contains_key("redirectscheme").then_some(name));
        let (redirects, is_proxy) = (BTreeSet::from_iter(redirects), selection::is_other_proxy(spec));
        for router in routers.into_values().chain(translated.named("http.routers").into_values()) {
            let is_redirect = router.clone().words("middlewares").iter().any(|it| redirects.contains(&plain_name(it)));
            claims.add(router, settings, is_proxy || is_redirect);
        }
        claims
    }

    /// With `may_be_for_all`, a rule without an exact host is meant for the sites of other stacks too.
    fn add(&mut self, mut router: Options, settings: &Settings, may_be_for_all: bool) {
        let text = router.text("rule").unwrap_or_default();
        let Ok(rule) = Rule::parse(&text, Scope::Http) else { return };
        let priority = router.text("priority").unwrap_or_default();
        let entry_points = router.words("entrypoints");
        let ports = entry_points.iter().filter_map(|name| Some(settings.entry_point(name).ok()?.1.address.port()));
        let port = ports.min().filter(|port| *port != 443).unwrap_or(80);
        for (host, path) in rule.front_pages() {
            self.places.insert(Place {
                host: host.to_owned(),
                path: path.to_owned(),
                port,
                priority: priority.clone(),
            });
        }
        let given = priority.parse().ok().filter(|priority| *priority != 0);
        let may_outrank = given.is_some() || (may_be_for_all && !rule.requires_exact_host());
        self.routes.push(Route { rule, port, priority: given.unwrap_or(text.len() as i64), may_outrank });
        let resolver = router.text("tls.certresolver").filter(|name| !name.is_empty());
        self.resolvers.extend(resolver.map(|name| name.to_lowercase()));
    }

    /// Returns a page of the others that one of these routes would get by the mere length of its rule.
    pub fn page_taken_from(&self, other: &Self) -> Option<String> {
        self.routes.iter().filter(|own| !own.may_outrank).find_map(|own| {
            let mut outranked = other.routes.iter().filter(|it| it.port == own.port && it.priority <= own.priority);
            outranked.find_map(|theirs| own.common_page(theirs))
        })
    }

    /// Returns a resolver that has no settings, and one with another authority that it may be meant for.
    ///
    /// Any other name without settings means `default`, because each stack that was written for Traefik has its own.
    pub fn doubtful_resolver<'a>(&'a self, settings: &'a Settings) -> Option<(&'a str, &'a str)> {
        let is_known = |name: &str| [DEFAULT, LOCAL_ISSUER].contains(&name) || settings.resolvers.contains_key(name);
        let unknown = self.resolvers.iter().find(|name| !is_known(name))?;
        let usual = settings.resolvers.get(DEFAULT).cloned().flatten().unwrap_or_default().directory;
        let mut others = settings.resolvers.iter();
        let (other, _) = others.find(|(_, resolver)| resolver.as_ref().is_some_and(|it| it.directory != usual))?;
        Some((unknown, other))
    }

    pub fn hosts(&self) -> impl Iterator<Item = &str> {
        self.places.iter().map(|place| place.host.as_str())
    }

    /// A quick test that parses no rule. It is true whenever [`Self::clash`] or [`Self::page_taken_from`] would find
    /// something.
    pub fn may_clash_with(&self, other: &ServiceSpec) -> bool {
        let takes_any_host = self.routes.iter().any(|route| !route.may_outrank && !route.rule.requires_exact_host());
        let hosts = Vec::from_iter(self.routes.iter().flat_map(|route| route.rule.hosts()));
        !other.mode.is_job()
            && selection::route_definitions(other).any(|(key, value)| {
                let (key, value) = (key.to_lowercase(), value.to_lowercase());
                takes_any_host
                    || hosts.iter().any(|host| value.contains(*host))
                    || self.names.iter().any(|(_, name)| key.contains(name))
            })
    }

    /// Names one thing that both claim.
    pub fn clash(&self, other: &Self) -> Option<String> {
        match self.places.intersection(&other.places).next() {
            Some(Place { host, path, .. }) => Some(format!("the domain {host}{}", path.trim_end_matches('/'))),
            None => self
                .names
                .intersection(&other.names)
                .next()
                .map(|(kind, name)| format!("the name of the {kind} {name}")),
        }
    }

    /// Whether these claims have all domains of the others.
    pub fn covers(&self, other: &Self) -> bool {
        !other.places.is_empty() && self.places.is_superset(&other.places)
    }
}

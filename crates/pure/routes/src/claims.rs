//! Finds the domains, and the names of Traefik routers and Traefik services, that a swarm service claims in its labels.
//! Two swarm services with the same claim would get each other's requests.

use std::collections::BTreeSet;

use skep_model::STACK_LABEL;
use skep_model::routing::proxy::RoutedService;
use skep_model::services::service::ServiceSpec;

use crate::options::Options;
use crate::rule::{Rule, Scope};
use crate::settings::Settings;
use crate::{dialect, selection};

#[derive(Debug, Default)]
pub struct Claims {
    places: BTreeSet<Place>,
    /// The kinds and names of its routers and Traefik services. Equal names are merged, or disable each other.
    names: BTreeSet<(&'static str, String)>,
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
        for router in routers.into_values().chain(translated.named("http.routers").into_values()) {
            claims.add(router, settings);
        }
        claims
    }

    fn add(&mut self, mut router: Options, settings: &Settings) {
        let Some(rule) = router.text("rule").and_then(|text| Rule::parse(&text, Scope::Http).ok()) else { return };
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
    }

    pub fn hosts(&self) -> impl Iterator<Item = &str> {
        self.places.iter().map(|place| place.host.as_str())
    }

    /// A quick test that parses no rule. It is true whenever [`Self::clash`] would find something.
    pub fn may_clash_with(&self, other: &ServiceSpec) -> bool {
        !other.mode.is_job()
            && selection::route_definitions(other).any(|(key, value)| {
                let (key, value) = (key.to_lowercase(), value.to_lowercase());
                self.places.iter().any(|place| value.contains(&place.host))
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

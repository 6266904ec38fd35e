//! Finds sites that are open by mistake. The service's labels define a *guard* (a password, an allow-list or a
//! forward-auth), but some requests reach the service without passing that guard.
//!
//! The guards are found in the labels and not in the compiled configuration, because a middleware may be deployed later
//! than the service that names it. The compiled configuration is used to find which router gets a request.

use std::collections::BTreeSet;

use skep_model::routing::proxy::{HTTP_LABEL, RoutedService};
use skep_model::services::service::ServiceSpec;
use skep_model::{Labels, NetworkId};

use crate::claims::Claims;
use crate::config::{Config, Router, Traffic};
use crate::guards::guards_of;
use crate::middleware_names::{DEFINITIONS, GUARD_TYPES, MiddlewareNames, SeenByStack, is_list_of_middlewares};
use crate::options::Options;
use crate::rule::{Rule, Scope, Subject};
use crate::settings::Settings;
use crate::{Files, selection};

const OWN_MIDDLEWARES: &str = "skep.http.middlewares";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissedGuard {
    /// The open page, and why it is open.
    pub says: String,
    /// The label to write.
    pub advice: String,
    /// False if a service that is not deployed yet may set it right: by using the middleware, or as a Traefik.
    pub is_certain: bool,
}

/// The middlewares of a swarm, and its settings.
pub struct Middlewares {
    /// The proxy's settings without the middlewares of entry points.
    bare_settings: Labels,
    settings: Settings,
    names: MiddlewareNames,
}

/// A router in a service's labels.
struct WrittenRouter {
    name: String,
    rule: Option<String>,
    middlewares: Vec<String>,
}

/// A service's routes as the proxy serves them, and as they are written.
struct Site<'a> {
    spec: &'a ServiceSpec,
    swarm: &'a Middlewares,
    names: SeenByStack<'a>,
    /// Compiled without the middlewares that labels name.
    config: Config,
    written: Vec<WrittenRouter>,
}

/// Whether the label is about middlewares, in Traefik's present labels or in those of its version 1.
fn may_be_guard(key: &str) -> bool {
    let key = key.to_lowercase();
    (key.starts_with("traefik.") || key.starts_with(HTTP_LABEL)) && (key.contains(".middlewares") || is_old_guard(&key))
}

fn is_old_guard(key: &str) -> bool {
    ["frontend.auth.", "frontend.whitelist"].iter().any(|option| key.to_lowercase().contains(option))
}

/// A quick test: without such labels, a service has no missed guard.
pub fn may_have_guards(spec: &ServiceSpec) -> bool {
    !spec.mode.is_job() && spec.labels.keys().chain(spec.task.container.labels.keys()).any(|key| may_be_guard(key))
}

impl Middlewares {
    pub fn new<'a>(settings: &Labels, specs: impl IntoIterator<Item = &'a ServiceSpec>) -> Self {
        let mut bare_settings = settings.clone();
        bare_settings.retain(|key, _| !(key.starts_with("entrypoints.") && is_list_of_middlewares(key)));
        let names = MiddlewareNames::new(settings, specs.into_iter().filter(|spec| may_have_guards(spec)));
        Self { bare_settings, settings: Settings::parse(settings, &Files::new()), names }
    }

    pub fn names(&self) -> &MiddlewareNames {
        &self.names
    }

    /// Returns the ports of the service's tasks to which a route with a known guard leads.
    pub fn guarded_ports(&self, spec: &ServiceSpec) -> BTreeSet<u16> {
        self.ports_behind(spec, |site, router| {
            let names = site.middlewares_of(router);
            guards_of(router).next().is_some()
                || site.names.misses(&[], &Vec::from_iter(names.iter().map(String::as_str)))
        })
    }

    /// Also returns the ports behind a middleware that nobody defines, which may have been a guard.
    pub fn possibly_guarded_ports(&self, spec: &ServiceSpec) -> BTreeSet<u16> {
        self.ports_behind(spec, |site, router| site.has_guard(router))
    }

    fn ports_behind(&self, spec: &ServiceSpec, is_chosen: impl Fn(&Site<'_>, &Router) -> bool) -> BTreeSet<u16> {
        if !selection::may_have_routes(spec) {
            return BTreeSet::new();
        }
        let site = Site::new(self, spec);
        let chosen = site.config.routers.iter().filter(|router| router.owner == spec.name && is_chosen(&site, router));
        chosen.flat_map(|router| site.config.servers_of(router)).map(|server| server.port).collect()
    }

    /// Returns the first guard of the service that leaves a page open.
    pub fn missed_guard(&self, spec: &ServiceSpec) -> Option<MissedGuard> {
        if !may_have_guards(spec) {
            return None;
        }
        let site = Site::new(self, spec);
        let found = site.router_without_rule().or_else(|| site.bypass()).or_else(|| site.unused_definition());
        found.or_else(|| site.other_domain()).or_else(|| site.ignored_label())
    }
}

impl<'a> Site<'a> {
    fn new(swarm: &'a Middlewares, spec: &'a ServiceSpec) -> Self {
        let mut labels = selection::public_labels(spec, &swarm.settings);
        labels.retain(|key, _| !key.to_lowercase().contains(".middlewares"));
        let service = RoutedService {
            name: spec.name.clone(),
            labels,
            network: Some(NetworkId::from_bits(0)),
            port: selection::lowest_published_port(spec).or(Some(80)),
            ..RoutedService::default()
        };
        let config = crate::compile(&swarm.bare_settings, [&service], &Files::new());
        let routers = Options::new(&spec.labels).named("traefik.http.routers").into_iter();
        let written = routers.map(|(name, mut options)| WrittenRouter {
            name,
            rule: options.text("rule"),
            middlewares: options.words("middlewares"),
        });
        Self { spec, swarm, names: swarm.names.seen_by(spec), config, written: written.collect() }
    }

    fn written_as(&self, router: &Router) -> Option<&WrittenRouter> {
        self.written.iter().find(|own| router.name.split('@').next() == Some(&own.name))
    }

    /// Returns the label that lists the router's middlewares, and the list.
    fn list_of(&self, router: &Router) -> (String, Vec<String>) {
        match self.written_as(router) {
            Some(own) => (format!("traefik.http.routers.{}.middlewares", own.name), own.middlewares.clone()),
            None => (OWN_MIDDLEWARES.to_owned(), Options::new(&self.spec.labels).words(OWN_MIDDLEWARES)),
        }
    }

    fn has_guard(&self, router: &Router) -> bool {
        guards_of(router).next().is_some()
            || router.rule_text.contains("ClientIP")
            || self.middlewares_of(router).iter().any(|name| self.names.is_guard(name))
    }

    fn middlewares_of(&self, router: &Router) -> Vec<String> {
        let entry_point = self.swarm.settings.entry_points.get(&router.entry_point);
        let mut names = self.list_of(router).1;
        names.extend(entry_point.into_iter().flat_map(|listen| listen.middlewares.clone()));
        names
    }

    /// Whether a request reaches the service through this router without any guard, or without one of `guards`.
    fn is_open(&self, router: &Router, host: &str, path: &str, guards: &[&str]) -> bool {
        let middlewares = self.middlewares_of(router);
        let leads_to_https =
            router.traffic == Traffic::Http && middlewares.iter().any(|name| self.names.is_redirect(name));
        router.owner == self.spec.name
            && !self.config.is_dead_end(router)
            && (!self.has_guard(router) || self.names.misses(&middlewares, guards))
            && !leads_to_https
            && !router.redirects(host, path)
    }

    /// Returns the router that gets a page on a port, if that leaves it open.
    fn open_router(&self, port: u16, traffic: Traffic, host: &str, path: &str, guards: &[&str]) -> Option<&Router> {
        let entry = self.config.entry_points.values().find(|entry| entry.listen.address.port() == port)?;
        let router = &self.config.routers[self.config.route(entry, traffic, &Subject::of_page(host, path))?];
        self.is_open(router, host, path, guards).then_some(router)
    }

    /// The host that a router without a rule gets. It is no domain of the service.
    fn made_up_host(&self) -> String {
        self.spec.name.to_lowercase().replace('_', "-")
    }

    /// Returns an open page with its router.
    fn open_page(&self, guards: &[&str]) -> Option<(String, &Router)> {
        let made_up_host = self.made_up_host();
        self.config.routers.iter().find_map(|router| {
            let (host, path) = router.rule.front_pages().into_iter().find(|(host, _)| *host != made_up_host)?;
            Some((page(host, path), self.open_at(host, path, guards)?))
        })
    }

    fn open_at(&self, host: &str, path: &str, guards: &[&str]) -> Option<&Router> {
        let by_https = self.open_router(443, Traffic::Https, host, path, guards);
        by_https.or_else(|| self.open_router(80, Traffic::Http, host, path, guards))
    }

    /// Says how open a page is that this router serves.
    fn how_open(&self, router: &Router) -> &'static str {
        if self.has_guard(router) { "lacks a guard" } else { "is open to everybody" }
    }

    /// Returns the written routers that have guards, each with their names.
    fn guarded_routers(&self) -> impl Iterator<Item = (&WrittenRouter, Vec<&str>)> {
        self.written.iter().filter_map(|router| {
            let names = router.middlewares.iter().map(String::as_str);
            let guards = Vec::from_iter(names.filter(|name| self.names.is_guard(name)));
            (!guards.is_empty()).then_some((router, guards))
        })
    }

    /// Returns the line that gives these guards to the router.
    fn line_for(&self, router: &Router, guards: &[&str]) -> String {
        let (label, others) = self.list_of(router);
        let names = Vec::from_iter(guards.iter().copied().chain(others.iter().map(String::as_str))).join(",");
        let is_exposed = selection::is_exposed(self.spec, &self.swarm.settings);
        format!("`{label}: {names}`{}", if is_exposed { "" } else { " and `traefik.enable: \"true\"`" })
    }

    fn has_own_label(&self) -> bool {
        self.spec.labels.contains_key(HTTP_LABEL)
    }

    /// Traefik's usual two labels beside `skep.http`, or a router's name that is misspelt.
    fn router_without_rule(&self) -> Option<MissedGuard> {
        let mut without_rule = self.guarded_routers().filter(|(router, _)| router.rule.is_none());
        let ((page, open), name, guards) =
            without_rule.find_map(|(router, guards)| Some((self.open_page(&guards)?, &router.name, guards)))?;
        Some(MissedGuard {
            says: format!(
                "{page} {}: {} is only on the router {name}, which has no rule",
                self.how_open(open),
                guards.join(" and ")
            ),
            advice: format!(
                "Write {} in place of traefik.http.routers.{name}.middlewares. If {page} is open on purpose, give that \
                 router a rule",
                self.line_for(open, &guards)
            ),
            is_certain: true,
        })
    }

    /// A guarded page that another router serves, too: by the other protocol, or because it has the same rule.
    fn bypass(&self) -> Option<MissedGuard> {
        self.guarded_routers().find_map(|(WrittenRouter { name, rule, .. }, guards)| {
            let rule = Rule::parse(rule.as_ref()?, Scope::Http).ok()?;
            rule.front_pages().into_iter().find_map(|(host, path)| {
                let open = self.open_at(host, path, &guards)?;
                let scheme = if open.traffic == Traffic::Https { "https" } else { "http" };
                let advice = if open.rule.front_pages().contains(&(host, path)) {
                    format!("Write {}", self.line_for(open, &guards))
                } else if self.open_router(80, Traffic::Http, host, "/", &guards).is_none()
                    && open.traffic == Traffic::Https
                {
                    format!("Write `traefik.http.routers.{name}.tls: \"true\"`, and no `entrypoints` label")
                } else {
                    format!(
                        "Let that router take both protocols: write `traefik.http.routers.{name}.entrypoints: \
                         http,https` and no `tls` label"
                    )
                };
                let says = format!(
                    "{scheme}://{} {}: it does not pass the router {name}, which has {}",
                    page(host, path),
                    self.how_open(open),
                    guards.join(" and ")
                );
                Some(MissedGuard { says, advice, is_certain: self.has_own_label() })
            })
        })
    }

    /// A guarded part of an open site, such as `/admin`, that another domain of the service serves without the guard.
    fn other_domain(&self) -> Option<MissedGuard> {
        let domains = self.config.routers.iter().flat_map(|router| router.rule.front_pages());
        let domains = BTreeSet::from_iter(domains.map(|(host, _)| host).filter(|host| *host != self.made_up_host()));
        self.guarded_routers().find_map(|(WrittenRouter { name, rule, .. }, guards)| {
            let rule = Rule::parse(rule.as_ref()?, Scope::Http).ok()?;
            let (_, path) =
                rule.front_pages().into_iter().find(|(host, _)| self.open_at(host, "/", &guards).is_some())?;
            let (missed, open) = domains.iter().find_map(|host| {
                let open = self.open_at(host, path, &guards)?;
                let is_on_purpose = open.rule.front_pages().contains(&(*host, path));
                (!is_on_purpose).then_some((host, open))
            })?;
            Some(MissedGuard {
                says: format!(
                    "{} {}: the router {name}, which has {}, lacks that domain",
                    page(missed, path),
                    self.how_open(open),
                    guards.join(" and ")
                ),
                advice: format!(
                    "Write the domains in traefik.http.routers.{name}.rule as ({} || Host(`{missed}`)). If that page \
                     is open on purpose, give it a router of its own",
                    Vec::from_iter(rule.hosts().map(|host| format!("Host(`{host}`)"))).join(" || ")
                ),
                is_certain: self.has_own_label(),
            })
        })
    }

    /// A guard that is defined, and that nothing in the swarm uses.
    fn unused_definition(&self) -> Option<MissedGuard> {
        let mut defined = Options::new(&self.spec.labels).named(DEFINITIONS).into_keys();
        let name = defined.find(|name| !self.names.is_used(name) && self.names.is_guard(name))?;
        if self.is_authentication_server() {
            return None;
        }
        let (page, open) = self.open_page(&[&name])?;
        Some(MissedGuard {
            says: format!("{page} {}: no route uses the middleware {name}", self.how_open(open)),
            advice: format!(
                "Write {}. If {page} is open on purpose, remove the middleware, or define it with `skep settings set proxy.…`",
                self.line_for(open, &[&name])
            ),
            is_certain: self.has_own_label(),
        })
    }

    /// Such a server defines its middleware for other services, and its own sign-in page must be open.
    fn is_authentication_server(&self) -> bool {
        let spec = self.spec;
        let aliases = spec.networks().iter().flat_map(|network| &network.aliases).map(String::as_str);
        let container_name = spec.task.container.extras.iter().map(|extras| extras.container_name.as_str());
        let claims = Claims::of(spec, &self.swarm.settings);
        let names = [spec.name.as_str(), spec.short_name()].into_iter().chain(aliases).chain(container_name);
        let names = Vec::from_iter(names.chain(claims.hosts()));
        selection::called_hosts(&spec.labels).any(|host| names.iter().any(|name| name.eq_ignore_ascii_case(&host)))
    }

    /// A guard in labels that the proxy does not read, on a service that has no other.
    fn ignored_label(&self) -> Option<MissedGuard> {
        if self.config.routers.iter().any(|router| router.owner == self.spec.name && self.has_guard(router)) {
            return None;
        }
        let is_guard = |(key, value): &(&String, &String)| {
            let has_guard_type = key.to_lowercase().split('.').any(|part| GUARD_TYPES.contains(&part));
            let names_guard = is_list_of_middlewares(key)
                && value.split(',').any(|name| self.names.is_defined(name) && self.names.is_guard(name));
            may_be_guard(key) && !self.spec.labels.contains_key(*key) && (has_guard_type || names_guard)
        };
        let (page, _) = self.open_page(&[])?;
        let (cause, advice) = match self.spec.task.container.labels.iter().find(is_guard) {
            Some((key, _)) => (format!("{key} is a label of its containers"), "Move it to deploy.labels".to_owned()),
            None => (
                format!("{} is for Traefik 1, and the newer labels replace it", self.old_guard()?),
                format!("Define a middleware below {DEFINITIONS} for the route, or remove that label"),
            ),
        };
        Some(MissedGuard {
            says: format!("{page} is open to everybody: {cause}"),
            advice,
            is_certain: self.has_own_label(),
        })
    }

    fn old_guard(&self) -> Option<&String> {
        self.spec.labels.keys().find(|key| may_be_guard(key) && is_old_guard(key))
    }
}

fn page(host: &str, path: &str) -> String {
    format!("{host}{}", path.trim_end_matches('/'))
}

#[cfg(test)]
mod tests;

//! Compiles the routes of Kubernetes objects, such as Ingresses, into the proxy's routers. If several routes match a
//! request, Kubernetes' rules of precedence decide which route wins.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::kubernetes::route_set::{
    BackendProtocol, Entrance, EntranceProtocol, FOR_ISSUER, HostMatch, HostRoute, PathMatch, RouteShare, ValueMatch,
};
use skep_model::routing::certificate::LOCAL_ISSUER;
use skep_model::routing::proxy::RoutedService;

use super::routers::router;
use super::services::{server_of, sticky};
use super::{Compiler, Key, Kind};
use crate::Result;
use crate::config::{Router, Traffic};
use crate::middleware::MAX_BUFFER_BYTES;
use crate::options::Options;
use crate::rule::Rule;
use crate::service::{Balancer, Scheme, ServiceKind, Transport};
use crate::settings::{DEFAULT, RouterTls};

/// Of the routes that match a request, the greatest wins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Precedence<'a> {
    host_length: usize,
    has_exact_path: bool,
    path_length: Option<usize>,
    has_method: bool,
    headers: usize,
    parameters: usize,
    /// The creation time and the name of the object.
    seniority: Reverse<(Timestamp, &'a str)>,
}

impl<'a> Compiler<'a> {
    fn order(&mut self, owner: &RoutedService, host: &str, resolver: &str) {
        let issuer = resolver.strip_prefix(FOR_ISSUER);
        if let Some(issuer) = issuer
            && ![DEFAULT, LOCAL_ISSUER].contains(&issuer)
            && !self.settings.resolvers.contains_key(issuer)
        {
            let problem =
                format!("{host} gets no certificate until the issuer {issuer} exists; create it with kubectl");
            self.warn(Some(owner), problem);
            return;
        }
        self.config.certificates.entry(host.to_owned()).or_insert_with(|| issuer.unwrap_or(resolver).to_owned());
    }

    pub(super) fn route_sets(&mut self) {
        let mut routers = Vec::new();
        let without_conditions = HostRoute::default();
        for &owner in self.routed {
            let Some(set) = &owner.routes else { continue };
            for (host, resolver) in &set.orders {
                self.order(owner, host, &resolver.to_lowercase());
            }
            for (index, route) in set.routes.iter().enumerate() {
                for (host, mut router) in self.routers_of(owner, &format!("{}/{index}", owner.name), route) {
                    let route = if set.is_ordered { &without_conditions } else { route };
                    router.priority = route.priority.unwrap_or_else(|| priority(route, host));
                    let precedence = Precedence {
                        host_length: host.to_string().len(),
                        has_exact_path: matches!(route.path, PathMatch::Exact(_)),
                        path_length: path_condition(&route.path).map(|(_, path)| path.len()),
                        has_method: route.method.is_some(),
                        headers: route.headers.len(),
                        parameters: route.query.len(),
                        seniority: Reverse((set.created_at, &owner.name)),
                    };
                    routers.push((precedence, router));
                }
            }
        }
        // The sort is stable, so equal routes of one object keep their order.
        routers.sort_by(|(one, _), (other, _)| other.cmp(one));
        self.config.routers.extend(routers.into_iter().zip(1..).map(|((_, router), rank)| Router { rank, ..router }));
    }

    fn routers_of(
        &mut self,
        owner: &'a RoutedService,
        name: &str,
        route: &'a HostRoute,
    ) -> Vec<(&'a HostMatch, Router)> {
        let handlers =
            self.filters(owner, &route.filters).and_then(|chain| Ok((chain, Some(self.target(name, route)?))));
        self.report(Some(owner), handlers.as_ref().err().cloned());
        // A route with a problem keeps its requests from routes with less protection.
        let (middlewares, service) = handlers.unwrap_or_default();
        let mut by_host = BTreeMap::<_, Vec<_>>::new();
        route.entrances.iter().for_each(|entrance| by_host.entry(&entrance.host).or_default().push(entrance));

        let mut routers = Vec::new();
        for (number, (host, entrances)) in by_host.into_iter().enumerate() {
            let rule = Rule::of_route(route, host).map_err(|problem| self.report(Some(owner), [problem]));
            let Ok(rule) = rule else { continue };
            let suffix = if number == 0 { String::new() } else { format!("-{number}") };
            let common = Router {
                rule_text: describe(route, host),
                middlewares: middlewares.clone(),
                service,
                ..router(format!("{name}{suffix}@kubernetes"), Some(owner), "", rule)
            };
            for entrance in entrances {
                routers.extend(self.enter(owner, route, entrance, common.clone()).map(|router| (host, router)));
            }
        }
        routers
    }

    /// Puts a router on its entry point. Returns `None` if there is none of that name.
    fn enter(
        &mut self,
        owner: &RoutedService,
        route: &HostRoute,
        entrance: &Entrance,
        mut router: Router,
    ) -> Option<Router> {
        let is_tcp = entrance.protocol == EntranceProtocol::Tcp;
        if owner.routes.as_ref().is_some_and(|set| !set.listeners.is_empty()) {
            let traffic = if is_tcp { Traffic::Tcp } else { Traffic::Http };
            return Some(Router { entry_point: entrance.entry_point.clone(), traffic, ..router });
        }
        let settings = self.settings;
        let found = settings.entry_point_at(&entrance.entry_point);
        let (name, listen) = found.map_err(|problem| self.report(Some(owner), [problem])).ok()?;
        let has_tls = match entrance.protocol {
            EntranceProtocol::Usual => listen.expects_tls,
            EntranceProtocol::Https => true,
            EntranceProtocol::Tcp => false,
        };
        router.entry_point.clone_from(name);
        let tls = RouterTls { options: route.tls_options.clone(), ..RouterTls::default() };
        if let Err(problem) = self.place(&mut router, is_tcp, has_tls.then_some(&tls), listen) {
            router.service = None;
            self.report(Some(owner), [problem]);
        }
        Some(router)
    }

    fn target(&mut self, name: &str, route: &HostRoute) -> Result<usize> {
        let backends = self.balancers(name, route, &route.backends)?;
        let main = match backends[..] {
            [(only, 1..)] => only,
            _ => self.add_service(format!("{name}@kubernetes"), ServiceKind::Weighted(backends, None)),
        };
        if route.mirrors.is_empty() {
            return Ok(main);
        }
        let name = format!("{name}/mirror");
        let mirrors = self.balancers(&name, route, &route.mirrors)?;
        Ok(self.add_service(name, ServiceKind::Mirrored { main, mirrors, max_body_bytes: MAX_BUFFER_BYTES }))
    }

    fn balancers(&mut self, name: &str, route: &HostRoute, shares: &[RouteShare]) -> Result<Vec<(usize, u32)>> {
        let usual = self.settings.transports.get(DEFAULT).cloned().unwrap_or_default();
        let transport = Arc::new(Transport {
            skips_verification: true,
            dial_timeout: route.connect_millis.map(Duration::from_millis).or(usual.dial_timeout),
            response_timeout: route.response_millis.map(Duration::from_millis).or(usual.response_timeout),
            ..Transport::default()
        });
        let scheme = match route.backend_protocol {
            BackendProtocol::Http => Scheme::Http,
            BackendProtocol::Https => Scheme::Https,
            BackendProtocol::H2c => Scheme::H2c,
            BackendProtocol::AsClient => Scheme::AsClient,
        };
        let key = Key::new(Kind::Service, "http", name.to_owned(), None);
        let mut cookie = Options::default();
        route.sticky_cookie.iter().for_each(|(option, value)| cookie.set(&format!("sticky.cookie.{option}"), value));
        let balancer = |RouteShare { backend, weight }: &RouteShare| {
            let pods = server_of(backend, scheme, transport.clone());
            let sticky = sticky(&key, &mut cookie.clone())?;
            let kind = ServiceKind::Balancer(Balancer {
                servers: vec![pods],
                sticky,
                replaces_host: false,
                hash_by: route.hash_by.clone(),
            });
            Ok((self.add_service(format!("{backend}@kubernetes"), kind), *weight))
        };
        shares.iter().map(balancer).collect()
    }
}

/// The function of Traefik that is most like the match, and its argument.
fn path_condition(path: &PathMatch) -> Option<(&'static str, &str)> {
    match path {
        PathMatch::Rest => None,
        PathMatch::Exact(path) => Some(("Path", path)),
        PathMatch::Segments(path) if path.is_empty() => Some(("PathPrefix", "/")),
        PathMatch::Segments(path) | PathMatch::Start(path) => Some(("PathPrefix", path)),
        PathMatch::Regex(text) | PathMatch::StartRegex(text) => Some(("PathRegexp", text)),
    }
}

/// The priority that a label with this host and path would have, so that a stack and an Ingress can share a host. A
/// route without an exact host comes after those of labels.
fn priority(route: &HostRoute, host: &HostMatch) -> i64 {
    let HostMatch::Exact(host) = host else { return -1 };
    let rule = match path_condition(&route.path) {
        None | Some((_, "/")) => format!("Host(`{host}`)"),
        Some((_, path)) => format!("Host(`{host}`) && PathPrefix(`{path}`)"),
    };
    rule.len() as i64
}

/// The rule for listings. Nothing parses it.
fn describe(route: &HostRoute, host: &HostMatch) -> String {
    let pair = |function: &str, ValueMatch { name, value, is_regex }: &ValueMatch| {
        format!("{function}{}(`{name}`, `{value}`)", if *is_regex { "Regexp" } else { "" })
    };
    let mut conditions = vec![format!("Host(`{host}`)")];
    conditions.extend(path_condition(&route.path).map(|(function, path)| format!("{function}(`{path}`)")));
    conditions.extend(route.method.iter().map(|method| format!("Method(`{method}`)")));
    conditions.extend(route.headers.iter().map(|header| pair("Header", header)));
    conditions.extend(route.query.iter().map(|parameter| pair("Query", parameter)));
    conditions.join(" && ").replace(char::is_control, "?")
}

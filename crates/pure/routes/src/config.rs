//! The compiled configuration of the proxy. The addresses of tasks are not part of it, because they change far more
//! often.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use crate::middleware::Middleware;
use crate::rule::{Rule, Subject};
use crate::service::{Server, Service, ServiceKind};
use crate::settings::{Listen, Settings};

#[derive(Default)]
pub struct Config {
    pub settings: Settings,
    pub entry_points: BTreeMap<String, EntryPoint>,
    /// All routers, highest priority first. A router on several entry points occurs once for each.
    pub routers: Vec<Router>,
    pub services: Vec<Service>,
    /// Names that need a certificate, each with its resolver.
    pub certificates: BTreeMap<String, String>,
    pub problems: BTreeSet<Problem>,
    /// The texts of those problems that disable nothing.
    pub(crate) warnings: BTreeSet<String>,
    /// True if some router keeps requests out. Only then are the other readings of a path looked at.
    pub(crate) has_guards: bool,
    /// Port and domain of the dashboard, if it is served. The domain may be empty.
    pub dashboard: Option<(u16, String)>,
}

/// A mistake in a label or a setting, which therefore has no effect.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// Name of the swarm service that has the label; empty for a setting.
    pub owner: String,
    pub text: String,
    pub kind: ProblemKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    /// A definition names a service, middleware, entry point or setting that does not exist, and that may come later.
    MissingReference,
    Other,
}

pub struct EntryPoint {
    pub listen: Listen,
    /// The routers of this entry point, in one index for each kind of [`Traffic`].
    pub(crate) indexes: [Index; 4],
}

/// The kind of traffic that a router handles. Every entry point accepts all four.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    Http,
    Https,
    Tcp,
    Tls,
}

/// Index that finds routers by host name. Each list has positions in [`Config::routers`], in ascending order.
#[derive(Default)]
pub(crate) struct Index {
    pub(crate) by_host: HashMap<String, Vec<usize>>,
    /// Routers whose rule requires no exact host name, which are tried for every request.
    pub(crate) others: Vec<usize>,
}

#[derive(Clone)]
pub struct Router {
    pub name: String,
    /// Name of the swarm service whose labels define the router; empty for one from the settings.
    pub owner: String,
    pub entry_point: String,
    pub traffic: Traffic,
    pub rule: Arc<Rule>,
    pub rule_text: String,
    pub priority: i64,
    /// Orders routers of one priority, lowest first. It is zero but for the routes of Kubernetes.
    pub(crate) rank: usize,
    /// True for a router of a container that is not trusted. It comes after all others, whatever its priority.
    pub(crate) is_guest: bool,
    /// True if the router has TLS only because it is on port 443. It comes after the others of its priority, whose
    /// middlewares it might bypass.
    pub(crate) has_implied_tls: bool,
    /// Name of the router's TLS options in [`Settings::tls_options`].
    pub tls_options: String,
    /// True if the proxy forwards TLS undecrypted, for the task to terminate.
    pub passthrough: bool,
    pub middlewares: Vec<Arc<Middleware>>,
    /// Position of the router's target in [`Config::services`]. A router with a problem has none. It stays and answers
    /// 404, so that its requests do not reach a router with less protection.
    pub service: Option<usize>,
}

impl EntryPoint {
    pub fn has(&self, traffic: Traffic) -> bool {
        let index = &self.indexes[traffic as usize];
        !index.by_host.is_empty() || !index.others.is_empty()
    }
}

impl Router {
    /// Returns the path that a task gets if a visitor asks for this one.
    pub fn rewritten(&self, path: &str) -> Option<String> {
        let (mut head, ()) = http::Request::get(path).body(()).ok()?.into_parts();
        for middleware in &self.middlewares {
            if let Middleware::Rewrite(rewrite) = &**middleware {
                rewrite.apply(&mut head)?;
            }
        }
        Some(head.uri.path().to_owned())
    }

    /// Whether the proxy itself answers a request for this page with a redirect.
    pub fn redirects(&self, host: &str, path: &str) -> bool {
        let Ok(request) = http::Request::get(path).header(http::header::HOST, host).body(()) else { return false };
        let (head, ()) = request.into_parts();
        self.middlewares.iter().any(|middleware| matches!(&**middleware, Middleware::Redirect(redirect) if redirect.apply(&head, self.traffic == Traffic::Https).is_some()))
    }
}

impl Config {
    /// Returns the servers that answer a router's requests. Mirrors are left out.
    pub fn servers_of(&self, router: &Router) -> Vec<&Server> {
        let mut pending = Vec::from_iter(router.service);
        let mut seen = BTreeSet::new();
        let mut servers = Vec::new();
        while let Some(position) = pending.pop() {
            let Some(target) = self.services.get(position).filter(|_| seen.insert(position)) else { continue };
            match &target.kind {
                ServiceKind::Balancer(balancer) => servers.extend(&balancer.servers),
                ServiceKind::Weighted(shares, _) => pending.extend(shares.iter().map(|(position, _)| *position)),
                ServiceKind::Mirrored { main, .. } => pending.push(*main),
                ServiceKind::Noop => {}
            }
        }
        servers
    }

    /// Returns the position of the matching router with the highest priority.
    pub fn route(&self, entry: &EntryPoint, traffic: Traffic, subject: &Subject<'_>) -> Option<usize> {
        self.find(entry, traffic, subject.host, |router| router.rule.matches(subject))
    }

    /// Returns the router that decides how a TLS connection is handled. A router for exactly this host name wins over
    /// one with a wildcard or a pattern. Between equals, an HTTPS router wins over a TCP router.
    pub fn route_tls(&self, entry: &EntryPoint, subject: &Subject<'_>) -> Option<usize> {
        let host = subject.host;
        let https = || self.find(entry, Traffic::Https, host, |router| router.rule.names(host));
        let tcp = self.route(entry, Traffic::Tls, subject);
        let is_exact = |position: &usize| self.routers[*position].rule.requires_exact_host();
        let is_guest = |position: usize| self.routers[position].is_guest;
        if let Some((https, tcp)) = tcp.and_then(|tcp| Some((https()?, tcp)))
            && is_guest(https) != is_guest(tcp)
        {
            return Some(if is_guest(tcp) { https } else { tcp });
        }
        https().filter(is_exact).or(tcp.filter(is_exact)).or_else(https).or(tcp)
    }

    fn find(&self, entry: &EntryPoint, traffic: Traffic, host: &str, fits: impl Fn(&Router) -> bool) -> Option<usize> {
        let index = &entry.indexes[traffic as usize];
        let fits = |position: &&usize| fits(&self.routers[**position]);
        let named = index.by_host.get(host).and_then(|positions| positions.iter().find(fits));
        let mut of_higher_priority = index.others.iter().take_while(|other| named.is_none_or(|named| *other < named));
        of_higher_priority.find(fits).or(named).copied()
    }
}

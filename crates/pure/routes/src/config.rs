//! The compiled configuration of a proxy. Addresses of tasks change far more often, and are not part of it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use crate::middleware::Middleware;
use crate::rule::{Rule, Subject};
use crate::service::Service;
use crate::settings::{Listen, Settings};

#[derive(Default)]
pub struct Config {
    pub settings: Settings,
    pub entry_points: BTreeMap<String, EntryPoint>,
    /// Highest priority first. A router for several entry points occurs once for each.
    pub routers: Vec<Router>,
    pub services: Vec<Service>,
    /// Names that need a certificate, each with its resolver.
    pub certificates: BTreeMap<String, String>,
    pub problems: BTreeSet<Problem>,
    /// The port of the dashboard, and its domain, which may be empty.
    pub dashboard: Option<(u16, String)>,
}

/// A label or a setting that is not in force.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// The swarm service with the label; empty for a setting.
    pub owner: String,
    pub text: String,
}

pub struct EntryPoint {
    pub listen: Listen,
    /// By [`Traffic`].
    pub(crate) indexes: [Index; 4],
}

/// Routers see only one of these kinds, on any entry point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    Http,
    Https,
    Tcp,
    Tls,
}

/// Positions in [`Config::routers`], in ascending order.
#[derive(Default)]
pub(crate) struct Index {
    pub(crate) by_host: HashMap<String, Vec<usize>>,
    pub(crate) others: Vec<usize>,
}

#[derive(Clone)]
pub struct Router {
    pub name: String,
    /// See [`Problem::owner`].
    pub owner: String,
    pub entry_point: String,
    pub traffic: Traffic,
    pub rule: Arc<Rule>,
    pub rule_text: String,
    pub priority: i64,
    /// A key of [`Settings::tls_options`].
    pub tls_options: String,
    /// The task, not the proxy, ends TLS.
    pub passthrough: bool,
    pub middlewares: Vec<Arc<Middleware>>,
    /// A position in [`Config::services`]. A router with a problem has none and answers 404, so that its requests do
    /// not reach a router with less protection.
    pub service: Option<usize>,
}

impl EntryPoint {
    pub fn has(&self, traffic: Traffic) -> bool {
        let index = &self.indexes[traffic as usize];
        !index.by_host.is_empty() || !index.others.is_empty()
    }
}

impl Config {
    /// Returns the position of the matching router with the highest priority.
    pub fn route(&self, entry: &EntryPoint, traffic: Traffic, subject: &Subject<'_>) -> Option<usize> {
        self.find(entry, traffic, subject.host, |router| router.rule.matches(subject))
    }

    /// Returns the router that decides about a TLS connection. One that names the host wins over one that takes all
    /// hosts, and among those that name it, HTTPS wins over TCP.
    pub fn route_tls(&self, entry: &EntryPoint, subject: &Subject<'_>) -> Option<usize> {
        let host = subject.host;
        let https = || self.find(entry, Traffic::Https, host, |router| router.rule.names(host));
        let tcp = self.route(entry, Traffic::Tls, subject);
        let is_exact = |position: &usize| self.routers[*position].rule.requires_exact_host();
        https().filter(is_exact).or(tcp.filter(is_exact)).or_else(https).or(tcp)
    }

    fn find(&self, entry: &EntryPoint, traffic: Traffic, host: &str, fits: impl Fn(&Router) -> bool) -> Option<usize> {
        let index = &entry.indexes[traffic as usize];
        let fits = |position: &&usize| fits(&self.routers[**position]);
        let named = index.by_host.get(host).and_then(|positions| positions.iter().find(fits));
        index.others.iter().take_while(|other| named.is_none_or(|named| *other < named)).find(fits).or(named).copied()
    }
}

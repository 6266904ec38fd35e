//! A plan together with the state of its routers and services. Each request reads the newest table, so a change cuts
//! no connection.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::RandomState;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use http::HeaderValue;
use skep_model::proxy::Endpoints;
use skep_model::secret::Secret;
use skep_routes::config::Config;
use skep_routes::middleware::breaker::Circuit;
use skep_routes::middleware::limits::Buckets;
use skep_routes::service::ServiceKind;

use crate::access_log::{self, Log};
use crate::dashboard::DashboardSlot;
use crate::metrics::Counts;
use crate::tls::server::Tls;
use crate::upstream::Sockets;
use crate::upstream::balancer::Balancer;

#[derive(Default)]
pub struct Plan {
    pub config: Arc<Config>,
    pub endpoints: Endpoints,
    pub secrets: Vec<Secret>,
    /// Ports of the host to listen on, out of those of the entry points.
    pub ports: BTreeSet<u16>,
    pub hostname: String,
    pub dashboard: Arc<DashboardSlot>,
}

pub(crate) type LiveTable = Arc<ArcSwap<Table>>;

#[derive(Default)]
pub(crate) struct Table {
    pub(crate) plan: Plan,
    /// In the order of the configuration, as are `balancers`.
    pub(crate) routers: Vec<Arc<RouterState>>,
    pub(crate) balancers: Vec<Arc<Balancer>>,
    pub(crate) tls: Arc<Tls>,
    pub(crate) log: Option<Log>,
    pub(crate) hostname: Option<HeaderValue>,
}

#[derive(Default)]
pub(crate) struct RouterState {
    /// By status and method.
    pub(crate) counts: Mutex<BTreeMap<(u16, &'static str), Counts>>,
    /// By position in the router's list.
    pub(crate) middlewares: Mutex<HashMap<usize, MiddlewareState>>,
}

#[derive(Default)]
pub(crate) struct MiddlewareState {
    pub(crate) hasher: RandomState,
    pub(crate) buckets: Buckets,
    pub(crate) circuit: Circuit,
    /// Each request of a source holds a clone.
    pub(crate) in_flight: HashMap<u64, Arc<()>>,
}

impl Table {
    /// Routers and services keep their state as long as they keep their names.
    pub(crate) fn next(&self, plan: Plan, sockets: &Arc<dyn Sockets>) -> Self {
        let (old, new) = (&*self.plan.config, &*plan.config);
        let mut states: HashMap<_, _> =
            old.routers.iter().map(|it| (&it.name, &it.entry_point)).zip(&self.routers).collect();
        let routers = new
            .routers
            .iter()
            .map(|it| states.remove(&(&it.name, &it.entry_point)).cloned().unwrap_or_default())
            .collect();

        let mut unused: HashMap<_, Vec<_>> = HashMap::new();
        old.services
            .iter()
            .zip(&self.balancers)
            .rev()
            .for_each(|(service, balancer)| unused.entry(&service.name).or_default().push(balancer));
        let balancers = new.services.iter().map(|service| {
            let balancer = unused.get_mut(&service.name).and_then(Vec::pop).cloned().unwrap_or_default();
            let servers = if let ServiceKind::Balancer(own) = &service.kind { &own.servers[..] } else { &[] };
            balancer.update(servers, &plan.endpoints, sockets);
            balancer
        });
        let balancers = balancers.collect();
        unused.values().flatten().for_each(|balancer| balancer.update(&[], &plan.endpoints, sockets));

        let keeps_tls = plan.secrets == self.plan.secrets && new.settings.tls_options == old.settings.tls_options;
        let tls =
            if keeps_tls { self.tls.clone() } else { Arc::new(Tls::new(&plan.secrets, &new.settings.tls_options)) };
        let kept_log = self.log.clone().filter(|_| new.settings.access_log == old.settings.access_log);
        let log = kept_log.or_else(|| access_log::start(new.settings.access_log.clone()?).ok());
        Self { hostname: plan.hostname.parse().ok(), plan, routers, balancers, tls, log }
    }
}

/// Waits up to two seconds for something that the leader may have sent already.
pub(crate) async fn soon(live: &LiveTable, find: impl Fn(&Table) -> Option<String>) -> Option<String> {
    for _ in 0..100 {
        if let found @ Some(_) = find(&live.load()) {
            return found;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    None
}

/// Returns the answer to an ACME challenge. The authority may ask before it has reached this host.
pub(crate) async fn challenge(live: &LiveTable, subject: &str) -> Option<String> {
    soon(live, |table| table.tls.challenges.get(subject).cloned()).await
}

//! The proxy's routing table: its configuration, together with the runtime state of its routers and services. Each
//! request reads the newest table, so a change of the configuration cuts no connection.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::RandomState;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use http::HeaderValue;
use skep_model::containers::secret::Secret;
use skep_model::routing::proxy::Endpoints;
use skep_routes::config::Config;
use skep_routes::middleware::breaker::Circuit;
use skep_routes::middleware::limits::Buckets;
use skep_routes::service::{Location, Scheme, Server, ServiceKind};

use crate::access_log::{self, Log};
use crate::dashboard::DashboardSlot;
use crate::metrics::Counts;
use crate::tls::server::Tls;
use crate::upstream::Sockets;
use crate::upstream::balancer::Balancer;
use crate::upstream::gauge::Gauge;

/// Everything that one host's proxy is told to do.
#[derive(Default)]
pub struct Plan {
    pub config: Arc<Config>,
    pub endpoints: Endpoints,
    pub secrets: Vec<Secret>,
    /// True after a boot, until a manager has sent the certificates and the files that routes are made from.
    pub awaits_secrets: bool,
    /// Ports of the host that the proxy may open. A public entry point on any other port does not listen.
    pub ports: BTreeSet<u16>,
    pub hostname: String,
    pub dashboard: Arc<DashboardSlot>,
    /// The daemon's datagram socket, which takes the name of a service to wake.
    pub wake_socket: PathBuf,
}

pub(crate) type LiveTable = Arc<ArcSwap<Table>>;

#[derive(Default)]
pub(crate) struct Table {
    pub(crate) plan: Plan,
    /// State of each router, at its position in the configuration.
    pub(crate) routers: Vec<Arc<RouterState>>,
    /// State of each service, at its position in the configuration.
    pub(crate) balancers: Vec<Arc<Balancer>>,
    /// By the name of the swarm's service, which can have several balancers.
    pub(crate) gauges: BTreeMap<String, Arc<Gauge>>,
    pub(crate) tls: Arc<Tls>,
    pub(crate) log: Option<Log>,
    pub(crate) hostname: Option<HeaderValue>,
    /// True once another process takes the new connections. No table follows this one.
    pub(crate) is_retiring: std::sync::atomic::AtomicBool,
}

#[derive(Default)]
pub(crate) struct RouterState {
    /// Totals of requests by status and method.
    pub(crate) counts: Mutex<BTreeMap<(u16, &'static str), Counts>>,
    /// State of each middleware, by its position in the router's list.
    pub(crate) middlewares: Mutex<HashMap<usize, MiddlewareState>>,
}

#[derive(Default)]
pub(crate) struct MiddlewareState {
    pub(crate) hasher: RandomState,
    pub(crate) buckets: Buckets,
    pub(crate) circuit: Circuit,
    /// Requests in flight, by source. Each holds a clone of the `Arc`, so its reference count is their number plus one.
    pub(crate) in_flight: HashMap<u64, Arc<()>>,
}

impl Table {
    /// Returns the table for a new plan. Routers and services keep their state as long as they keep their names.
    pub(crate) fn next(&self, plan: Plan, sockets: &Arc<dyn Sockets>) -> Self {
        let (old, new) = (&*self.plan.config, &*plan.config);
        let old_keys = old.routers.iter().map(|router| (&router.name, &router.entry_point));
        let mut states: HashMap<_, _> = old_keys.zip(&self.routers).collect();
        let kept_states = new.routers.iter().map(|router| states.remove(&(&router.name, &router.entry_point)));
        let routers = kept_states.map(|kept| kept.cloned().unwrap_or_default()).collect();

        let gauges = self.gauges_for(&plan);
        // A call between services is counted by the calling proxy.
        let gauge_of = |server: &Server| match &server.location {
            Location::Pool(name) if server.scheme != Scheme::FromPeer => gauges.get(name).cloned(),
            Location::Pool(_) | Location::Host(_) => None,
        };
        let mut unused: HashMap<_, Vec<_>> = HashMap::new();
        for (service, balancer) in old.services.iter().zip(&self.balancers).rev() {
            unused.entry(&service.name).or_default().push(balancer);
        }
        let balancers = new.services.iter().map(|service| {
            let balancer = unused.get_mut(&service.name).and_then(Vec::pop).cloned().unwrap_or_default();
            let servers = if let ServiceKind::Balancer(own) = &service.kind { &own.servers[..] } else { &[] };
            balancer.gauge.store(servers.iter().find_map(gauge_of));
            balancer.update(servers, &plan.endpoints, sockets);
            balancer
        });
        let balancers = balancers.collect();
        self.gauges.values().for_each(|gauge| gauge.backends_changed());
        unused.values().flatten().for_each(|balancer| balancer.update(&[], &plan.endpoints, sockets));

        let keeps_tls = plan.secrets == self.plan.secrets && new.settings.tls_options == old.settings.tls_options;
        let tls =
            if keeps_tls { self.tls.clone() } else { Arc::new(Tls::new(&plan.secrets, &new.settings.tls_options)) };
        let kept_log = self.log.clone().filter(|_| new.settings.access_log == old.settings.access_log);
        let log = kept_log.or_else(|| {
            let started = access_log::start(new.settings.access_log.clone()?);
            started.inspect_err(|error| tracing::warn!(%error, "cannot start the access log")).ok()
        });
        Self {
            hostname: plan.hostname.parse().ok(),
            plan,
            routers,
            balancers,
            gauges,
            tls,
            log,
            is_retiring: false.into(),
        }
    }

    fn gauges_for(&self, plan: &Plan) -> BTreeMap<String, Arc<Gauge>> {
        let gauges = plan.endpoints.meters.iter().map(|(name, meter)| {
            let earlier = self.gauges.get(name).map(Arc::as_ref);
            let gauge = Gauge::new(name, meter, plan.endpoints.canaries.clone(), plan.wake_socket.clone(), earlier);
            (name.clone(), Arc::new(gauge))
        });
        gauges.collect()
    }
}

/// Looks something up in the newest table for up to two seconds, since the plan that has it may still be on its way.
pub(crate) async fn soon(live: &LiveTable, find: impl Fn(&Table) -> Option<String>) -> Option<String> {
    for _ in 0..100 {
        if let found @ Some(_) = find(&live.load()) {
            return found;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    None
}

/// Returns the answer to an ACME challenge. Waits for it, because the ACME server may ask before it has arrived here.
pub(crate) async fn challenge(live: &LiveTable, subject: &str) -> Option<String> {
    soon(live, |table| table.tls.challenges.get(subject).cloned()).await
}

//! The proxy's public interface. It applies *plans*, each of which is the proxy's whole configuration. It starts no
//! thread and opens no port until a plan needs it.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustix::process::{Resource, getrlimit};
use skep_model::routing::load::RequestLoad;
use skep_os::locked;
use skep_routes::settings::{Listen, Side};
use tokio::sync::Semaphore;

use crate::listener::{Listener, Shared};
use crate::metrics::RouterCounts;
use crate::table::{LiveTable, Plan};
use crate::upstream::Sockets;
use crate::workers::Workers;

/// Interval of the sweep that closes connections to backends which were unused since the last sweep.
const IDLE_PERIOD: Duration = Duration::from_secs(30);
/// Time for which a retiring proxy leaves idle connections open. Closing one loses a request that is on its way, so a
/// busy client is told in a response instead.
const IDLE_GRACE: Duration = Duration::from_secs(2);
const RETIREMENT_POLL: Duration = Duration::from_millis(50);
const MAX_CONNECTIONS: u64 = 65_536;

pub struct Proxy {
    shared: Arc<Shared>,
    running: Mutex<Running>,
    /// Number of permits in [`Shared::slots`] when no connection is open.
    slots: usize,
}

#[derive(Default)]
struct Running {
    workers: Option<Workers>,
    /// Listeners by entry point and address.
    listeners: BTreeMap<(String, SocketAddr), Arc<Listener>>,
}

impl Proxy {
    pub fn new(sockets: Arc<dyn Sockets>) -> Self {
        // With a backend connection for each client, half of the descriptors remain for the rest of the process.
        let slots = (getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 4).min(MAX_CONNECTIONS);
        let shared = Shared { live: LiveTable::default(), sockets, slots: Arc::new(Semaphore::new(slots as usize)) };
        Self { shared: Arc::new(shared), running: Mutex::default(), slots: slots as usize }
    }

    /// Puts a plan in force: when this returns, every new request follows it. Blocks.
    pub fn apply(&self, plan: Plan) -> io::Result<()> {
        let wanted = addresses(&plan);
        let live = &self.shared.live;
        let running = &mut *locked(&self.running);
        running.listeners.extract_if(.., |key, _| !wanted.contains_key(key)).for_each(|(_, listener)| listener.close());
        let workers = match &mut running.workers {
            Some(workers) => workers,
            None if wanted.is_empty() => return Ok(()),
            absent => {
                let workers = absent.insert(Workers::start()?);
                workers.handles[0].spawn(close_idle_connections(live.clone()));
                workers
            }
        };
        let _runtime = workers.handles[0].enter();
        live.store(Arc::new(live.load().next(plan, &self.shared.sockets)));
        for ((name, address), side) in wanted {
            let listener = running.listeners.entry((name.clone(), address));
            listener.or_insert_with(|| Listener::start(name, address, side, self.shared.clone(), &workers.handles));
        }
        Ok(())
    }

    /// Returns the addresses that the plan asks for. One on which the proxy cannot listen comes with the error.
    pub fn listeners(&self) -> Vec<(SocketAddr, Option<io::ErrorKind>)> {
        locked(&self.running).listeners.iter().map(|((_, address), listener)| (*address, listener.failure())).collect()
    }

    /// Returns the totals of requests since each router was created.
    pub fn counts(&self) -> Vec<RouterCounts> {
        let table = self.shared.live.load();
        let mut all = Vec::new();
        for (router, state) in table.plan.config.routers.iter().zip(&table.routers) {
            let service = router.service.map_or("", |service| &table.plan.config.services[service].name);
            for (&(status, method), &counts) in &*locked(&state.counts) {
                all.push(RouterCounts {
                    entry_point: router.entry_point.clone(),
                    router: router.name.clone(),
                    service: service.to_owned(),
                    status,
                    method: method.to_owned(),
                    counts,
                });
            }
        }
        all
    }

    /// Returns the load of each measured service since the last call, by name.
    pub fn take_loads(&self) -> BTreeMap<String, RequestLoad> {
        self.shared.live.load().gauges.iter().map(|(name, gauge)| (name.clone(), gauge.read())).collect()
    }

    /// Frees all ports at once. Current requests go on.
    pub fn close(&self) {
        std::mem::take(&mut locked(&self.running).listeners).values().for_each(|listener| listener.close());
    }

    /// Leaves the listening sockets to the process that shares them, and lets all connections end. Blocks until they
    /// have, `limit` is over, or `is_ended` returns true.
    pub fn retire(&self, limit: Duration, is_ended: &dyn Fn() -> bool) {
        let listeners = std::mem::take(&mut locked(&self.running).listeners);
        listeners.values().for_each(|listener| listener.leave());
        self.shared.live.load().is_retiring.store(true, Relaxed);
        let begun = Instant::now();
        loop {
            // The pause comes first: a connection that was just accepted may not have its permit yet.
            std::thread::sleep(RETIREMENT_POLL);
            let open = self.slots - self.shared.slots.available_permits();
            if open == 0 {
                return;
            }
            if begun.elapsed() >= limit || is_ended() {
                tracing::info!(connections = open, "the proxy closes connections that did not end in time");
                return;
            }
            if begun.elapsed() >= IDLE_GRACE {
                listeners.values().for_each(|listener| listener.close_connections());
            }
        }
    }
}

fn addresses(plan: &Plan) -> BTreeMap<(String, SocketAddr), Side> {
    let mut wanted = BTreeMap::new();
    for (name, entry) in &plan.config.entry_points {
        let Listen { address, side, .. } = entry.listen;
        let is_dashboard = name == skep_routes::dashboard::ENTRY_POINT;
        let is_port_for_routers = plan.ports.contains(&address.port());
        let addresses = match side {
            // The dashboard's entry point listens only where no other does.
            Side::Public if is_dashboard && is_port_for_routers => continue,
            Side::Public if !is_dashboard && !is_port_for_routers => continue,
            Side::Public | Side::Tasks => vec![address],
            // The Services' addresses come to the host together with the proxy's own.
            Side::Pods => Vec::from_iter(plan.endpoints.pods.own.map(|_| address)),
            Side::PodPeers => Vec::from_iter(plan.endpoints.pods.own.map(|own| (own, address.port()).into())),
            Side::Peers => plan.endpoints.own.iter().map(|own| (*own, address.port()).into()).collect(),
        };
        wanted.extend(addresses.into_iter().map(|address| ((name.clone(), address), side)));
    }
    wanted
}

async fn close_idle_connections(live: LiveTable) {
    loop {
        tokio::time::sleep(IDLE_PERIOD).await;
        live.load().balancers.iter().for_each(|balancer| balancer.close_idle_connections());
    }
}

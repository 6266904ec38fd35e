//! The proxy's public interface. It applies plans, and starts no thread and opens no port until a plan needs one.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use skep_os::locked;
use skep_routes::settings::{Listen, Side};
use tokio::sync::Semaphore;

use crate::boxed;
use crate::listener::{Listener, Shared};
use crate::metrics::RouterCounts;
use crate::table::{LiveTable, Plan};
use crate::upstream::Sockets;
use crate::workers::Workers;

/// Interval of the sweep that closes connections to backends which were unused since the last sweep.
const IDLE_PERIOD: Duration = Duration::from_secs(30);
/// Time in which current requests may finish when the daemon stops.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_CONNECTIONS: u64 = 65_536;

pub struct Proxy {
    shared: Arc<Shared>,
    running: Mutex<Running>,
}

#[derive(Default)]
struct Running {
    workers: Option<Workers>,
    /// Listeners by entry point and address.
    listeners: BTreeMap<(String, SocketAddr), Arc<Listener>>,
}

impl Proxy {
    pub fn new(sockets: Arc<dyn Sockets>) -> Self {
        // With a backend connection for each client, half of the descriptors remain for the rest of the daemon.
        let slots = (getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 4).min(MAX_CONNECTIONS);
        let shared = Shared {
            live: LiveTable::default(),
            sockets,
            slots: Arc::new(Semaphore::new(slots as usize)),
            connections: Default::default(),
        };
        Self { shared: Arc::new(shared), running: Mutex::default() }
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
                    method,
                    counts,
                });
            }
        }
        all
    }

    /// Stops listening, lets current requests finish, and ends the threads.
    #[boxed]
    pub async fn close(&self) {
        let running = std::mem::take(&mut *locked(&self.running));
        running.listeners.values().for_each(|listener| listener.close());
        self.shared.connections.close();
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.shared.connections.wait()).await;
        self.shared.live.store(Arc::default());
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

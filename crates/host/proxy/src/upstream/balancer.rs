//! The load balancer of one service, with the service's backends. The balancer and its open connections are kept when
//! the proxy's configuration changes.

use std::net::Ipv4Addr;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use arc_swap::{ArcSwap, ArcSwapOption};
use skep_model::routing::proxy::{Endpoints, MemberPort, PoolMember};
use skep_os::locked;
use skep_routes::service::{Location, Scheme, Server};

use super::backend::{Backend, Gate, Sockets};
use super::gauge::Gauge;
use super::health;

/// Time after a service's last task stopped in which requests wait for its replacement.
pub(crate) const HOLD: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct Balancer {
    backends: ArcSwap<Vec<Arc<Backend>>>,
    /// Backends whose tasks get no new visitors, and still run.
    leaving: Mutex<Vec<Arc<Backend>>>,
    turn: AtomicU64,
    gap: Mutex<Gap>,
    /// Present if the service's requests are counted.
    pub(crate) gauge: ArcSwapOption<Gauge>,
}

/// The time in which a service has no backend, as during a stop-first update.
#[derive(Default)]
struct Gap {
    /// Time at which the last backend left; `None` while there is one.
    since: Option<Instant>,
    /// True if the service has any task, even one that is starting or stopping.
    has_tasks: bool,
    /// A user has stopped the service, and no task has served since.
    is_maintenance: bool,
}

/// Step from one turn to the next: a prime near 2^32 divided by the golden ratio, which spreads turns evenly.
const STRIDE: u128 = 2_654_435_761;

/// Chooses the item for a turn by weighted round robin. Items alternate, even if their weights are large.
pub(crate) fn weighted<T>(turn: u64, items: impl Iterator<Item = (T, u32)> + Clone) -> Option<T> {
    let total: u128 = items.clone().map(|(_, weight)| u128::from(weight)).sum();
    let mut rest = (u128::from(turn) * STRIDE).checked_rem(total)?;
    for (item, weight) in items {
        match rest.checked_sub(weight.into()) {
            Some(less) => rest = less,
            None => return Some(item),
        }
    }
    None
}

fn is_leaving(backend: &Backend, endpoints: &Endpoints) -> bool {
    let (Location::Pool(pool), Some(task)) = (&backend.server.location, backend.task) else { return false };
    endpoints.pools.get(pool).is_some_and(|members| members.contains(&PoolMember { serving: false, ..task }))
}

impl Balancer {
    /// Replaces the backends, and keeps the connections of those that stay. Must be called in the runtime of the first
    /// worker, where the health checks run.
    pub(crate) fn update(&self, servers: &[Server], endpoints: &Endpoints, sockets: &Arc<dyn Sockets>) {
        let old = self.backends.load_full();
        let mut new = Vec::new();
        let (mut has_tasks, mut is_stopped) = (false, false);
        for server in servers {
            let mut add = |server: &Server, task: Option<PoolMember>| {
                let gate = task.and_then(|task| Gate::of(server, task.address, &endpoints.pods));
                let known = old.iter().find(|old| old.task == task && old.server == *server && old.gate == gate);
                new.push(known.cloned().unwrap_or_else(|| {
                    let backend = Arc::new(Backend::new(server.clone(), task, gate, sockets.clone()));
                    if let Some(check) = &server.health_check {
                        tokio::spawn(health::watch(backend.clone(), check.clone()));
                    }
                    backend
                }));
            };
            let Location::Pool(pool) = &server.location else {
                add(server, None);
                continue;
            };
            is_stopped |= endpoints.stopped.contains(pool);
            for task in endpoints.pools.get(pool).into_iter().flatten() {
                has_tasks = true;
                // The calling proxy may hear later than this one that a task stops.
                let is_backend = if server.scheme == Scheme::FromPeer { task.is_local } else { task.serving };
                match task.port {
                    _ if !is_backend => {}
                    None => add(server, Some(*task)),
                    Some(MemberPort::OnOverlay(port)) => add(&Server { port, ..server.clone() }, Some(*task)),
                    Some(MemberPort::Outside(port)) => {
                        let location = Location::Host(task.address.to_string());
                        add(&Server { location, port, ..server.clone() }, None);
                    }
                }
            }
        }
        let mut gap = locked(&self.gap);
        let last_left_at = if old.is_empty() { gap.since } else { Some(Instant::now()) };
        let is_maintenance = new.is_empty() && (is_stopped || gap.is_maintenance);
        *gap = Gap { since: last_left_at.filter(|_| new.is_empty()), has_tasks, is_maintenance };
        let mut leaving = locked(&self.leaving);
        for gone in old.iter().filter(|backend| !new.iter().any(|kept| Arc::ptr_eq(backend, kept))) {
            gone.pool.close();
            leaving.push(gone.clone());
        }
        leaving.retain(|backend| is_leaving(backend, endpoints));
        if !old.iter().map(Arc::as_ptr).eq(new.iter().map(Arc::as_ptr)) {
            self.backends.store(Arc::new(new));
        }
    }

    pub(crate) fn next_turn(&self) -> u64 {
        self.turn.fetch_add(1, Relaxed)
    }

    pub(crate) fn find(&self, is_wanted: impl Fn(&Backend) -> bool) -> Option<Arc<Backend>> {
        self.backends.load().iter().find(|backend| is_wanted(backend)).cloned()
    }

    pub(crate) fn task(&self, address: Ipv4Addr) -> Option<Arc<Backend>> {
        self.find(|backend| backend.task.is_some_and(|task| task.address == address))
    }

    /// Chooses a backend that passes its health check. It takes `avoided`, or one that is marked down, only if there is
    /// no other: it may have recovered.
    pub(crate) fn next(&self, avoided: Option<u64>) -> Option<Arc<Backend>> {
        let backends = self.backends.load();
        let turn = self.next_turn();
        let healthy = backends.iter().filter(|backend| backend.is_healthy.load(Relaxed));
        let healthy = healthy.map(|backend| (backend, backend.server.weight));
        let up = healthy.clone().filter(|(backend, _)| backend.is_up());
        let best = weighted(turn, up.clone().filter(|(backend, _)| Some(backend.id) != avoided));
        best.or_else(|| weighted(turn, up)).or_else(|| weighted(turn, healthy)).cloned()
    }

    /// Returns the id of the backend for a key. All hosts choose alike, and a backend that leaves moves no other key.
    pub(crate) fn id_for(&self, key: &str) -> Option<u64> {
        let key = super::backend::sticky_id(key);
        let backends = self.backends.load();
        let ids = backends.iter().filter(|backend| backend.is_up()).map(|backend| backend.id);
        ids.max_by_key(|id| super::backend::sticky_id(&(id ^ key).to_string()))
    }

    /// Chooses among some of the backends that are up.
    pub(crate) fn next_among(&self, is_wanted: impl Fn(&Backend) -> bool) -> Option<Arc<Backend>> {
        let backends = self.backends.load();
        let up = backends.iter().filter(|backend| backend.is_up() && is_wanted(backend));
        weighted(self.next_turn(), up.map(|backend| (backend, backend.server.weight))).cloned()
    }

    /// Chooses a task of the same service with another release. It may be one that is about to stop.
    pub(crate) fn of_other_release(&self, backend: &Backend) -> Option<Arc<Backend>> {
        let release = backend.task?.release;
        let is_other = |other: &Backend| {
            other.server.location == backend.server.location && other.task.is_some_and(|task| task.release != release)
        };
        // This takes no turn, which would make the requests after a missing file skip a backend.
        let serving = self.find(|other| other.is_up() && is_other(other));
        serving.or_else(|| locked(&self.leaving).iter().rfind(|other| other.is_up() && is_other(other)).cloned())
    }

    /// Whether the service has no task, and a request would start one.
    pub(crate) fn is_asleep(&self) -> bool {
        self.backends.load().is_empty() && self.gauge.load().as_ref().is_some_and(|gauge| gauge.meter.may_sleep)
    }

    pub(crate) fn is_in_maintenance(&self) -> bool {
        locked(&self.gap).is_maintenance
    }

    pub(crate) fn has_backend_up(&self) -> bool {
        self.backends.load().iter().any(|backend| backend.is_up() && backend.server.weight > 0)
    }

    /// Whether a backend is expected soon: a new task is still starting, or the last one has just left to be replaced.
    pub(crate) fn is_worth_waiting_for(&self) -> bool {
        let gap = locked(&self.gap);
        (gap.has_tasks && gap.since.is_some_and(|since| since.elapsed() < HOLD))
            || self.find(Backend::is_starting).is_some()
    }

    pub(crate) fn close_idle_connections(&self) {
        self.backends.load().iter().for_each(|backend| backend.pool.sweep());
    }
}

#[cfg(test)]
mod tests {
    use super::weighted;

    #[test]
    fn weights_are_met_exactly_and_mixed() {
        let chosen: String =
            (0..100).filter_map(|turn| weighted(turn, [('a', 90), ('z', 0), ('b', 10)].into_iter())).collect();
        assert_eq!((chosen.matches('a').count(), chosen.matches('b').count()), (90, 10));
        assert!(!chosen.contains("bb"), "{chosen}");
        assert_eq!(weighted(u64::MAX, [('z', 0)].into_iter()), None);
    }
}

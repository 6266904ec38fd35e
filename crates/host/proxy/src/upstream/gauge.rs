//! Counts the requests to a service that is autoscaled or has a canary (a new version on trial). If the service is
//! scaled to zero, this module also holds the requests until a task is ready.

use std::collections::{BTreeSet, HashSet};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use skep_model::routing::load::{Meter, RequestLoad};
use skep_os::locked;
use skep_routes::rule::{Rule, Subject};
use tokio::sync::{Notify, Semaphore};

/// Limit of the requests that a host holds for one sleeping service.
const MAX_HELD: usize = 1000;
/// Least time between two calls to wake a service. Held requests repeat the call, because a leader may have missed it.
const WAKE_PAUSE: Duration = Duration::from_millis(200);
/// A client's errors within this time count as one, because its retries are no independent evidence.
const ERROR_PERIOD: Duration = Duration::from_secs(1);
/// Limit of the errors that are counted in one such period.
const MAX_ERRORS: usize = 1000;

/// The meter of one plan. Its counts outlive the plan.
pub(crate) struct Gauge {
    service: String,
    pub(crate) meter: Meter,
    ignore: Option<Rule>,
    canaries: BTreeSet<Ipv4Addr>,
    wake_socket: PathBuf,
    shared: Arc<Shared>,
}

struct Shared {
    counts: Mutex<Counts>,
    places: Semaphore,
    backends_changed: Notify,
}

struct Counts {
    in_flight: u32,
    /// The sum of the requests' time in flight, from `read_at` to `changed_at`.
    busy: Duration,
    read_at: Instant,
    changed_at: Instant,
    load: RequestLoad,
    failed_clients: HashSet<IpAddr>,
    failed_since: Instant,
    woken_at: Option<Instant>,
}

/// A request counts as in flight until this is dropped.
pub(crate) struct Flight(Arc<Shared>);

impl Drop for Flight {
    fn drop(&mut self) {
        locked(&self.0.counts).advance().in_flight -= 1;
    }
}

impl Counts {
    fn advance(&mut self) -> &mut Self {
        let now = Instant::now();
        self.busy += (now - self.changed_at) * self.in_flight;
        self.changed_at = now;
        self.load.was_used |= self.in_flight > 0;
        self
    }
}

impl Default for Shared {
    fn default() -> Self {
        let now = Instant::now();
        let counts = Counts {
            in_flight: 0,
            busy: Duration::ZERO,
            read_at: now,
            changed_at: now,
            load: RequestLoad::default(),
            failed_clients: HashSet::new(),
            failed_since: now,
            woken_at: None,
        };
        Self { counts: Mutex::new(counts), places: Semaphore::new(MAX_HELD), backends_changed: Notify::new() }
    }
}

impl Gauge {
    pub(crate) fn new(
        service: &str,
        meter: &Meter,
        canaries: BTreeSet<Ipv4Addr>,
        wake_socket: PathBuf,
        earlier: Option<&Self>,
    ) -> Self {
        Self {
            service: service.to_owned(),
            meter: meter.clone(),
            // The rule was checked when it was set.
            ignore: meter.ignore.as_ref().and_then(|text| Rule::for_requests(text).ok()),
            canaries,
            wake_socket,
            shared: earlier.map(|gauge| gauge.shared.clone()).unwrap_or_default(),
        }
    }

    pub(crate) fn ignores(&self, subject: &Subject<'_>) -> bool {
        self.ignore.as_ref().is_some_and(|rule| rule.matches(subject))
    }

    pub(crate) fn begin(&self) -> Flight {
        locked(&self.shared.counts).advance().in_flight += 1;
        Flight(self.shared.clone())
    }

    pub(crate) fn is_canary(&self, address: Ipv4Addr) -> bool {
        self.canaries.contains(&address)
    }

    /// Counts the first attempt of a request, if the service has a canary.
    pub(crate) fn compare(&self, is_canary: bool, has_failed: bool, client: IpAddr) {
        let Some(share) = &self.meter.canary else { return };
        let counts = &mut *locked(&self.shared.counts);
        if has_failed && counts.failed_since.elapsed() >= ERROR_PERIOD {
            counts.failed_since = Instant::now();
            counts.failed_clients.clear();
        }
        let is_error = has_failed && counts.failed_clients.len() < MAX_ERRORS && counts.failed_clients.insert(client);
        counts.load.canary.take_if(|(version, _)| *version != share.spec_version);
        let (_, comparison) = counts.load.canary.get_or_insert((share.spec_version, Default::default()));
        let attempts = if is_canary { &mut comparison.new } else { &mut comparison.old };
        attempts.requests += 1;
        attempts.errors += u64::from(is_error);
    }

    /// Returns the load since the last reading.
    pub(crate) fn read(&self) -> RequestLoad {
        let mut counts = locked(&self.shared.counts);
        let counts = counts.advance();
        let period = counts.changed_at - std::mem::replace(&mut counts.read_at, counts.changed_at);
        let in_flight = std::mem::take(&mut counts.busy).div_duration_f64(period.max(Duration::from_nanos(1)));
        RequestLoad { in_flight, ..std::mem::take(&mut counts.load) }
    }

    /// Asks for a task, and waits for it. Returns false at the deadline, or if too many requests wait.
    pub(crate) async fn hold(&self, deadline: Instant, has_backend: impl Fn() -> bool) -> bool {
        let Ok(_place) = self.shared.places.try_acquire() else { return false };
        while Instant::now() < deadline {
            let changed = self.shared.backends_changed.notified();
            if has_backend() {
                return true;
            }
            self.call_to_wake();
            let _ = tokio::time::timeout(WAKE_PAUSE, changed).await;
        }
        false
    }

    pub(crate) fn backends_changed(&self) {
        self.shared.backends_changed.notify_waiters();
    }

    fn call_to_wake(&self) {
        let mut counts = locked(&self.shared.counts);
        counts.load.was_used = true;
        if counts.woken_at.is_some_and(|at| at.elapsed() < WAKE_PAUSE) {
            return;
        }
        counts.woken_at = Some(Instant::now());
        drop(counts);
        let sent = UnixDatagram::unbound().and_then(|socket| {
            socket.set_nonblocking(true)?;
            socket.send_to(self.service.as_bytes(), &self.wake_socket)
        });
        if let Err(error) = sent {
            tracing::debug!(self.service, %error, "cannot ask the daemon to wake a service");
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_model::routing::load::{Attempts, CanaryShare};

    use super::*;

    fn gauge(earlier: Option<&Gauge>) -> Gauge {
        let canary = Some(CanaryShare { spec_version: 7, percent: 10, tasks: BTreeSet::new() });
        Gauge::new("web", &Meter { canary, ..Meter::default() }, BTreeSet::new(), PathBuf::new(), earlier)
    }

    #[test]
    fn a_long_request_counts_in_every_reading_and_through_a_new_plan() {
        let first = gauge(None);
        let flight = first.begin();
        first.read();
        let second = gauge(Some(&first));
        assert_eq!(second.read(), RequestLoad { in_flight: 1.0, was_used: true, canary: None });
        drop(flight);
        assert!(second.read().was_used);
        assert_eq!(second.read(), RequestLoad::default());
    }

    #[test]
    fn one_client_that_retries_counts_as_one_error() {
        let gauge = gauge(None);
        [1, 1, 1, 2].into_iter().for_each(|client| gauge.compare(true, true, [10, 0, 0, client].into()));
        assert_eq!(gauge.read().canary.unwrap().1.new, Attempts { requests: 4, errors: 2 });
    }

    #[tokio::test]
    async fn a_request_is_refused_at_its_deadline_and_when_too_many_are_held() {
        let gauge = gauge(None);
        assert!(!gauge.hold(Instant::now() + Duration::from_millis(10), || false).await);
        let _others = gauge.shared.places.try_acquire_many(MAX_HELD as u32).unwrap();
        assert!(!gauge.hold(Instant::now() + Duration::from_hours(1), || false).await);
    }
}

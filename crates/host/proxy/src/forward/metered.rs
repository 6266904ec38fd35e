//! The proxy's extra steps for a request or a TCP connection to a service that is autoscaled or has a canary (a new
//! version on trial).
//!
//! The proxy wakes the service if it is scaled to zero, chooses between the canary and the old tasks, and counts the
//! result.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use http::header::HOST;
use skep_routes::rule::Subject;
use skep_routes::{header, path};

use crate::body::Request;
use crate::upstream::backend::Backend;
use crate::upstream::balancer::{Balancer, HOLD};
use crate::upstream::gauge::{Flight, Gauge};

pub(crate) struct Metered<'a> {
    balancer: &'a Balancer,
    gauge: Arc<Gauge>,
    client: IpAddr,
    is_ignored: bool,
    held_until: Instant,
    /// True once an attempt has been counted for the canary's trial. A retry must not hide its error.
    is_compared: bool,
    /// It begins with the first backend, so that requests which wait for one task do not ask for more.
    pub(crate) flight: Option<Flight>,
}

impl<'a> Metered<'a> {
    /// Returns `None` if the service is not measured.
    pub(crate) fn of(balancer: &'a Balancer, client: IpAddr) -> Option<Self> {
        let gauge = balancer.gauge.load_full()?;
        Some(Self {
            balancer,
            gauge,
            client,
            is_ignored: false,
            held_until: Instant::now() + HOLD,
            is_compared: false,
            flight: None,
        })
    }

    pub(super) fn look_at(&mut self, request: &mut Request) {
        if self.gauge.meter.ignore.is_some() {
            let (head, body) = std::mem::take(request).into_parts();
            let host = path::split_host(header::text(&head.headers, HOST)).0.to_ascii_lowercase();
            let path = path::decode(head.uri.path()).to_string();
            self.is_ignored =
                self.gauge.ignores(&Subject { path: &path, request: Some(&head), ..Subject::new(&host, self.client) });
            *request = Request::from_parts(head, body);
        }
    }

    /// Wakes the service if it is asleep. Returns false if it stays so.
    pub(crate) async fn wake(&self) -> bool {
        let is_awake = || !self.balancer.is_asleep();
        is_awake() || (!self.is_ignored && Box::pin(self.gauge.hold(self.held_until, is_awake)).await)
    }

    fn is_canary(&self, backend: &Backend) -> bool {
        backend.task.is_some_and(|task| self.gauge.is_canary(task.address))
    }

    /// Chooses a backend by the canary's share. `None` leaves the choice to the balancer.
    pub(crate) fn by_share(&mut self, avoided: Option<u64>) -> Option<Arc<Backend>> {
        let percent = self.gauge.meter.canary.as_ref()?.percent;
        // A random choice cannot fall into step with a client whose every tenth request fails.
        let wants_canary = !self.is_compared && rand::random_range(0..100) < percent;
        let is_wanted = |backend: &Backend| self.is_canary(backend) == wants_canary && Some(backend.id) != avoided;
        let chosen = self.balancer.next_among(is_wanted);
        // Tasks that take no connections get no requests. They would pass for flawless.
        if chosen.is_none() && self.balancer.find(|backend| is_wanted(backend) && !backend.is_starting()).is_some() {
            self.compare(wants_canary, true);
        }
        chosen
    }

    pub(crate) fn begin(&mut self) {
        if !self.is_ignored && self.flight.is_none() {
            self.flight = Some(self.gauge.begin());
        }
    }

    /// Records the result of an attempt. A new task gets time to begin listening.
    pub(crate) fn attempted(&mut self, backend: &Backend, has_failed: bool) {
        if self.gauge.meter.canary.is_some() && !backend.is_starting() {
            self.compare(self.is_canary(backend), has_failed);
        }
    }

    /// Requests count only while a canary serves, so that both versions are seen in the same time.
    fn compare(&mut self, is_canary: bool, has_failed: bool) {
        if !std::mem::replace(&mut self.is_compared, true)
            && self.balancer.find(|backend| self.is_canary(backend)).is_some()
        {
            self.gauge.compare(is_canary, has_failed, self.client);
        }
    }
}

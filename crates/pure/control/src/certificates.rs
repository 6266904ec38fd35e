//! Decides which TLS certificates the leader orders for the proxy, when it orders them, and which it removes.
//!
//! Certificates, failures and keys are in the store, so the next leader continues where this leader stopped.
//!
//! The caller calls [`Keeper::decide`] after every change of the state, and at the time `wake_at`. The caller then
//! orders the certificates, stores each [`outcome`], and reports the end of the orders to [`Keeper::finished`]. The
//! caller also asks the certificate authorities when to renew, and passes their answers to [`Keeper::answered`].

mod held;
pub mod issuers;
mod limits;
mod renewal;
pub mod requests;
mod status;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::resource::{Owner, Resource};
use skep_model::routing::certificate::{Certificate, Challenge, FailedOrder, Issuance, Issued, LOCAL_ISSUER, Signer};
use skep_routes::certificates::{Issuer, Validity, due_at, retry_delay};
use skep_routes::settings::{Challenge as ChallengeType, Resolver};
use skep_store::{Change, Event, Object, View};

pub use self::held::{Describe, Held, held, in_use};
use self::limits::Usage;
use self::renewal::Renewals;
pub use self::renewal::{Inquiry, Suggestion, current_chain};
pub use self::status::{missing, rows};
use crate::routing::{Routing, identity_name};

/// Pause before an ACME order, in which the hosts start to listen, or the rest of a stack brings its own proxy.
const ORDER_PAUSE: Duration = Duration::from_secs(1);
/// Time after which the leader checks again whether another program still has the port of a challenge.
const PORT_PAUSE: Duration = Duration::from_secs(5);
/// Number of ACME orders that are under way at a time.
const ACME_LANES: u8 = 8;
/// Longest `Retry-After` that is obeyed. Let's Encrypt's longest limit is a week.
const MAX_RETRY_AFTER: Duration = Duration::from_hours(7 * 24);
/// Longest time for which one answer 503 stops all orders at its server.
const MAX_OUTAGE: Duration = Duration::from_hours(1);
/// Longest error text that is stored, in characters.
const MAX_ERROR_LENGTH: usize = 1000;

/// Facts from outside the replicated state.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    pub now: Timestamp,
    pub describe: Describe<'a>,
    /// Whether another program has this port on the leader's host.
    pub lacks_port: &'a dyn Fn(u16) -> bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Order {
    pub name: String,
    pub issuer: Issuer,
    /// Set if an object of the Kubernetes API asks. The other fields then only choose the lane and the limits.
    pub job: Option<Box<requests::Job>>,
}

/// The reason why an order failed.
#[derive(Clone, Debug, Default)]
pub struct Refusal {
    pub error: String,
    /// The pause that the authority has asked for.
    pub retry_after: Option<Duration>,
}

impl From<String> for Refusal {
    fn from(error: String) -> Self {
        Self { error, retry_after: None }
    }
}

/// Orders are carried out in independent sequences, so that a slow one delays no other name. The swarm's own
/// authorities share a lane, and each ACME order has its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    Own,
    /// The swarm signs Certificates of the Kubernetes API here, so that no identity waits for their keys.
    Requests,
    Acme(u8),
}

#[derive(Debug, Default)]
pub struct Decision {
    /// Changes that remove what is no longer needed. Each stands alone.
    pub cleanup: Vec<Change>,
    /// The swarm's local authority must be made: with it, managers make the certificates for their own addresses.
    pub needs_local_authority: bool,
    /// For each lane that is free, the orders to carry out one after the other.
    pub orders: Vec<(Lane, Vec<Order>)>,
    /// Requests for renewal information, to make one after the other.
    pub inquiries: Vec<Inquiry>,
    pub wake_at: Option<Timestamp>,
}

impl Decision {
    fn wake(&mut self, at: Option<Timestamp>) {
        self.wake_at = self.wake_at.into_iter().chain(at).min();
    }
}

/// State that decides whether the due orders of one kind of authority may start.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Gate {
    #[default]
    Idle,
    /// An order is due, and starts at this time if it still is.
    Starting(Timestamp),
    /// The last outcome could not be stored, so the state does not hold back the next order. This time does.
    Blocked(Timestamp),
}

impl Gate {
    /// Returns whether orders may start now. Otherwise sets the time to wake.
    fn opens(
        &mut self,
        first_start: Option<Timestamp>,
        pause: Duration,
        now: Timestamp,
        decision: &mut Decision,
    ) -> bool {
        // A time further ahead than the pause comes from a clock that was set back since.
        let is_waiting = |until: Timestamp, pause: Duration| now < until && until <= now.plus(pause);
        let wake_at = match *self {
            Self::Blocked(until) if is_waiting(until, retry_delay(1)) => Some(until),
            _ if first_start.is_none_or(|start| start > now) => {
                *self = Self::Idle;
                first_start
            }
            Self::Starting(start) if is_waiting(start, pause) => Some(start),
            Self::Idle | Self::Blocked(_) if !pause.is_zero() => {
                *self = Self::Starting(now.plus(pause));
                Some(now.plus(pause))
            }
            Self::Idle | Self::Blocked(_) | Self::Starting(_) => {
                *self = Self::Idle;
                return true;
            }
        };
        decision.wake(wake_at);
        false
    }
}

/// Orders with their earliest starts, the first one first.
type Schedule = Vec<(Timestamp, Order)>;

/// The orders that one leader has under way.
#[derive(Debug, Default)]
pub struct Keeper {
    own: Gate,
    acme: Gate,
    requests: Gate,
    is_own_lane_busy: bool,
    is_request_lane_busy: bool,
    acme_orders: BTreeMap<Lane, Order>,
    /// For each ACME server that has answered 503, the end of its `Retry-After`.
    outages: BTreeMap<String, Timestamp>,
    renewals: Renewals,
}

impl Keeper {
    /// Whether the event can change the result of [`Self::decide`].
    pub fn cares_about(event: &Event) -> bool {
        matches!(event.object, Object::Service(..) | Object::Secret(..))
            || event.is_about::<Certificate>()
            || Routing::depends_on(event)
    }

    pub fn decide(&mut self, view: &View, facts: Facts<'_>) -> Decision {
        let routing = Routing::of(view);
        // The shared compilation would stay in memory for as long as the view does.
        let wanted = routing.certificates(view, &routing.compile(view));
        let held = held(view, facts.describe);
        self.renewals.forget_stale(view, &wanted);
        self.outages.retain(|_, end| facts.now < *end && *end <= facts.now.plus(MAX_OUTAGE));
        let may_be_due = |name: &str, issuer: &Issuer| {
            self.due_at(name, issuer, &held, facts.now) <= facts.now || self.renewals.is_unknown(view, name, issuer)
        };
        let mut decision = Decision {
            cleanup: unneeded(view, &wanted, &held, may_be_due, facts.now),
            needs_local_authority: !routing.dashboard.is_empty() && view.get::<Signer>(LOCAL_ISSUER).is_none(),
            ..Decision::default()
        };
        if self.acme_orders.is_empty() {
            decision.cleanup.extend(view.all::<Challenge>().filter_map(|stale| view.delete::<Challenge>(stale.name)));
        }
        let (inquiries, next_inquiry) = self.renewals.inquire(view, &wanted, facts.now);
        decision.inquiries = inquiries;
        decision.wake(next_inquiry);

        let mut usage = Usage::of(view, &held, facts.now);
        for order in self.acme_orders.values() {
            usage.reserve(view, &order.name, &order.issuer, facts.now);
        }
        let timed = wanted.into_iter().filter(|(name, _)| !self.is_proving(name)).map(|(name, issuer)| {
            let renewal = self.due_at(&name, &issuer, &held, facts.now);
            let retry = retry_at(view, &name, &issuer, facts.now);
            let is_port_taken =
                matches!(&issuer, Issuer::Acme(Resolver { challenge, .. }) if lacks_port(challenge, facts));
            let port_check = is_port_taken.then(|| facts.now.plus(PORT_PAUSE));
            let rate_limit = usage.wait(view, &name, &issuer, facts.now).map(|wait| wait.until);
            let outage = self.outages.get(issuer.name()).copied();
            let start = [retry, port_check, rate_limit, outage].into_iter().flatten().fold(renewal, Timestamp::max);
            (start, Order { name, issuer, job: None })
        });
        let mut schedule: Schedule = timed.collect();
        for (start, order) in requests::schedule(view, facts, &mut decision) {
            if !self.is_proving(&order.name) {
                let port_check = job_lacks_port(&order, facts).then(|| facts.now.plus(PORT_PAUSE));
                let outage = self.outages.get(order.issuer.name()).copied();
                schedule.push((port_check.into_iter().chain(outage).fold(start, Timestamp::max), order));
            }
        }
        schedule.sort_by_key(|(start, _)| *start);
        let (acme, own): (Schedule, Schedule) =
            schedule.into_iter().partition(|(_, order)| matches!(order.issuer, Issuer::Acme(_)));
        let (requested, own) = own.into_iter().partition(|(_, order)| order.job.is_some());
        self.start_own(Lane::Requests, requested, facts.now, &mut decision);
        self.start_own(Lane::Own, own, facts.now, &mut decision);
        if !view.is_rehearsal() {
            self.start_acme(view, acme, usage, facts.now, &mut decision);
        }
        decision
    }

    /// Returns when a name needs its next certificate: as its authority suggests, or else by its lifetime.
    fn due_at(&self, name: &str, issuer: &Issuer, held: &[Held<'_>], now: Timestamp) -> Timestamp {
        let usable = || held.iter().filter(|held| !held.is_misdated(now));
        let own = usable().find(|held| held.is_issued_as(name));
        let suggested = own.and_then(|own| self.renewals.renew_at(name, &own.validity));
        let others = usable().filter(|held| suggested.is_none() || !held.is_issued_as(name));
        due_at(name, issuer, others.map(|held| &held.validity)).max(suggested.unwrap_or_default())
    }

    /// Whether an order under way uses this name's challenge. A wildcard and its domain share one DNS record.
    fn is_proving(&self, name: &str) -> bool {
        self.acme_orders.values().any(|order| order.name.trim_start_matches("*.") == name.trim_start_matches("*."))
    }

    fn start_own(&mut self, lane: Lane, schedule: Schedule, now: Timestamp, decision: &mut Decision) {
        let first_start = schedule.first().map(|(start, _)| *start);
        let (is_busy, gate) = if lane == Lane::Requests {
            (&mut self.is_request_lane_busy, &mut self.requests)
        } else {
            (&mut self.is_own_lane_busy, &mut self.own)
        };
        if !*is_busy && gate.opens(first_start, Duration::ZERO, now, decision) {
            *is_busy = true;
            let due = schedule.into_iter().take_while(|(start, _)| *start <= now);
            decision.orders.push((lane, due.map(|(_, order)| order).collect()));
        }
    }

    fn start_acme(
        &mut self,
        view: &View,
        schedule: Schedule,
        mut usage: Usage,
        now: Timestamp,
        decision: &mut Decision,
    ) {
        let mut free: Vec<_> =
            (0..ACME_LANES).rev().map(Lane::Acme).filter(|lane| !self.acme_orders.contains_key(lane)).collect();
        let first_start = schedule.first().map(|(start, _)| *start);
        if free.is_empty() || !self.acme.opens(first_start, ORDER_PAUSE, now, decision) {
            return;
        }
        for (start, order) in schedule {
            if start > now {
                return decision.wake(Some(start));
            }
            if let Some(wait) = usage.wait(view, &order.name, &order.issuer, now) {
                decision.wake(Some(wait.until));
            } else if !self.is_proving(&order.name) {
                let Some(lane) = free.pop() else { return };
                usage.reserve(view, &order.name, &order.issuer, now);
                self.acme_orders.insert(lane, order.clone());
                decision.orders.push((lane, vec![order]));
            }
        }
    }

    /// Records that the server of a lane's order is unavailable, and has asked all clients for this pause.
    pub fn unavailable(&mut self, lane: Lane, pause: Duration, now: Timestamp) {
        if let Some(order) = self.acme_orders.get(&lane) {
            self.outages.insert(order.issuer.name().to_owned(), now.plus(pause.min(MAX_OUTAGE)));
        }
    }

    /// Records that a lane's orders have ended, and whether all their outcomes are in the replicated state.
    pub fn finished(&mut self, lane: Lane, are_stored: bool, now: Timestamp) {
        let (was_busy, gate) = match lane {
            Lane::Own => (std::mem::take(&mut self.is_own_lane_busy), &mut self.own),
            Lane::Requests => (std::mem::take(&mut self.is_request_lane_busy), &mut self.requests),
            Lane::Acme(_) => (self.acme_orders.remove(&lane).is_some(), &mut self.acme),
        };
        debug_assert!(was_busy, "only orders that were started can end");
        if !are_stored {
            *gate = Gate::Blocked(now.plus(retry_delay(1)));
        }
    }

    /// Records the answers to all inquiries of a decision.
    pub fn answered(&mut self, answers: Vec<(Inquiry, Suggestion)>, now: Timestamp) {
        self.renewals.learn(answers, now);
    }
}

/// Returns the change that stores the result of an order, and the failure if there is one. `result` has the key and
/// the chain in PEM, or the reason why the order failed.
pub fn outcome(
    view: &View,
    order: &Order,
    result: Result<String, Refusal>,
    facts: Facts<'_>,
) -> (Change, Option<FailedOrder>) {
    let issuer = order.issuer.name().to_owned();
    let before = view.get::<Certificate>(&order.name).map(|stored| stored.status.clone()).unwrap_or_default();
    let status = match result.and_then(|bundle| check_new(order, bundle, facts).map_err(Refusal::from)) {
        Ok(bundle) => Issuance { issued: Some(Issued { issuer: issuer.clone(), bundle }), failure: None },
        Err(refusal) => {
            let failure = failed_order(before.failure.as_ref(), refusal, facts.now);
            Issuance { issued: before.issued, failure: Some(failure) }
        }
    };
    let is_identity = order.issuer == Issuer::EastWest;
    let service = view.services().find(|service| is_identity && identity_name(&service.spec.name) == order.name);
    let owner = service.map(|service| Owner::Service(service.id.clone()));
    let failure = status.failure.clone();
    (view.put(Resource::with_status(&order.name, Certificate { issuer }, status).owned_by(owner)), failure)
}

fn failed_order(earlier: Option<&FailedOrder>, Refusal { error, retry_after }: Refusal, now: Timestamp) -> FailedOrder {
    FailedOrder {
        count: failure_that_counts(earlier, now).map_or(1, |earlier| earlier.count.saturating_add(1)),
        error: error.replace(char::is_control, " ").chars().take(MAX_ERROR_LENGTH).collect(),
        at: now,
        retry_after: retry_after.map(|pause| now.plus(pause.min(MAX_RETRY_AFTER))),
    }
}

/// Refuses a certificate that is due at once, because its name would be ordered again without end.
fn check_new(order: &Order, bundle: String, facts: Facts<'_>) -> Result<String, String> {
    let described = (facts.describe)(&bundle).ok_or("the authority's answer is not a certificate")?;
    let validity = Validity { issuer: Some(order.issuer.name().to_owned()), ..described };
    if due_at(&order.name, &order.issuer, [&validity]) <= facts.now {
        return Err("the new certificate is for another name, or this host's clock is ahead".to_owned());
    }
    Ok(bundle)
}

/// Returns the time of the next attempt if the last order at this authority has failed.
fn retry_at(view: &View, name: &str, issuer: &Issuer, now: Timestamp) -> Option<Timestamp> {
    let stored = view.get::<Certificate>(name)?;
    // Older releases did not record which authority had failed.
    let is_same_authority = stored.spec.issuer.is_empty() || stored.spec.issuer == issuer.name();
    let failure = stored.status.failure.as_ref().filter(|_| is_same_authority)?;
    failure_that_counts(Some(failure), now).map(next_try)
}

/// A failure under a clock that was ahead holds back no order.
fn failure_that_counts(failure: Option<&FailedOrder>, now: Timestamp) -> Option<&FailedOrder> {
    failure.filter(|failure| !failure.at.is_ahead_of(now))
}

fn next_try(failure: &FailedOrder) -> Timestamp {
    failure.at.plus(retry_delay(failure.count)).max(failure.retry_after.unwrap_or_default())
}

/// Without its port a challenge fails, and that counts against the authority's rate limit.
fn lacks_port(challenge: &ChallengeType, facts: Facts<'_>) -> bool {
    match challenge {
        ChallengeType::Http => (facts.lacks_port)(80),
        ChallengeType::TlsAlpn | ChallengeType::Either => (facts.lacks_port)(443),
        ChallengeType::Dns(_) => false,
    }
}

fn job_lacks_port(order: &Order, facts: Facts<'_>) -> bool {
    let Some(issuers::ResolvedIssuer::Acme { names, .. }) = order.job.as_ref().map(|job| &job.resolved_issuer) else {
        return false;
    };
    names.iter().any(|(_, challenge)| lacks_port(challenge, facts))
}

/// Removes failures of names that are not due, and certificates of names that are not wanted. Those for public names
/// stay until they expire, because authorities limit orders.
fn unneeded(
    view: &View,
    wanted: &BTreeMap<String, Issuer>,
    held: &[Held<'_>],
    may_be_due: impl Fn(&str, &Issuer) -> bool,
    now: Timestamp,
) -> Vec<Change> {
    let changes = view.all::<Certificate>().filter_map(|stored| {
        let issuer = wanted.get(stored.name);
        let is_valid = || held.iter().any(|held| held.is_issued_as(stored.name) && held.validity.not_after >= now);
        let is_needed = |issued: &&Issued| issuer.is_some() || (!issued.is_identity() && is_valid());
        let issued = stored.status.issued.as_ref().filter(is_needed);
        let failure = stored.status.failure.as_ref().filter(|_| issuer.is_some_and(|by| may_be_due(stored.name, by)));
        if issued.is_none() && failure.is_none() {
            return view.delete::<Certificate>(stored.name);
        }
        let has_changed = issued != stored.status.issued.as_ref() || failure != stored.status.failure.as_ref();
        has_changed
            .then(|| view.put(stored.with_status(Issuance { issued: issued.cloned(), failure: failure.cloned() })))
    });
    changes.collect()
}

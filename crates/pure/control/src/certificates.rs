//! Decides which certificates the leader orders and when, and which it removes. Certificates, failures and keys are
//! resources, so the next leader continues where this one stopped.
//!
//! The caller asks [`Keeper::decide`] after every change and at `wake_at`, carries out the orders, stores each
//! [`outcome`], and reports the end of the orders to [`Keeper::finished`].

mod held;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::certificate::{Certificate, Challenge, FailedOrder, Issuance, Issued, LOCAL_ISSUER, Signer};
use skep_model::resource::{Owner, Resource};
use skep_routes::certificates::{Issuer, Validity, due_at, retry_delay};
use skep_routes::settings::{Challenge as ChallengeType, Resolver};
use skep_store::{Change, Event, Object, View};

pub use self::held::{Describe, Held, held, in_use, rows};
use crate::routing::{Routing, identity_name};

/// Pause before an ACME order, in which the hosts start to listen, or the rest of a stack brings its own proxy.
const ORDER_PAUSE: Duration = Duration::from_secs(1);
/// Time after which the leader checks again whether another program still has the port of a challenge.
const PORT_PAUSE: Duration = Duration::from_secs(5);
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
}

/// Orders are carried out in two independent sequences, so that a slow ACME server does not delay the swarm's own
/// authorities.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    Own,
    Acme,
}

#[derive(Debug, Default)]
pub struct Decision {
    /// Changes that remove what is no longer needed. Each stands alone.
    pub cleanup: Vec<Change>,
    /// The swarm's local authority must be made: with it, managers make the certificates for their own addresses.
    pub needs_local_authority: bool,
    /// For each lane that is free, the orders to carry out one after the other.
    pub orders: Vec<(Lane, Vec<Order>)>,
    pub wake_at: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum LaneState {
    #[default]
    Idle,
    /// An order is due, and starts at this time if it still is.
    Starting(Timestamp),
    Busy,
    /// The last outcome could not be stored, so the state does not hold back the next order. This time does.
    Blocked(Timestamp),
}

/// The orders that one leader has under way.
#[derive(Debug, Default)]
pub struct Keeper {
    own: LaneState,
    acme: LaneState,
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
        let due = |name: &str, issuer: &Issuer| due_at(name, issuer, held.iter().map(|held| &held.validity));
        let mut decision = Decision {
            cleanup: unneeded(view, &wanted, &held, due, facts.now),
            needs_local_authority: !routing.dashboard.is_empty() && view.get::<Signer>(LOCAL_ISSUER).is_none(),
            ..Decision::default()
        };
        if self.acme != LaneState::Busy {
            decision.cleanup.extend(view.all::<Challenge>().filter_map(|stale| view.delete::<Challenge>(stale.name)));
        }
        let timed = wanted.into_iter().map(|(name, issuer)| {
            let renewal = due(&name, &issuer);
            let retry = retry_at(view, &name, &issuer);
            let port_check = lacks_port(&issuer, facts).then(|| facts.now.plus(PORT_PAUSE));
            let start = [retry, port_check].into_iter().flatten().fold(renewal, Timestamp::max);
            (start, Order { name, issuer })
        });
        let mut schedule: Vec<_> = timed.collect();
        schedule.sort_by_key(|(start, _)| *start);
        let (acme, own) = schedule.into_iter().partition(|(_, order)| matches!(order.issuer, Issuer::Acme(_)));
        self.advance(Lane::Own, own, facts.now, &mut decision);
        self.advance(Lane::Acme, acme, facts.now, &mut decision);
        decision
    }

    /// Starts the lane's due orders, or sets the time to wake. `schedule` has the earliest order first.
    fn advance(&mut self, lane: Lane, schedule: Vec<(Timestamp, Order)>, now: Timestamp, decision: &mut Decision) {
        let state = self.lane(lane);
        let first_start = schedule.first().map(|(start, _)| *start);
        let is_due = first_start.is_some_and(|start| start <= now);
        // A time further ahead than the pause comes from a clock that was set back since.
        let is_waiting = |until: Timestamp, pause: Duration| now < until && until <= now.plus(pause);
        let wake_at = match *state {
            LaneState::Busy => None,
            LaneState::Blocked(until) if is_waiting(until, retry_delay(u32::MAX)) => Some(until),
            _ if !is_due => {
                *state = LaneState::Idle;
                first_start
            }
            LaneState::Starting(start) if is_waiting(start, ORDER_PAUSE) => Some(start),
            LaneState::Idle | LaneState::Blocked(_) if lane == Lane::Acme => {
                *state = LaneState::Starting(now.plus(ORDER_PAUSE));
                Some(now.plus(ORDER_PAUSE))
            }
            LaneState::Idle | LaneState::Blocked(_) | LaneState::Starting(_) => {
                debug_assert!(is_due, "a lane is started only with an order");
                *state = LaneState::Busy;
                let most = if lane == Lane::Acme { 1 } else { usize::MAX };
                let due = schedule.into_iter().take_while(|(start, _)| *start <= now).take(most);
                decision.orders.push((lane, due.map(|(_, order)| order).collect()));
                None
            }
        };
        decision.wake_at = decision.wake_at.into_iter().chain(wake_at).min();
    }

    /// Records that a lane's orders have ended, and whether all their outcomes are in the replicated state.
    pub fn finished(&mut self, lane: Lane, are_stored: bool, now: Timestamp) {
        debug_assert_eq!(*self.lane(lane), LaneState::Busy, "only orders that were started can end");
        *self.lane(lane) = if are_stored { LaneState::Idle } else { LaneState::Blocked(now.plus(retry_delay(1))) };
    }

    fn lane(&mut self, lane: Lane) -> &mut LaneState {
        match lane {
            Lane::Own => &mut self.own,
            Lane::Acme => &mut self.acme,
        }
    }
}

/// Returns the change that stores the result of an order, and the failure if there is one. `result` has the key and
/// the chain in PEM, or the reason why the order failed.
pub fn outcome(
    view: &View,
    order: &Order,
    result: Result<String, String>,
    facts: Facts<'_>,
) -> (Change, Option<FailedOrder>) {
    let issuer = order.issuer.name().to_owned();
    let before = view.get::<Certificate>(&order.name).map(|stored| stored.status.clone()).unwrap_or_default();
    let status = match result.and_then(|bundle| check_new(order, bundle, facts)) {
        Ok(bundle) => Issuance { issued: Some(Issued { issuer: issuer.clone(), bundle }), failure: None },
        Err(error) => {
            let failure = FailedOrder {
                count: before.failure.map_or(1, |earlier| earlier.count.saturating_add(1)),
                error: error.replace(char::is_control, " ").chars().take(MAX_ERROR_LENGTH).collect(),
                at: facts.now,
            };
            Issuance { issued: before.issued, failure: Some(failure) }
        }
    };
    let is_identity = order.issuer == Issuer::EastWest;
    let service = view.services().find(|service| is_identity && identity_name(&service.spec.name) == order.name);
    let owner = service.map(|service| Owner::Service(service.id.clone()));
    let failure = status.failure.clone();
    (view.put(Resource::with_status(&order.name, Certificate { issuer }, status).owned_by(owner)), failure)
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
fn retry_at(view: &View, name: &str, issuer: &Issuer) -> Option<Timestamp> {
    let stored = view.get::<Certificate>(name)?;
    // Older releases did not record which authority had failed.
    let is_same_authority = stored.spec.issuer.is_empty() || stored.spec.issuer == issuer.name();
    let failure = stored.status.failure.as_ref().filter(|_| is_same_authority)?;
    Some(failure.at.plus(retry_delay(failure.count)))
}

/// Without its port a challenge fails, and that counts against the authority's rate limit.
fn lacks_port(issuer: &Issuer, facts: Facts<'_>) -> bool {
    match issuer {
        Issuer::Acme(Resolver { challenge: ChallengeType::Http, .. }) => (facts.lacks_port)(80),
        Issuer::Acme(Resolver { challenge: ChallengeType::TlsAlpn, .. }) => (facts.lacks_port)(443),
        _ => false,
    }
}

/// Removes failures of names that are not due, and certificates of names that are not wanted. Those for public names
/// stay until they expire, because authorities limit orders.
fn unneeded(
    view: &View,
    wanted: &BTreeMap<String, Issuer>,
    held: &[Held<'_>],
    due: impl Fn(&str, &Issuer) -> Timestamp,
    now: Timestamp,
) -> Vec<Change> {
    let changes = view.all::<Certificate>().filter_map(|stored| {
        let issuer = wanted.get(stored.name);
        let is_valid = || held.iter().any(|held| held.is_issued_as(stored.name) && held.validity.not_after >= now);
        let is_needed = |issued: &&Issued| issuer.is_some() || (!issued.is_identity() && is_valid());
        let issued = stored.status.issued.as_ref().filter(is_needed);
        let failure = stored.status.failure.as_ref().filter(|_| issuer.is_some_and(|by| due(stored.name, by) <= now));
        if issued.is_none() && failure.is_none() {
            return view.delete::<Certificate>(stored.name);
        }
        let has_changed = issued != stored.status.issued.as_ref() || failure != stored.status.failure.as_ref();
        has_changed
            .then(|| view.put(stored.with_status(Issuance { issued: issued.cloned(), failure: failure.cloned() })))
    });
    changes.collect()
}

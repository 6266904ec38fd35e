//! Simulates the leader's certificate orders (modelled on `proxy/certificates.rs`), at an ACME server that is slow and
//! sometimes refuses. A certificate is the text `NAME START END`, with times in nanoseconds.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_control::certificates::{Facts, Inquiry, Keeper, Lane, Order, Refusal, Suggestion, outcome};
use skep_control::dispatch::assignments;
use skep_control::routing::Routing;
use skep_model::Timestamp;
use skep_model::resource::Resource;
use skep_model::routing::certificate::{Certificate, Challenge};
use skep_routes::certificates::Validity;
use skep_store::Event as StoreEvent;

use super::Chore;
use crate::HostId;
use crate::log::Ticket;
use crate::trace::Detail;
use crate::world::World;
use crate::world::invariants::Holds;

/// Short, so that some certificates are renewed within a run.
const LIFETIME: Duration = Duration::from_secs(75);
const DEBOUNCE: Duration = Duration::from_millis(20);

pub(crate) enum Due {
    Decide,
    /// The authority answers the first of a lane's orders.
    Answer {
        tenure: u64,
        lane: Lane,
        orders: Vec<Order>,
    },
    /// The authority answers requests for renewal information.
    Suggest {
        tenure: u64,
        inquiries: Vec<Inquiry>,
    },
}

#[derive(Default)]
pub(super) struct Certificates {
    /// By [`crate::world::leader::Leader::tenure`].
    keepers: BTreeMap<u64, Keeper>,
    /// Outcomes on their way into the log, each with the rest of its lane.
    writing: BTreeMap<Ticket, (u64, Lane, Vec<Order>)>,
}

fn describe(bundle: &str) -> Option<Validity> {
    let [name, start, end] = bundle.split(' ').collect::<Vec<_>>().try_into().ok()?;
    let time = |text: &str| text.parse().ok().map(Timestamp);
    Some(Validity { names: vec![name.to_owned()], issuer: None, not_before: time(start)?, not_after: time(end)? })
}

fn facts(now: Timestamp) -> Facts<'static> {
    Facts { now, describe: &describe, lacks_port: &|_| false }
}

impl World {
    pub(super) fn certificates_see(&mut self, host: HostId, events: Option<&[StoreEvent]>) {
        if self.leader(host).is_some() && events.is_none_or(|events| events.iter().any(Keeper::cares_about)) {
            self.plan_chore(host, DEBOUNCE, Chore::Certificates(Due::Decide));
        }
    }

    pub(super) fn certificates_due(&mut self, host: HostId, due: Due) {
        let Some((term, tenure)) = self.leader(host).map(|leader| (leader.term, leader.tenure)) else { return };
        match due {
            Due::Decide => self.decide_certificates(host, term, tenure),
            Due::Answer { tenure: ordered_in, lane, orders } if ordered_in == tenure => {
                self.answer_order(host, term, tenure, lane, orders);
            }
            Due::Suggest { tenure: asked_in, inquiries } if asked_in == tenure => self.suggest(host, tenure, inquiries),
            Due::Answer { .. } | Due::Suggest { .. } => {}
        }
    }

    fn decide_certificates(&mut self, host: HostId, term: u64, tenure: u64) {
        let view = self.log.view(host);
        let clock = self.hosts[host.0].clock(self.now);
        let decision = self.chores.certificates.keepers.entry(tenure).or_default().decide(&view, facts(clock));
        for change in decision.cleanup {
            self.write_resource(host, Some(term), change);
        }
        for (lane, orders) in decision.orders {
            self.place_order(host, tenure, lane, orders);
        }
        if !decision.inquiries.is_empty() {
            let due = Due::Suggest { tenure, inquiries: decision.inquiries };
            self.plan_chore(host, Duration::from_millis(200), Chore::Certificates(due));
        }
        if let Some(at) = decision.wake_at {
            self.plan_chore(host, at.since(clock).max(DEBOUNCE), Chore::Certificates(Due::Decide));
        }
    }

    /// Some certificates are revoked, so their window has passed. The others get one late in their life.
    fn suggest(&mut self, host: HostId, tenure: u64, inquiries: Vec<Inquiry>) {
        let clock = self.hosts[host.0].clock(self.now);
        let answers = inquiries.into_iter().map(|inquiry| {
            let window = describe(&inquiry.chain).map(|Validity { not_before, not_after, .. }| {
                let is_revoked = not_before.0 / 1_000_000 % 4 == 0;
                if is_revoked { (Timestamp::ZERO, not_before) } else { (not_before.plus(LIFETIME / 2), not_after) }
            });
            (inquiry, Suggestion { window, retry_after: None })
        });
        self.chores.certificates.keepers.entry(tenure).or_default().answered(answers.collect(), clock);
        self.plan_chore(host, Duration::ZERO, Chore::Certificates(Due::Decide));
    }

    /// Places the first of a lane's orders.
    fn place_order(&mut self, host: HostId, tenure: u64, lane: Lane, orders: Vec<Order>) {
        let mut delay = Duration::from_millis(5);
        if let (Lane::Acme(_), Some(order)) = (lane, orders.first()) {
            self.check_rate_limit(host, order);
            delay = self.chores.dice.millis(100, 3_000);
            let token = self.chores.dice.number().to_string();
            let change = self.log.view(host).put(Resource::new(&token, Challenge { answer: order.name.clone() }));
            let term = self.leader(host).map(|leader| leader.term);
            self.write_resource(host, term, change);
        }
        self.plan_chore(host, delay, Chore::Certificates(Due::Answer { tenure, lane, orders }));
    }

    /// Authorities limit orders. So no leader orders a name whose certificate is young, or whose order has just failed.
    fn check_rate_limit(&mut self, host: HostId, order: &Order) {
        let view = self.log.view(host);
        let Some(stored) = view.get::<Certificate>(&order.name) else { return };
        let issued_at = stored.status.issued.as_ref().and_then(|issued| Some(describe(&issued.bundle)?.not_before));
        let clock = self.hosts[host.0].clock(self.now);
        let issued_at = issued_at.filter(|at| !at.is_ahead_of(clock));
        let failure = stored.status.failure.as_ref().filter(|failure| !failure.at.is_ahead_of(clock));
        let failed_at = failure.map(|failure| failure.at);
        let is_held_back = failure.is_some_and(|failure| failure.retry_after > Some(clock));
        if is_held_back || issued_at.max(failed_at).is_some_and(|last| clock.since(last) < LIFETIME / 3) {
            self.violated(format!("\"orders keep to rate limits\": {host} orders {} again too soon", order.name));
        }
    }

    fn answer_order(&mut self, host: HostId, term: u64, tenure: u64, lane: Lane, mut orders: Vec<Order>) {
        let order = orders.remove(0);
        let clock = self.hosts[host.0].clock(self.now);
        let is_refused = lane != Lane::Own && !self.calm && self.chores.dice.percent(30);
        let bundle = format!("{} {} {}", order.name, clock.0, clock.plus(LIFETIME).0);
        let retry_after = (clock.0 / 1_000_000 % 2 == 0).then_some(Duration::from_secs(90));
        let result = if is_refused { Err(Refusal { error: "refused".to_owned(), retry_after }) } else { Ok(bundle) };
        self.tell(Detail::Step, format!("{host}: the order for {} ends with {result:?}", order.name));
        let (change, _) = outcome(&self.log.view(host), &order, result, facts(clock));
        if let Some(ticket) = self.write_resource(host, Some(term), change) {
            self.chores.certificates.writing.insert(ticket, (tenure, lane, orders));
        }
    }

    /// Takes the result of any chore's proposal.
    pub(crate) fn chore_wrote(&mut self, host: HostId, ticket: Ticket, is_stored: bool) {
        let Some((tenure, lane, orders)) = self.chores.certificates.writing.remove(&ticket) else { return };
        if is_stored && !orders.is_empty() {
            return self.place_order(host, tenure, lane, orders);
        }
        let clock = self.hosts[host.0].clock(self.now);
        self.chores.certificates.keepers.entry(tenure).or_default().finished(lane, is_stored, clock);
        self.plan_chore(host, Duration::ZERO, Chore::Certificates(Due::Decide));
    }

    pub(super) fn certificates_settled(&self, leader: HostId) -> Holds {
        let view = self.log.view(leader);
        let clock = self.hosts[leader.0].clock(self.now);
        let routing = Routing::of(&view);
        for name in routing.certificates(&view, routing.config(&view)).keys() {
            let status = view.get::<Certificate>(name).ok_or_else(|| format!("{name} was never ordered"))?.status;
            let end = status.issued.as_ref().and_then(|issued| Some(describe(&issued.bundle)?.not_after));
            if status.failure.is_none() && end.is_none_or(|end| end < clock) {
                return Err(format!("{name} has neither a valid certificate nor a reason"));
            }
        }
        if let Some(challenge) = view.all::<Challenge>().next() {
            return Err(format!("the challenge for {} is still answered", challenge.spec.answer));
        }
        for host in self.hosts.iter().filter(|host| view.node(&host.node_id).is_some()) {
            let due = assignments(&view, &host.node_id);
            if host.saved.as_ref().is_none_or(|has| has.routed != due.routed || has.secrets != due.secrets) {
                return Err(format!("the proxy on {} has other routes or keys than it should", host.id));
            }
        }
        Ok(())
    }
}

//! Simulates the managers' background work that does not concern tasks: ordering TLS certificates, sampling metrics,
//! sending alerts, and converting the swarm's state to a newer format.
//!
//! Only some simulation runs include this work. It has its own random number generator.

mod certificates;
mod monitoring;
mod visits;

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::data::volume::{SpentCopy, Volume};
use skep_model::routing::proxy::{EAST_WEST_LABEL, HTTP_LABEL};
use skep_store::{Batch, Change, Event as StoreEvent, View};

use self::certificates::Certificates;
use self::monitoring::Monitoring;
use crate::HostId;
use crate::dice::Dice;
use crate::log::Ticket;
use crate::world::client::UserRequest;
use crate::world::invariants::Holds;
use crate::world::{Asker, Event, World};

/// A timer of a host's daemon.
pub(crate) enum Chore {
    Certificates(certificates::Due),
    Samples,
    Alerts,
    Visits,
}

pub(crate) struct Chores {
    pub(crate) is_on: bool,
    dice: Dice,
    certificates: Certificates,
    monitoring: Monitoring,
    /// The checks of each host that leads.
    visitors: BTreeMap<HostId, skep_control::visits::Visitor>,
}

impl Chores {
    pub(crate) fn new(is_on: bool, dice: Dice) -> Self {
        Self {
            is_on,
            dice,
            certificates: Certificates::default(),
            monitoring: Monitoring::default(),
            visitors: BTreeMap::new(),
        }
    }

    /// Returns a random request that concerns the chores, if they run.
    pub(crate) fn any_request(&mut self, view: &View) -> Option<UserRequest> {
        if !self.is_on {
            return None;
        }
        let names: Vec<_> = view.services().map(|service| service.spec.name.clone()).collect();
        let name = self.dice.pick(&names).cloned();
        let route =
            |label, value: fn(&str) -> String| name.map(|name| UserRequest::Route { label, value: value(&name), name });
        match self.dice.below(20) {
            0..3 => route(HTTP_LABEL, |name| format!("{name}.test")),
            3..7 => route(HTTP_LABEL, |name| format!("{name}.org")),
            7 => route(EAST_WEST_LABEL, |_| "80".to_owned()),
            8..11 => Some(UserRequest::Token { name: format!("token{}", self.dice.below(3)) }),
            11 if !view.is_converted() => Some(UserRequest::Convert),
            _ => None,
        }
    }
}

impl World {
    fn plan_chore(&mut self, host: HostId, delay: Duration, chore: Chore) {
        let life = self.hosts[host.0].life;
        self.after(delay, Event::Chore { host, life, chore });
    }

    /// Starts the chores of a daemon that has just started.
    pub(crate) fn begin_chores(&mut self, host: HostId) {
        if self.chores.is_on {
            self.begin_monitoring(host);
            self.chores.visitors.remove(&host);
            self.plan_chore(host, Duration::ZERO, Chore::Visits);
        }
    }

    /// Tells the chores that a manager has applied entries, or has become the leader (`None`).
    pub(crate) fn chores_see(&mut self, host: HostId, events: Option<&[StoreEvent]>) {
        if self.chores.is_on {
            self.certificates_see(host, events);
            self.monitoring_sees(host);
        }
    }

    pub(crate) fn chore_due(&mut self, host: HostId, chore: Chore) {
        match chore {
            Chore::Certificates(due) => self.certificates_due(host, due),
            Chore::Samples => self.take_samples(host),
            Chore::Alerts => self.send_alerts(host),
            Chore::Visits => self.visit_sites(host),
        }
    }

    /// Marks the spent copies whose time is over for removal. A simulated day is a jump of the clock, after which the
    /// leader itself would keep them for another day.
    pub(crate) fn end_time_of_spent_copies(&mut self, host: HostId) {
        let Some(term) = self.leader(host).map(|leader| leader.term) else { return };
        let (view, clock) = (self.log.view(host), self.hosts[host.0].clock(self.now));
        for volume in view.all::<Volume>() {
            let mut status = volume.status.clone();
            let times = status.spent.iter_mut().filter_map(|copy| copy.kept_until.as_mut());
            times.filter(|until| **until <= clock).for_each(|until| *until = SpentCopy::AT_ONCE);
            if status != *volume.status {
                self.write_resource(host, Some(term), view.put(volume.with_status(status)));
            }
        }
    }

    /// Proposes a change of a resource, which was made from this host's present view.
    fn write_resource(&mut self, host: HostId, term: Option<u64>, change: Change) -> Option<Ticket> {
        let batch = Batch::new(self.hosts[host.0].clock(self.now), vec![change]);
        match self.log.view(host).in_stored_form(batch) {
            Ok(stored) => {
                let ticket = self.log.propose(host, term, stored);
                self.asked.insert(ticket, Asker::Chore);
                Some(ticket)
            }
            Err(refused) => {
                self.violated(format!("{host} cannot write a change that it made from the same view: {refused}"));
                None
            }
        }
    }

    /// Checks that nothing is left to do.
    pub(crate) fn chores_settled(&mut self) -> Holds {
        if !self.chores.is_on {
            return Ok(());
        }
        let leader = self.all_hosts().into_iter().find(|host| self.leader(*host).is_some());
        let leader = leader.ok_or("nobody leads")?;
        self.certificates_settled(leader).map_err(|why| format!("\"every route has its certificate\": {why}"))?;
        self.visits_settled(leader).map_err(|why| format!("\"a site that answers is green\": {why}"))?;
        self.monitoring_settled(leader).map_err(|why| format!("\"operators know how the swarm is\": {why}"))
    }
}

//! Simulates the work of the leading manager (modelled on `manager/leader.rs`).
//!
//! The leader's state is one value, which is created when a manager is elected and dropped when the manager stops
//! leading. One loop writes the agents' reports and the decisions of `skep-control` to the replicated log, one batch at
//! a time.

use std::time::Duration;

use skep_agent::session::HEARTBEAT;
use skep_control::dispatch::{LivenessTimeouts, Sessions};
use skep_control::{Ctx, Step, Writer, membership};
use skep_model::Timestamp;
use skep_store::Event as StoreEvent;

use crate::HostId;
use crate::log::{Failure, Ticket};
use crate::trace::Detail;
use crate::world::roles::Roster;
use crate::world::{Asker, Event, World};

pub(crate) type Input = skep_control::Input<()>;

pub(crate) struct Leader {
    pub(crate) term: u64,
    /// Number of this leadership among those of all managers, because a manager may lose and regain a term.
    pub(crate) tenure: u64,
    writer: Writer<()>,
    /// Time since which nobody has set this host's clock, or since the leadership began.
    pub(crate) steady_since: Timestamp,
    in_flight: Option<Ticket>,
    paused_until: Duration,
    /// True if the log reports that this term is over. The rest of the node learns it soon.
    over: bool,
    timer_at: Option<Duration>,
    pub(crate) sessions: Sessions<u64>,
    pub(crate) roster: Roster,
}

impl Leader {
    fn new(term: u64, tenure: u64, steady_since: Timestamp, now: Duration) -> Self {
        Self {
            term,
            tenure,
            writer: Writer::new(term),
            steady_since,
            in_flight: None,
            paused_until: Duration::ZERO,
            over: false,
            timer_at: None,
            sessions: Sessions::new(LivenessTimeouts::default(), HEARTBEAT, now),
            roster: Roster::default(),
        }
    }
}

impl World {
    pub(crate) fn leader(&mut self, host: HostId) -> Option<&mut Leader> {
        self.hosts[host.0].daemon.as_mut().and_then(|d| d.leader.as_mut())
    }

    pub(crate) fn leadership(&mut self, host: HostId, term: u64, leads: bool) {
        self.tenures += 1;
        let (now, tenure) = (self.now, self.tenures);
        let began = self.hosts[host.0].clock(now);
        let Some(daemon) = &mut self.hosts[host.0].daemon else { return };
        let old = daemon.leader.take();
        if leads {
            daemon.leader = Some(Leader::new(term, tenure, began, now));
            self.tell(Detail::Story, format!("{host} leads term {term}"));
        } else {
            self.tell(Detail::Story, format!("{host} no longer leads"));
        }
        for stream in old.into_iter().flat_map(|l| l.sessions.into_ids()) {
            self.manager_closes(stream);
        }
        if leads {
            let unknown = membership::unknown(&self.log.view(host), began);
            self.input(host, Input::Changes(unknown));
            self.check_nodes(host, tenure);
            self.round(host, tenure);
        }
    }

    pub(crate) fn input(&mut self, host: HostId, input: Input) {
        if let Some(leader) = self.leader(host) {
            leader.writer.input(input);
        }
        self.lead(host);
    }

    /// Passes applied events to the leader on this host, if there is one.
    pub(crate) fn leader_sees(&mut self, host: HostId, events: Option<&[StoreEvent]>) {
        let Some(leader) = self.leader(host) else { return };
        match events {
            Some(events) => {
                leader.writer.note(events);
                leader.sessions.note(events);
            }
            None => {
                leader.writer.note_all();
                leader.sessions.note_all();
            }
        }
        let (tenure, roles) = (leader.tenure, events.is_none_or(membership::changes_roles));
        if roles {
            self.round(host, tenure);
        }
        self.dispatch(host);
        self.lead(host);
    }

    /// Writes the next batch, or sets the timer.
    pub(crate) fn lead(&mut self, host: HostId) {
        let (now, clock) = (self.now, self.hosts[host.0].clock(self.now));
        let view = self.log.view(host);
        let ids = &mut self.dice.ids;
        let Some(leader) = self.hosts[host.0].daemon.as_mut().and_then(|d| d.leader.as_mut()) else { return };
        if leader.over || leader.paused_until > now {
            return;
        }
        let step = leader.writer.next(&view, &mut Ctx { now: clock, steady_since: leader.steady_since, ids });
        if let Some(fault) = leader.writer.take_faults().first() {
            return self.violated(format!("the leader has met a bug: {fault}"));
        }
        match step {
            Some(Step::Write(mut batch)) => {
                let term = leader.term;
                if skep_access::guard_rollbacks(&view, &mut batch).is_err() {
                    self.note_result(host, false);
                    return self.lead(host);
                }
                self.volumes.note_decision(&view, &batch);
                let holds = self.watch.decided(&view, &batch);
                self.check(holds);
                let ticket = self.log.propose(host, Some(term), batch);
                self.asked.insert(ticket, Asker::Leader { host, term });
                if let Some(leader) = self.leader(host) {
                    leader.in_flight = Some(ticket);
                }
            }
            Some(Step::Wait(rest)) => self.sleep(host, rest),
            None => {}
        }
    }

    fn sleep(&mut self, host: HostId, rest: Duration) {
        let now = self.now;
        let at = now + rest.max(Duration::from_millis(1));
        let Some(leader) = self.leader(host) else { return };
        if leader.timer_at.is_none_or(|already| at < already || already <= now) {
            leader.timer_at = Some(at);
            let tenure = leader.tenure;
            self.at(at, Event::Leader { host, tenure });
        }
    }

    /// Runs the leader's timer, whatever happened before.
    pub(crate) fn leader_due(&mut self, host: HostId, tenure: u64) {
        let now = self.now;
        let Some(leader) = self.leader(host).filter(|l| l.tenure == tenure) else { return };
        if leader.timer_at.is_some_and(|at| at <= now) {
            leader.timer_at = None;
            leader.writer.due();
        }
        self.lead(host);
    }

    /// Tells the writer whether its batch was applied, and pauses if it asks for that.
    fn note_result(&mut self, host: HostId, is_applied: bool) {
        let (now, clock) = (self.now, self.hosts[host.0].clock(self.now));
        let Some(leader) = self.leader(host) else { return };
        let pause = leader.writer.wrote(is_applied, clock).pause;
        if !pause.is_zero() {
            leader.paused_until = now + pause;
            let (at, tenure) = (leader.paused_until, leader.tenure);
            self.at(at, Event::Leader { host, tenure });
        }
    }

    pub(crate) fn leader_wrote(&mut self, host: HostId, term: u64, ticket: Ticket, outcome: &Result<u64, Failure>) {
        let Some(leader) = self.leader(host).filter(|l| l.term == term) else { return };
        if leader.in_flight.take_if(|asked| *asked == ticket).is_none() {
            return;
        }
        if let Err(Failure::NotLeader(_) | Failure::NoLeader | Failure::TermOver) = outcome {
            leader.over = true;
        } else {
            self.note_result(host, outcome.is_ok());
        }
        if let Err(failure) = outcome {
            self.tell(Detail::Step, format!("{host}: the log did not take it: {failure:?}"));
        }
        self.lead(host);
    }
}

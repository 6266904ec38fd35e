//! The simulated world: hosts, network links, the replicated log, users, and one queue of events.
//!
//! Everything happens because an event is due. Events with the same time come in the order in which they were queued.

mod agent;
mod automation;
mod backup_load;
pub(crate) mod backup_requests;
pub(crate) mod care;
mod chores;
pub(crate) mod client;
mod dispatch;
mod engine;
pub(crate) mod faults;
pub(crate) mod host;
pub mod invariants;
mod joining;
pub(crate) mod kubectl;
mod leader;
pub(crate) mod places;
mod pods;
mod roles;
mod session;
pub(crate) mod stack_requests;
pub(crate) mod storage;
pub(crate) mod volume_load;
pub(crate) mod volume_requests;
pub(crate) mod volumes;
mod wire;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use skep_agent::task::Effect;
use skep_control::membership;
use skep_model::nodes::cluster::Cluster;
use skep_model::nodes::node::{Availability, Role};
use skep_model::{ClusterId, TaskId, Timestamp};
use skep_store::{Batch, Change, Store};

use self::agent::Agent;
use self::automation::{Automation, AutomationDue};
use self::chores::{Chore, Chores};
use self::client::Client;
use self::faults::Fault;
use self::host::{Daemon, Host};
use self::invariants::{Holds, Watch};
use self::places::{Calls, Due, Keeper};
use self::roles::{JOIN_AGAIN, manager_info};
use self::storage::Storage;
use self::volume_load::Ambush;
use self::volumes::{VolumeDue, Volumes};
use self::wire::{Stream, Way};
use crate::HostId;
use crate::dice::Dice;
use crate::log::model::ModelLog;
use crate::log::raft::RaftLog;
use crate::log::{Crash, Failure, Log, LogEvent, Ticket};
use crate::net::Net;
use crate::node_ids::node_id;
use crate::trace::{Detail, Trace};

pub(crate) enum Event {
    Stream { id: u64, way: Way },
    Seek { host: HostId, life: u64 },
    OpenDeadline { host: HostId, life: u64, stream: u64 },
    Beat { host: HostId, life: u64, stream: u64 },
    Worker { host: HostId, life: u64 },
    Probed { host: HostId, life: u64, answered_by: Option<Ipv4Addr> },
    Engine { host: HostId, life: u64, task: TaskId, image: String, effect: Effect },
    ContainerEnds { host: HostId, task: TaskId, code: i64 },
    Leader { host: HostId, tenure: u64 },
    CheckNodes { host: HostId, tenure: u64 },
    Round { host: HostId, tenure: u64 },
    Certificate { host: HostId, life: u64, role: Option<Role> },
    AskToJoin { host: HostId, life: u64 },
    BeginAgain { host: HostId, life: u64 },
    LeaseEnds { host: HostId, task: TaskId },
    FreezeEnds { number: u64 },
    Kernel { host: HostId },
    Leave { host: HostId, life: u64 },
    Join { host: HostId },
    Ask { number: u64, host: HostId, hops: u32 },
    TryAgain { number: u64, attempt: u32 },
    Start { host: HostId },
    Place { host: HostId, life: u64, what: Due },
    Chore { host: HostId, life: u64, chore: Chore },
    Volumes { host: HostId, life: u64, what: VolumeDue },
    Automation { host: HostId, life: u64, what: AutomationDue },
    Fault(Fault),
}

/// Proposer of a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Asker {
    Leader { host: HostId, term: u64 },
    Client { number: u64, hops: u32 },
    Roster { host: HostId },
    Chore,
}

/// Separate dice for each part of the world.
pub(crate) struct Fates {
    pub(crate) wire: Dice,
    pub(crate) engine: Dice,
    pub(crate) ids: Dice,
    pub(crate) client: Dice,
    pub(crate) faults: Dice,
}

pub(crate) struct World {
    pub(crate) now: Duration,
    queue: BTreeMap<(Duration, u64), Event>,
    planned: u64,
    pub(crate) dice: Fates,
    pub(crate) trace: Trace,
    pub(crate) trace_on: bool,
    pub(crate) hosts: Vec<Host>,
    pub(crate) net: Net,
    pub(crate) log: Box<dyn Log>,
    pub(crate) streams: BTreeMap<u64, Stream>,
    pub(crate) stream_ids: u64,
    pub(crate) tenures: u64,
    pub(crate) asked: BTreeMap<Ticket, Asker>,
    pub(crate) client: Client,
    pub(crate) calls: Calls,
    pub(crate) storage: Storage,
    pub(crate) chores: Chores,
    pub(crate) volumes: Volumes,
    pub(crate) automation: Automation,
    pub(crate) ambush: Option<Ambush>,
    pub(crate) watch: Watch,
    pub(crate) names: crate::trace::Names,
    /// Percentage of the engine's effects that fail.
    pub(crate) engine_trouble: u32,
    /// Number of times that every clock was set ahead by a day.
    pub(crate) days_passed: i64,
    /// True after the faults have ended: nothing fails by itself any more.
    pub(crate) calm: bool,
    /// The first violation of an invariant.
    pub(crate) violation: Option<String>,
}

/// Kind of the managers' log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogKind {
    /// A model of its guarantees, which is fast.
    Model,
    /// The real consensus.
    Consensus,
}

/// Initial state of a world.
pub(crate) struct Setup {
    pub(crate) seed: u64,
    pub(crate) managers: usize,
    pub(crate) agents: usize,
    pub(crate) trace: Option<Detail>,
    pub(crate) log: LogKind,
    /// The managers do their [`chores`], and the swarm begins in state format 1.
    pub(crate) has_chores: bool,
}

impl World {
    pub(crate) fn new(setup: &Setup) -> Self {
        Self::with_dead_nodes(setup, 0)
    }

    /// The swarm also has so many nodes without a host, which stay down.
    pub(crate) fn with_dead_nodes(setup: &Setup, dead_nodes: usize) -> Self {
        let mut dice = Dice::new(setup.seed);
        let fates = Fates {
            wire: dice.fork(),
            engine: dice.fork(),
            ids: dice.fork(),
            client: dice.fork(),
            faults: dice.fork(),
        };
        let count = setup.managers + setup.agents;
        let (mut first, fate, mut quartz) = (found(setup, count), dice.fork(), dice.fork());
        // The default ingress network has too few addresses for them.
        if dead_nodes > 0
            && let [_, Change::CreateNetwork(ingress), ..] = &mut first.changes[..]
        {
            ingress.spec.subnet = "10.100.0.0/22".parse().ok();
        }
        first.changes.extend((0..).take(dead_nodes).flat_map(crate::node_ids::dead_node));
        let hosts: Vec<Host> = (0..count)
            .map(HostId)
            .map(|host| Host::new(host, node_id(host, 0), setup.managers, quartz.below(RATES_PPM) as u32))
            .collect();
        let mut violation = None;
        let mut log: Box<dyn Log> = Box::new(ModelLog::new(setup.managers, count, fate.clone(), first.clone()));
        if setup.log == LogKind::Consensus {
            match RaftLog::new(setup.managers, count, fate, first) {
                Ok(real) => log = Box::new(real),
                Err(why) => violation = Some(format!("the managers do not come together: {why}")),
            }
        }
        let mut world = Self {
            now: Duration::ZERO,
            queue: BTreeMap::new(),
            planned: 0,
            dice: fates,
            trace: Trace::new(setup.trace),
            trace_on: true,
            hosts,
            net: Net::default(),
            log,
            streams: BTreeMap::new(),
            stream_ids: 0,
            tenures: 0,
            asked: BTreeMap::new(),
            client: Client::default(),
            calls: Calls::default(),
            storage: Storage::default(),
            chores: Chores::new(setup.has_chores, dice.fork()),
            volumes: Volumes::new(count, dice.fork()),
            automation: Automation::new(dice.fork()),
            ambush: None,
            watch: Watch::new(),
            names: crate::trace::Names::default(),
            engine_trouble: 0,
            days_passed: 0,
            calm: true,
            violation,
        };
        for number in 0..world.hosts.len() {
            world.boot(HostId(number));
        }
        world
    }

    pub(crate) fn tell(&mut self, detail: Detail, text: String) {
        self.trace.write(self.now, detail, &text);
    }

    pub(crate) fn at(&mut self, at: Duration, event: Event) {
        self.planned += 1;
        self.queue.insert((at.max(self.now), self.planned), event);
    }

    pub(crate) fn after(&mut self, delay: Duration, event: Event) {
        self.at(self.now + delay, event);
    }

    pub(crate) fn all_hosts(&self) -> Vec<HostId> {
        (0..self.hosts.len()).map(HostId).collect()
    }

    pub(crate) fn all_managers(&self) -> Vec<HostId> {
        self.all_hosts().into_iter().filter(|h| self.hosts[h.0].has_log).collect()
    }

    /// Returns the last of the hosts that believe that they lead.
    pub(crate) fn leading_host(&self) -> Option<HostId> {
        let leads = |host: &&Host| host.daemon.as_ref().is_some_and(|daemon| daemon.leader.is_some());
        self.hosts.iter().rfind(leads).map(|host| host.id)
    }

    /// Advances the time to `end`, or to the first violation.
    pub(crate) fn run_until(&mut self, end: Duration) {
        let mut happened = Vec::new();
        while self.violation.is_none() {
            let next = self.queue.first_key_value().map_or(end, |((at, _), _)| (*at).min(end));
            self.now = self.log.advance(next, &self.net, &mut happened);
            if !happened.is_empty() {
                for event in happened.drain(..) {
                    self.log_event(event);
                }
                continue;
            }
            // The log returned early for events that were taken already: nothing is due yet.
            if self.now < next {
                continue;
            }
            match self.queue.first_entry() {
                Some(entry) if entry.key().0 <= end => {
                    let event = entry.remove();
                    self.event(event);
                }
                _ => return,
            }
        }
    }

    pub(crate) fn run_for(&mut self, time: Duration) {
        self.run_until(self.now + time);
    }

    fn lives(&self, host: HostId, life: u64) -> bool {
        self.hosts[host.0].life == life && self.hosts[host.0].daemon.is_some()
    }

    /// Returns the time to which an event of a frozen daemon is postponed.
    fn is_frozen(&self, event: &Event) -> Option<Duration> {
        let host = match event {
            Event::Seek { host, .. }
            | Event::OpenDeadline { host, .. }
            | Event::Beat { host, .. }
            | Event::Worker { host, .. }
            | Event::Probed { host, .. }
            | Event::Engine { host, .. }
            | Event::Leader { host, .. }
            | Event::Round { host, .. }
            | Event::Certificate { host, .. }
            | Event::AskToJoin { host, .. }
            | Event::BeginAgain { host, .. }
            | Event::Place { host, .. }
            | Event::Chore { host, .. }
            | Event::Volumes { host, .. }
            | Event::Automation { host, .. }
            | Event::Leave { host, .. }
            | Event::Join { host }
            | Event::CheckNodes { host, .. } => *host,
            // The supervisor is another process.
            Event::LeaseEnds { .. }
            | Event::FreezeEnds { .. }
            | Event::Kernel { .. }
            | Event::Stream { .. }
            | Event::ContainerEnds { .. }
            | Event::Ask { .. }
            | Event::TryAgain { .. }
            | Event::Fault(_)
            | Event::Start { .. } => {
                return None;
            }
        };
        let until = self.hosts[host.0].frozen_until;
        (until > self.now).then_some(until)
    }

    fn event(&mut self, event: Event) {
        if let Some(until) = self.is_frozen(&event) {
            return self.at(until, event);
        }
        match event {
            Event::Stream { id, way } => self.stream_due(id, way),
            Event::Seek { host, life } if self.lives(host, life) => self.seek(host),
            Event::OpenDeadline { host, life, stream } if self.lives(host, life) => self.open_deadline(host, stream),
            Event::Beat { host, life, stream } if self.lives(host, life) => self.beat(host, stream),
            Event::Worker { host, life } if self.lives(host, life) => self.worker_due(host),
            Event::Probed { host, life, answered_by } if self.lives(host, life) => self.probed(host, answered_by),
            Event::Engine { host, life, task, image, effect } => self.engine_did(host, life, task, image, effect),
            Event::ContainerEnds { host, task, code } => self.container_due(host, &task, code),
            Event::Leader { host, tenure } => self.leader_due(host, tenure),
            Event::CheckNodes { host, tenure } => self.check_nodes(host, tenure),
            Event::Round { host, tenure } => self.round(host, tenure),
            Event::Certificate { host, life, role } if self.lives(host, life) => self.has_certificate(host, role),
            Event::AskToJoin { host, life } if self.lives(host, life) => self.ask_to_join_again(host),
            Event::BeginAgain { host, life } if self.lives(host, life) => self.begin_again(host),
            Event::Place { host, life, what } if self.lives(host, life) => self.place_due(host, what),
            Event::Chore { host, life, chore } if self.lives(host, life) => self.chore_due(host, chore),
            Event::Leave { host, life } if self.lives(host, life) => self.leave(host),
            Event::Volumes { host, life, what } if self.lives(host, life) => self.volumes_due(host, what),
            Event::Automation { host, life, what } if self.lives(host, life) => self.automation_due(host, what),
            Event::Fault(fault) => self.fault(fault),
            Event::Join { host } => self.join(host),
            Event::Kernel { host } => self.kernel_due(host),
            Event::LeaseEnds { host, task } => self.lease_ends(host, &task),
            Event::FreezeEnds { number } => self.freeze_ends(number),
            Event::Ask { number, host, hops } => self.ask(number, host, hops),
            Event::TryAgain { number, attempt } => self.try_again(number, attempt),
            Event::Start { host } => self.boot(host),
            Event::Seek { .. }
            | Event::OpenDeadline { .. }
            | Event::Beat { .. }
            | Event::Worker { .. }
            | Event::Probed { .. }
            | Event::Certificate { .. }
            | Event::AskToJoin { .. }
            | Event::Place { .. }
            | Event::Chore { .. }
            | Event::Volumes { .. }
            | Event::Automation { .. }
            | Event::Leave { .. }
            | Event::BeginAgain { .. } => {}
        }
    }

    fn log_event(&mut self, event: LogEvent) {
        match event {
            LogEvent::Applied { host, index, events } => {
                let view = self.log.view(host);
                if !self.watch.has(index) {
                    for (detail, line) in self.names.read(&events) {
                        self.tell(detail, line);
                    }
                }
                self.follow_records(&view, Some(&events));
                let holds = self.watch.applied(host, index, &events, &view);
                self.check(holds);
                self.leader_sees(host, Some(&events));
                self.chores_see(host, Some(&events));
            }
            LogEvent::Resync { host, index } => {
                let view = self.log.view(host);
                self.follow_records(&view, None);
                self.watch.resync(host, index, &view);
                self.leader_sees(host, None);
                self.chores_see(host, None);
            }
            LogEvent::Leads { host, term, leads } => {
                if leads && let Err(violation) = self.watch.leads(host, term) {
                    self.violated(violation);
                }
                self.leadership(host, term, leads);
                self.chores_see(host, None);
            }
            LogEvent::Proposed { host, ticket, outcome } => self.proposed(host, ticket, &outcome),
            LogEvent::Changed { host, ticket, outcome } => self.members_changed(host, ticket, &outcome),
            LogEvent::Stopped { host, why } => {
                self.tell(Detail::Story, format!("{host} takes no part in consensus any more: {why}"));
                if why.contains("damaged") {
                    self.violated(format!("{host} cannot read what it wrote: {why}"));
                }
                let term = self.leader(host).map(|l| l.term);
                if let Some(daemon) = &mut self.hosts[host.0].daemon {
                    daemon.log_stopped = true;
                }
                if let Some(term) = term {
                    self.leadership(host, term, false);
                }
                let life = self.hosts[host.0].life;
                self.after(BEGIN_AGAIN, Event::BeginAgain { host, life });
            }
        }
    }

    pub(crate) fn check(&mut self, holds: Holds) {
        if let Err(violation) = holds {
            self.violated(violation);
        }
    }

    pub(crate) fn violated(&mut self, violation: String) {
        self.tell(Detail::Story, format!("VIOLATED {violation}"));
        let host = self.all_managers().first().copied().unwrap_or(HostId(0));
        for line in self.names.state(&self.log.view(host)) {
            self.tell(Detail::Step, line);
        }
        self.violation.get_or_insert(violation);
    }

    fn proposed(&mut self, host: HostId, ticket: Ticket, outcome: &Result<u64, Failure>) {
        match self.asked.remove(&ticket) {
            Some(Asker::Leader { host: asker, term }) => self.leader_wrote(asker, term, ticket, outcome),
            Some(Asker::Roster { host: asker }) => self.roster_wrote(asker, ticket, outcome),
            Some(Asker::Client { number, hops }) => self.answered(number, host, hops, outcome.clone()),
            Some(Asker::Chore) => self.chore_wrote(host, ticket, outcome.is_ok()),
            None => {}
        }
    }

    /// Starts the daemon.
    pub(crate) fn boot(&mut self, host: HostId) {
        let there = &mut self.hosts[host.0];
        if there.daemon.is_some() {
            return;
        }
        there.has_power = true;
        there.life += 1;
        there.daemon = Some(Daemon {
            agent: Agent::new(self.now, there.engine.found()),
            keeper: Keeper::default(),
            leader: None,
            log_stopped: false,
            asks_to_join: false,
            wanted_role: None,
            renews: false,
        });
        if there.life > 1 {
            if there.has_log {
                self.log.start(host);
            }
            self.tell(Detail::Story, format!("{host} starts"));
        }
        self.begin_chores(host);
        self.begin_automation(host);
        if self.hosts[host.0].is_outside {
            return;
        }
        self.take_assignments(host, false);
        self.seek(host);
        // Until its log is open, a manager does not know whether it votes.
        if self.hosts[host.0].has_log != (self.hosts[host.0].role == Role::Manager) {
            self.follow_role(host);
        }
        // Wait until its log is open.
        let life = self.hosts[host.0].life;
        self.after(JOIN_AGAIN, Event::AskToJoin { host, life });
    }

    pub(crate) fn crash(&mut self, host: HostId, how: Crash) {
        let there = &mut self.hosts[host.0];
        let Some(_) = there.daemon.take() else { return };
        there.frozen_until = Duration::ZERO;
        there.lose_unsaved_assignments(self.now);
        self.volumes.forget(host);
        self.log.freeze(host, Duration::ZERO);
        self.log.crash(host, how);
        match how {
            Crash::Process => {
                self.tell(Detail::Story, format!("{host}: the daemon is killed"));
                let held: Vec<(u64, bool)> = self
                    .streams
                    .iter()
                    .filter(|(_, s)| s.agent == host || s.manager == host)
                    .map(|(id, s)| (*id, s.agent == host))
                    .collect();
                // The kernel closes the process's connections.
                for (id, as_agent) in held {
                    if as_agent {
                        self.agent_closes(id);
                    }
                    if self.streams.get(&id).is_some_and(|s| s.manager == host && s.manager_open) {
                        self.manager_closes(id);
                    }
                }
            }
            Crash::Power => {
                self.hosts[host.0].has_power = false;
                let running: Vec<TaskId> = self.hosts[host.0].engine.running().cloned().collect();
                running.iter().for_each(|task| self.write_volumes(task));
                self.lose_freezes(host);
                self.lose_devices(host);
                let watch = &mut self.watch;
                self.hosts[host.0].engine.power_off(|task| watch.ended(task));
                std::mem::take(&mut self.hosts[host.0].placed).into_keys().for_each(|key| watch.left(&key));
                self.tell(Detail::Story, format!("{host}: the power fails"));
                // Nobody is notified; the other ends have to find out.
                for stream in self.streams.values_mut() {
                    stream.agent_open &= stream.agent != host;
                    stream.manager_open &= stream.manager != host;
                }
                self.streams.retain(|_, s| s.agent_open || s.manager_open);
            }
        }
    }
}

/// Delay before a manager restarts consensus that ended because of its disk (`member.rs`).
pub(crate) const BEGIN_AGAIN: Duration = Duration::from_secs(5);

/// Upper limit of the difference between two hosts' clocks since boot.
const RATES_PPM: usize = 5_000;

/// Returns the changes of `swarm init` and of the joins after it.
fn found(setup: &Setup, hosts: usize) -> Batch {
    let mut changes = membership::found(Cluster::new(ClusterId::from_bits(1)), &mut Dice::new(1));
    let empty = Store::new();
    let settings = Batch::new(Timestamp::ZERO, vec![storage::settings()]);
    changes.extend(empty.read().in_stored_form(settings).into_iter().flat_map(|stored| stored.changes));
    changes.extend((!setup.has_chores).then_some(Change::Migrate));
    for host in (0..hosts).map(HostId) {
        let role = if host.0 < setup.managers { Role::Manager } else { Role::Worker };
        let id = node_id(host, 0);
        let name = host.to_string();
        changes.extend(membership::admit(empty.read(), &id, role, Availability::Active, &name, Timestamp::ZERO));
        if role == Role::Manager {
            let manager = Some(manager_info(host, host.0 as u64 + 1));
            changes.push(Change::SetNodeManager { node_id: id, manager });
        }
    }
    let batch = Batch::new(Timestamp::ZERO, changes);
    if setup.has_chores { batch } else { batch.needing(skep_store::Format::NEWEST) }
}

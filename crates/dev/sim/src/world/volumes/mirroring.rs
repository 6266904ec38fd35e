//! Simulates the updates of a standby, which is a volume's copy on a second node. This module takes the steps that
//! `skep_agent::volumes::update` decides, and also plays the source node.
//!
//! One round of copying reads several volumes in turn, and the simulated containers write between two reads unless they
//! are frozen. So if the freeze does not last for the whole round, the standbys get data from different moments.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_agent::volumes::round::{Failure, Round};
use skep_agent::volumes::standby::{Group, granted_pause, groups};
use skep_agent::volumes::update::{Answer, Event, Step, Updates};
use skep_model::Timestamp;
use skep_model::data::volume::HostVolumes;

use super::disk::StandbyFolder;
use super::link::{Link, Obstacle, POLL};
use super::{Capture, CopyEvent, Folder, Stage, VolumeDue};
use crate::HostId;
use crate::node_ids::host_of;
use crate::trace::Detail;
use crate::world::World;

/// Time after which a home thaws if it hears nothing from the standby (`volumes/line.rs`).
const SILENCE_IN_FREEZE: Duration = Duration::from_secs(2);

/// The groups that a daemon updates.
pub(super) type Mirrors = BTreeMap<Group, Mirror>;

pub(super) struct Mirror {
    updates: Updates,
    /// Tells this group's timers from those of a cancelled one.
    number: u64,
    link: Link,
    /// Content of the standbys under the open journal. A crash loses it, as a rollback would.
    uncommitted: Vec<Capture>,
    /// Number of the freeze that the home holds for this update.
    freeze: Option<u64>,
}

pub(crate) struct UpdateDue {
    number: u64,
    work: Work,
    /// Time at which the work was first due.
    since: Duration,
}

#[derive(Clone)]
enum Work {
    Take(Step),
    /// A round's data arrives.
    Receive(Vec<Capture>),
    /// The home's answer arrives.
    Hear(Answer),
    Note(Event),
}

impl Work {
    fn failed(&self, failure: Failure) -> Event {
        match self {
            Self::Take(Step::Freeze) | Self::Hear(_) => Event::Answered(Answer::Failed(failure)),
            Self::Take(_) | Self::Receive(_) | Self::Note(_) => Event::Done(Err(failure)),
        }
    }
}

/// The event with which some work ends. It is `None` if later work brings the event.
type Outcome = Result<Option<Event>, Obstacle>;

const DONE: Event = Event::Done(Ok(()));

impl World {
    /// Begins and cancels the updates of groups, as the orders say.
    pub(super) fn follow_standby_orders(&mut self, host: HostId, disk: &HostVolumes) {
        let keeper = &mut self.volumes.keepers[host.0];
        let Some(orders) = &keeper.orders else { return };
        let wanted = groups(orders, disk);
        let mut known = std::mem::take(&mut keeper.mirrors);
        for group in wanted {
            let mirror = known.remove(&group).unwrap_or_else(|| self.begin_updates(host, &group));
            self.volumes.keepers[host.0].mirrors.insert(group, mirror);
        }
        for cancelled in known.values_mut() {
            self.end_freeze(cancelled);
        }
    }

    fn begin_updates(&mut self, host: HostId, group: &Group) -> Mirror {
        let (updates, step) = Updates::start(group.every, self.hosts[host.0].now(self.now));
        let (number, link) = (self.volumes.next_serial(), self.link_to(host_of(&group.home)));
        let mirror = Mirror { updates, number, link, uncommitted: Vec::new(), freeze: None };
        self.plan_update_within(host, &mirror, 50, Work::Take(step));
        mirror
    }

    fn plan_update(&mut self, host: HostId, mirror: &Mirror, delay: Duration, work: Work) {
        let due = UpdateDue { number: mirror.number, work, since: self.now + delay };
        self.plan_volumes(host, delay, VolumeDue::Update(due));
    }

    fn plan_update_within(&mut self, host: HostId, mirror: &Mirror, most_millis: u64, work: Work) {
        let delay = self.volumes.dice.millis(1, most_millis);
        self.plan_update(host, mirror, delay, work);
    }

    pub(super) fn update_due(&mut self, host: HostId, due: UpdateDue) {
        let found = self.volumes.keepers[host.0].mirrors.extract_if(.., |_, mirror| mirror.number == due.number).next();
        let Some((group, mut mirror)) = found else { return };
        let outcome = match due.work.clone() {
            Work::Take(step) => self.take_update_step(host, &group, &mut mirror, step),
            Work::Receive(captures) => {
                mirror.uncommitted = captures;
                self.check_arrival(host, mirror.link).map(|()| Some(DONE))
            }
            Work::Hear(answer) => self.check_link(host, mirror.link).map(|()| Some(Event::Answered(answer))),
            Work::Note(event) => Ok(Some(event)),
        };
        let event = match outcome.map_err(|obstacle| obstacle.failure_after(self.now - due.since)) {
            Ok(event) => event,
            Err(Some(failure)) => Some(due.work.failed(failure)),
            Err(None) => {
                self.plan_volumes(host, POLL, VolumeDue::Update(due));
                None
            }
        };
        if let Some(event) = event {
            let step = mirror.updates.note(event, self.hosts[host.0].now(self.now));
            self.plan_update(host, &mirror, Duration::ZERO, Work::Take(step));
        }
        self.volumes.keepers[host.0].mirrors.insert(group, mirror);
    }

    fn take_update_step(&mut self, host: HostId, group: &Group, mirror: &mut Mirror, step: Step) -> Outcome {
        match step {
            Step::Prepare => Ok(Some(Event::Prepared { are_whole: self.prepare_standbys(host, group) })),
            Step::AwaitTurn { .. } => Ok(Some(DONE)),
            Step::Connect => {
                self.undo_update(mirror);
                mirror.link = self.link_to(mirror.link.home);
                self.call_home(host, group, mirror).map(|_| Some(DONE))
            }
            Step::Begin => self.call_home(host, group, mirror).map(|_| Some(DONE)),
            Step::Copy(round) => self.send_round(host, group, mirror, round).map(|()| None),
            Step::Freeze => self.freeze_for_update(host, group, mirror).map(|()| None),
            // Without a freeze the home has read the round, and its answer is on the way.
            Step::GiveUp if mirror.freeze.is_some() => {
                self.end_freeze(mirror);
                Ok(Some(Event::Answered(Answer::Abandoned)))
            }
            Step::GiveUp | Step::StopRound | Step::Wait => Ok(None),
            Step::Commit { moment, .. } => {
                self.commit_update(host, mirror, moment);
                Ok(Some(DONE))
            }
            Step::Undo => {
                self.undo_update(mirror);
                Ok(Some(DONE))
            }
            Step::Rest { time, problem } => {
                if let Some(problem) = problem {
                    self.tell(Detail::Step, format!("{host}: an update of the standby fails: {problem}"));
                }
                self.plan_update(host, mirror, time, Work::Note(DONE));
                self.wake_volumes(host);
                Ok(None)
            }
        }
    }

    /// Returns true if all standbys are whole.
    fn prepare_standbys(&mut self, host: HostId, group: &Group) -> bool {
        let mut are_whole = true;
        for (name, marker) in &group.volumes {
            let folder = Folder { id: self.volumes.next_serial(), marker: Some(marker.clone()), ..Folder::default() };
            let standby = self.volumes.disks[host.0].standbys.entry(name.clone());
            are_whole &= standby.or_insert(StandbyFolder { folder, whole: None }).whole.is_some();
        }
        self.wake_volumes(host);
        are_whole
    }

    /// Checks that the home answers and has the grants. Returns the longest pause that they allow.
    fn call_home(&self, host: HostId, group: &Group, mirror: &Mirror) -> Result<Duration, Obstacle> {
        let home = mirror.link.home;
        self.check_link(host, mirror.link)?;
        if self.hosts[home.0].node_id != group.home {
            return Err(Obstacle::Failed(Failure::Broken("another node answers".to_owned())));
        }
        let orders = self.volumes.keepers[home.0].orders.as_ref();
        let pause = orders.and_then(|orders| granted_pause(orders, &self.hosts[host.0].node_id, &group.volumes));
        pause.ok_or_else(Obstacle::not_granted)
    }

    fn freeze_for_update(&mut self, host: HostId, group: &Group, mirror: &mut Mirror) -> Result<(), Obstacle> {
        let max_pause = self.call_home(host, group, mirror)?;
        // An engine in trouble thaws before the home has read the volumes.
        let lapses = self.volumes.dice.percent(self.engine_trouble);
        let limit = if lapses { Duration::ZERO } else { max_pause.min(SILENCE_IN_FREEZE) };
        mirror.freeze = Some(self.freeze(mirror.link.home, None, group.volumes.keys().cloned().collect(), limit));
        self.plan_update_within(host, mirror, 20, Work::Hear(Answer::Frozen));
        Ok(())
    }

    /// Thaws, and returns the home's verdict on the freeze.
    fn end_freeze(&mut self, mirror: &mut Mirror) -> Answer {
        match mirror.freeze.take().map(|number| self.thaw(number)) {
            Some(Ok(pause)) => Answer::Thawed { pause },
            Some(Err(reason)) => Answer::Failed(Failure::Final(reason)),
            None => Answer::Abandoned,
        }
    }

    fn send_round(&mut self, host: HostId, group: &Group, mirror: &mut Mirror, round: Round) -> Result<(), Obstacle> {
        let home = mirror.link.home;
        self.call_home(host, group, mirror)?;
        let mut captures = Vec::new();
        for name in group.volumes.keys() {
            captures.push(Capture::of(name, self.served_folder(home, name)?, self.now));
            self.let_write(home, std::slice::from_ref(name));
        }
        self.plan_update_within(host, mirror, 110, Work::Receive(captures));
        if round == Round::Last {
            let verdict = self.end_freeze(mirror);
            self.plan_update_within(host, mirror, 110, Work::Hear(verdict));
            self.spring_ambush(Stage::Mirroring, home, host);
        }
        Ok(())
    }

    fn undo_update(&mut self, mirror: &mut Mirror) {
        self.end_freeze(mirror);
        mirror.uncommitted.clear();
    }

    fn commit_update(&mut self, host: HostId, mirror: &mut Mirror, moment: Timestamp) {
        let captures = std::mem::take(&mut mirror.uncommitted);
        self.show(&CopyEvent::OneInstant { what: "the standbys of an update", copies: captures.iter().collect() });
        for capture in captures {
            let name = capture.name.clone();
            let Some(standby) = self.volumes.disks[host.0].standbys.get_mut(&name) else { continue };
            let old = std::mem::replace(&mut standby.folder.writes, capture.writes.clone());
            let holds = self.watch.copies(&CopyEvent::Mirrored { host, old: &old, new: &capture });
            let is_first = standby.whole.replace((capture, moment)).is_none();
            self.check(holds);
            let detail = if is_first { Detail::Story } else { Detail::Step };
            self.tell(detail, format!("{host} has a whole standby of {name}"));
        }
        self.spring_ambush(Stage::Mirrored, mirror.link.home, host);
    }

    /// Sets the standby aside, or deletes one that is not whole.
    pub(super) fn end_standby(&mut self, host: HostId, name: &str) {
        let Some(StandbyFolder { folder, whole }) = self.volumes.disks[host.0].standbys.remove(name) else { return };
        let clock = self.hosts[host.0].clock(self.now);
        if let Some(whole) = whole {
            self.volumes.ended_standbys.insert(folder.id, whole);
            self.volumes.disks[host.0].add_set_aside(name, folder, clock);
            self.spring_ambush(Stage::StandbyEnded, self.volumes.records.last_source(name).unwrap_or(host), host);
        }
    }
}

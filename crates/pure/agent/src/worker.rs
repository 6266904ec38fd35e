//! [`Worker`] runs the state machines of all tasks on one host. A machine is created when its task is assigned, and
//! dropped when nothing of the task is left.
//!
//! `Worker` itself makes the decisions that concern several tasks: when a task may start, and when it must give way to
//! its replacement.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use skep_model::data::volume::occupancy::HomeNotes;
use skep_model::data::volume::writers::PlainWriter;
use skep_model::services::storage::written_by;
use skep_model::services::task::{Task, TaskState};
use skep_model::services::task_error::{CUT_OFF, REPLACED};
use skep_model::worker::assignment::{AssignmentSet, TaskReport};
use skep_model::{TaskId, Timestamp};

use crate::fence::{may_run_until, until_told_again};
use crate::guard::Guards;
use crate::isolation::Isolation;
use crate::slot::{Found, Strays, waits_for};
use crate::spec::has_files;
use crate::task::{Effect, TaskEvent, TaskMachine};

/// Effects of one step, each with its task.
pub type Effects = Vec<(TaskId, Effect)>;

/// The present moment on both of the host's clocks.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    pub wall: Timestamp,
    /// Nobody can set this clock, so promises to other hosts are measured on it.
    pub since_boot: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct Worker {
    machines: BTreeMap<TaskId, TaskMachine>,
    strays: Strays,
    /// True once a manager has sent assignments to this daemon.
    is_told: bool,
    start_first: BTreeSet<TaskId>,
    guards: Guards,
    isolation: Isolation,
    homes: HomeNotes,
    /// Names of each task's volumes that have a home.
    homed: BTreeMap<TaskId, BTreeSet<String>>,
    plain_writers: Vec<PlainWriter>,
    /// The time of the host's boot, as the wall clock last implied it.
    booted_at: Option<Timestamp>,
}

impl Worker {
    /// `found` has all containers of tasks that exist on this host.
    pub fn new(found: Vec<Found>) -> Self {
        Self { strays: Strays::new(found), ..Self::default() }
    }

    /// Takes the whole present assignments after every change. Tasks that are not among them must leave.
    pub fn assign(&mut self, set: &AssignmentSet, now: Now, out: &mut Effects) {
        self.is_told = true;
        self.follow(set, now, out);
    }

    /// Takes assignments from the disk, which apply until a manager has sent new ones.
    pub fn resume(&mut self, saved: AssignmentSet, now: Now, out: &mut Effects) {
        self.follow(&until_told_again(saved), now, out);
    }

    fn follow(&mut self, set: &AssignmentSet, now: Now, out: &mut Effects) {
        self.follow_clock(now);
        self.start_first.clone_from(&set.start_first);
        self.homes.clone_from(&set.homes);
        self.homed.clone_from(&set.homed);
        self.guards.assign(&set.guards, now.since_boot);
        let own_node = set.tasks.values().next().and_then(|task| task.node_id.as_ref());
        let others = set.nodes.iter().filter(|(id, _)| Some(*id) != own_node);
        self.isolation.know(others.filter_map(|(id, _)| set.address_of(id)).collect());
        for (id, task) in &set.tasks {
            let is_stopping = !task.is_wanted() && !task.status.state.is_terminal();
            if let Some(machine) = self.machines.get_mut(id).filter(|machine| is_stopping && !machine.has_left()) {
                machine.set_drain(crate::drain::Drain::of(set, task));
            }
            match self.machines.get(id) {
                Some(machine) if machine.needs(task) => {
                    self.step(id, TaskEvent::Assigned(Box::new(Task::clone(task))), now, out);
                }
                Some(_) => {}
                None => self.add(task, out),
            }
        }
        for (id, input) in &set.pod_inputs {
            if let Some(period) = input.deadline
                && let Some(machine) = self.machines.get_mut(id)
            {
                machine.set_deadline(period);
            }
            if self.machines.get(id).is_some_and(|machine| machine.is_gated() != input.is_gated) {
                self.step(id, TaskEvent::Gated(input.is_gated), now, out);
            }
        }
        for id in &set.left {
            if self.machines.get(id).is_some_and(|machine| !machine.has_left()) {
                self.step(id, TaskEvent::Left, now, out);
            }
        }
        let gone: Vec<_> = self.machines.keys().filter(|id| !set.tasks.contains_key(*id)).cloned().collect();
        for id in gone {
            self.step(&id, TaskEvent::Withdrawn, now, out);
        }
        self.decide(now, out);
    }

    /// Moves the timers with a wall clock that was set, so that no retry waits for months and no grace period is cut.
    fn follow_clock(&mut self, now: Now) {
        let booted_at = now.wall.minus(now.since_boot);
        if let Some(before) = self.boot_by_former_clock(now) {
            let timers = self.machines.values_mut().flat_map(TaskMachine::timers).chain(self.strays.timers());
            timers.for_each(|at| *at = booted_at.plus(at.since(before)));
        }
        self.booted_at = Some(booted_at);
    }

    /// Returns `None` unless the wall clock was set since the timers last followed it.
    fn boot_by_former_clock(&self, now: Now) -> Option<Timestamp> {
        let booted_at = now.wall.minus(now.since_boot);
        self.booted_at.filter(|before| before.is_ahead_of(booted_at) || booted_at.is_ahead_of(*before))
    }

    fn add(&mut self, task: &Task, out: &mut Effects) {
        let mut machine = TaskMachine::new(task.clone());
        let mut effects = Vec::new();
        machine.begin(&mut effects);
        self.strays.adopt(&task.id);
        let replaced = self.machines.insert(task.id.clone(), machine);
        debug_assert!(replaced.is_none(), "task {} has two state machines", task.id);
        out.extend(effects.into_iter().map(|effect| (task.id.clone(), effect)));
    }

    /// Passes the result of an effect, or an event of a container, to the task's machine. Unknown tasks are skipped.
    pub fn handle(&mut self, id: &TaskId, event: TaskEvent, now: Now, out: &mut Effects) {
        self.follow_clock(now);
        if let TaskEvent::Removed(result) = &event {
            self.strays.removed(id, result.is_ok(), now.wall);
        }
        self.step(id, event, now, out);
        self.decide(now, out);
    }

    fn step(&mut self, id: &TaskId, event: TaskEvent, now: Now, out: &mut Effects) {
        let Some(machine) = self.machines.get_mut(id) else { return };
        let mut effects = Vec::new();
        machine.handle(event, now.wall, &mut effects);
        if effects.contains(&Effect::Forget) {
            self.machines.remove(id);
        }
        out.extend(effects.into_iter().map(|effect| (id.clone(), effect)));
    }

    /// Removes strays, evicts the tasks that must give way, and starts those that may.
    fn decide(&mut self, now: Now, out: &mut Effects) {
        self.follow_clock(now);
        if self.is_told {
            out.extend(self.strays.due(now.wall).into_iter().map(|id| (id, Effect::RemoveStray)));
        }
        let evict = |machine: &TaskMachine| Some((machine.task().id.clone(), self.eviction(machine, now)?));
        let evictions: Vec<_> = self.guarded().filter_map(evict).collect();
        for (id, event) in evictions {
            self.step(&id, event, now, out);
        }
        debug_assert!(self.guarded().all(|machine| self.eviction(machine, now).is_none()), "a task does not give way");
        let cleared = self.machines.iter().filter(|(_, machine)| self.may_start(machine, now));
        for id in cleared.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.step(&id, TaskEvent::Cleared, now, out);
        }
    }

    /// The machines that have a guard and are not evicted yet.
    fn guarded(&self) -> impl Iterator<Item = &TaskMachine> {
        self.guards.tasks().filter_map(|id| self.machines.get(id)).filter(|machine| !machine.is_evicted())
    }

    fn eviction(&self, machine: &TaskMachine, now: Now) -> Option<TaskEvent> {
        if self.guards.of(machine)?.is_replaced && machine.may_run() {
            return Some(TaskEvent::Evicted { grace: Duration::ZERO, reason: REPLACED });
        }
        let retreat = self.guards.retreat(machine)?;
        let is_due = self.isolation.is_cut_off(retreat.after, now.since_boot);
        is_due.then_some(TaskEvent::Evicted { grace: retreat.grace, reason: CUT_OFF })
    }

    fn may_start(&self, machine: &TaskMachine, now: Now) -> bool {
        let task = machine.task();
        let is_slot_free =
            || !self.strays.occupy_slot_of(task) && !self.machines.values().any(|other| waits_for(task, other));
        // An answer that comes before a manager's assignments does not confirm those from the disk.
        let answered = self.isolation.answered().filter(|_| self.is_told);
        // The assignments on disk have no secrets or configs, and a volume may have moved since they were saved.
        // A Kubernetes pod may have been replaced while its host was off.
        let needs_manager = || {
            task.spec.setup().is_some()
                || task.spec.containers().any(has_files)
                || (task.spec.pod.is_some() && written_by(&task.spec).next().is_some())
        };
        machine.wants_to_start()
            && (self.is_told || !needs_manager())
            && (self.start_first.contains(&task.id) || is_slot_free())
            && self.guards.allow_start(machine, answered, now.since_boot)
            && !self.meets_plain_writer(task)
    }

    fn meets_plain_writer(&self, task: &Task) -> bool {
        let obstacle = |name: &String| self.homes.get(name)?.obstacle(name, &task.service_name, &self.plain_writers);
        self.homed.get(&task.id).into_iter().flatten().any(|name| obstacle(name).is_some())
    }

    /// Takes the plain containers that run and can write to data. The caller calls [`Worker::due`] afterwards.
    pub fn note_plain_writers(&mut self, running: Vec<PlainWriter>) {
        self.plain_writers = running;
    }

    /// Wakes every machine whose time has come.
    pub fn due(&mut self, now: Now, out: &mut Effects) {
        self.follow_clock(now);
        let due = |m: &TaskMachine| m.wake_at().is_some_and(|at| at <= now.wall);
        let ids: Vec<_> = self.machines.iter().filter(|(_, m)| due(m)).map(|(id, _)| id.clone()).collect();
        for id in ids {
            self.step(&id, TaskEvent::Due, now, out);
        }
        self.decide(now, out);
    }

    /// Time until [`Worker::due`] and [`Worker::probes`] must be called next.
    pub fn rest(&self, now: Now) -> Option<Duration> {
        let retries = self.machines.values().filter_map(TaskMachine::wake_at).chain(self.strays.wake_at());
        let isolation = self.first_retreat().and_then(|after| self.isolation.wake_at(after));
        let wall = self.boot_by_former_clock(now).map_or(now.wall, |booted_at| booted_at.plus(now.since_boot));
        retries.map(|at| at.since(wall)).chain(isolation.map(|at| at.saturating_sub(now.since_boot))).min()
    }

    /// Silence of the leader after which the first task stops, if this host is cut off.
    fn first_retreat(&self) -> Option<Duration> {
        self.guarded().filter_map(|machine| self.guards.retreat(machine)).map(|retreat| retreat.after).min()
    }

    /// Records that a leader answered the heartbeat that was sent at `sent`. The caller reports the latest answer
    /// whenever it wakes. While [`Worker::awaits_answers`], it wakes for each one and calls [`Worker::due`].
    pub fn answered(&mut self, sent: Duration) {
        self.isolation.answer(sent);
    }

    /// Returns the addresses whose gossip port the caller must probe now. The result goes to [`Worker::probed`].
    pub fn probes(&mut self, now: Now) -> Option<Vec<Ipv4Addr>> {
        let needed_after = self.first_retreat()?;
        self.isolation.begin_round(needed_after, now.since_boot)
    }

    /// Takes the result of the last probes: an address that answered, if any did.
    pub fn probed(&mut self, answered_by: Option<Ipv4Addr>, now: Now, out: &mut Effects) {
        self.isolation.end_round(answered_by);
        self.decide(now, out);
    }

    /// The task, with the status that was last reported.
    pub fn task(&self, id: &TaskId) -> Option<&Task> {
        self.machines.get(id).map(TaskMachine::task)
    }

    pub fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.machines.values().map(TaskMachine::task)
    }

    /// Reports to send at the start of a session, because those of the last one may have been lost.
    pub fn reports(&self) -> Vec<TaskReport> {
        let report = |t: &Task| TaskReport { task_id: t.id.clone(), status: t.status.clone() };
        self.tasks().filter(|t| t.status.state > TaskState::Assigned).map(report).collect()
    }

    /// The container of a task, once it exists.
    pub fn container_id(&self, id: &TaskId) -> Option<&str> {
        self.machines.get(id).map(TaskMachine::container_id).filter(|id| !id.is_empty())
    }

    /// Returns true if some task needs a lease, or its guard holds it back. Otherwise an answered heartbeat need not
    /// wake the caller.
    pub fn awaits_answers(&self) -> bool {
        let has_leases = self.tasks().any(|task| task.stop_after().is_some() && !task.status.state.is_terminal());
        has_leases || self.guarded().any(TaskMachine::wants_to_start)
    }

    /// Returns the leases that an answered heartbeat extends: the task, its container, and until when it may run.
    /// `sent` is the time at which the heartbeat was sent.
    pub fn leases(&self, sent: Duration) -> Vec<(&Task, &str, Duration)> {
        let mut leases = Vec::new();
        for machine in self.machines.values().filter(|machine| !machine.task().status.state.is_terminal()) {
            if let Some(until) = may_run_until(machine.task(), sent) {
                leases.extend(machine.leased_ids().into_iter().map(|id| (machine.task(), id, until)));
            }
        }
        leases
    }
}

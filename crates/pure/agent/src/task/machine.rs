//! The transitions of a task's state machine.

mod check;
mod deadline;
mod pod;

use std::time::Duration;

use skep_model::Timestamp;
use skep_model::services::service::PortConfig;
use skep_model::services::task::{ContainerStatus, Task, TaskState, TaskStatus};
use skep_model::services::task_end::LOST_WITH_HOST;
use skep_model::services::task_error::{DEADLINE_EXCEEDED, UNHEALTHY};

use super::{
    ContainerFacts, Drain, Effect, Exit, Health, KILL_MARGIN, LEAVE_TIMEOUT, Observation, RETRY_DELAY, Started,
    TaskEvent, earlier,
};
use crate::pod::PodMachine;

/// State of the container, as far as this machine knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Nothing is known yet. An observation is under way, or will be repeated.
    Observing,
    Pulling,
    Creating,
    /// Created, but not started.
    Ready,
    Starting,
    /// Started. If it has a health check, it may not be healthy yet.
    Up,
    /// To be stopped as soon as no host sends it new connections.
    Leaving,
    Stopping,
    /// Its process has ended for good. The container may still exist, for its logs.
    Ended,
    Removing,
    Gone,
}

/// A stop that this host decided by itself.
#[derive(Clone, Copy, Debug)]
struct Eviction {
    grace: Duration,
    reason: &'static str,
}

/// State machine of one task on this host.
#[derive(Clone, Debug)]
pub struct TaskMachine {
    task: Task,
    phase: Phase,
    withdrawn: bool,
    /// The task was running, so hosts may have sent it connections.
    served: bool,
    /// No host sends it new connections any more.
    left: bool,
    drain: Drain,
    container_id: String,
    /// It is being stopped because it became unhealthy.
    unhealthy: bool,
    eviction: Option<Eviction>,
    has_shared_volume: bool,
    wake_at: Option<Timestamp>,
    pod: Option<Box<PodMachine>>,
    pacing: pod::Pacing,
    checks: check::Checks,
    deadline: deadline::Deadline,
}

impl TaskMachine {
    pub fn new(task: Task) -> Self {
        Self {
            pod: PodMachine::of(&task),
            pacing: pod::Pacing::default(),
            checks: check::Checks::default(),
            deadline: deadline::Deadline::of(&task),
            task,
            phase: Phase::Observing,
            withdrawn: false,
            served: false,
            left: false,
            drain: Drain::SHORT,
            container_id: String::new(),
            unhealthy: false,
            eviction: None,
            has_shared_volume: false,
            wake_at: None,
        }
    }

    /// The task, with the status that was last reported.
    pub fn task(&self) -> &Task {
        &self.task
    }

    pub(crate) fn set_drain(&mut self, drain: Drain) {
        self.drain = drain;
    }

    pub fn has_left(&self) -> bool {
        self.left
    }

    pub fn container_id(&self) -> &str {
        &self.container_id
    }

    /// The containers that need a lease.
    pub(crate) fn leased_ids(&self) -> Vec<&str> {
        match &self.pod {
            Some(pod) => pod.running_ids().collect(),
            None => Vec::from_iter(Some(self.container_id()).filter(|id| !id.is_empty())),
        }
    }

    pub(crate) fn has_shared_volume(&self) -> bool {
        self.has_shared_volume
    }

    pub(crate) fn is_evicted(&self) -> bool {
        self.eviction.is_some()
    }

    /// Whether the task, or a container of its pod, starts as soon as it gets [`TaskEvent::Cleared`].
    pub(crate) fn wants_to_start(&self) -> bool {
        let has_container_to_start = self.phase == Phase::Ready || self.pod_wants_to_start();
        has_container_to_start && self.task.desired_state >= TaskState::Running && !self.must_stop()
    }

    /// Whether the container runs, is being started, or has not been observed yet.
    pub(crate) fn may_run(&self) -> bool {
        match self.phase {
            Phase::Observing | Phase::Starting | Phase::Up | Phase::Leaving | Phase::Stopping => true,
            Phase::Pulling | Phase::Creating | Phase::Ready | Phase::Ended | Phase::Removing | Phase::Gone => false,
        }
    }

    /// Whether the container may still run, although the task should stop or counts as ended.
    pub(crate) fn is_on_its_way_out(&self) -> bool {
        self.may_run() && (self.must_stop() || self.task.status.state.is_terminal())
    }

    /// Time at which the machine needs a [`TaskEvent::Due`].
    pub fn wake_at(&self) -> Option<Timestamp> {
        earlier(earlier(self.wake_at, self.pod_wake_at()), self.deadline_at())
    }

    /// The times of its retries, delays and grace periods.
    pub(crate) fn timers(&mut self) -> impl Iterator<Item = &mut Timestamp> {
        self.wake_at.iter_mut().chain(self.pod.iter_mut().flat_map(|pod| pod.timers()))
    }

    /// Starts with an observation. The caller calls this once, after `new`.
    pub fn begin(&mut self, out: &mut Vec<Effect>) {
        out.push(Effect::Observe);
    }

    pub fn handle(&mut self, event: TaskEvent, now: Timestamp, out: &mut Vec<Effect>) {
        let state_before = self.task.status.state;
        let earlier_effects = out.len();
        self.react(event, now, out);
        self.advance_pod(now, out);
        debug_assert!(self.task.status.state >= state_before, "a task's status fell from {state_before:?}: {self:?}");
        self.assert_consistent(&out[earlier_effects..]);
        self.enforce_deadline(now, out);
    }

    /// Checks what must hold after every event, in tests and in the simulator. `effects` are those of the event.
    fn assert_consistent(&self, effects: &[Effect]) {
        match self.phase {
            Phase::Ready | Phase::Up => debug_assert!(!self.must_stop(), "an unwanted task is left alone: {self:?}"),
            Phase::Leaving | Phase::Stopping => {
                debug_assert!(self.wake_at.is_some(), "a stop has no deadline: {self:?}")
            }
            Phase::Ended | Phase::Removing | Phase::Gone => {
                debug_assert!(self.task.status.state.is_terminal(), "a task's end is not reported: {self:?}");
            }
            Phase::Observing | Phase::Pulling | Phase::Creating | Phase::Starting => {}
        }
        debug_assert!(!(effects.contains(&Effect::Start) && self.must_stop()), "an unwanted task starts: {self:?}");
        debug_assert!(!(effects.contains(&Effect::Remove) && self.may_run()), "a running task is removed: {self:?}");
    }

    fn react(&mut self, event: TaskEvent, now: Timestamp, out: &mut Vec<Effect>) {
        match event {
            TaskEvent::Assigned(task) => self.reassigned(*task, now, out),
            TaskEvent::Withdrawn => {
                self.withdrawn = true;
                self.settle(now, out);
            }
            TaskEvent::Left => {
                self.left = true;
                self.settle(now, out);
            }
            TaskEvent::Cleared if self.pod_wants_to_start() => {
                out.extend(self.pod.iter_mut().flat_map(|pod| pod.start()).map(Effect::Pod))
            }
            TaskEvent::Cleared if self.wants_to_start() => self.start(now, out),
            TaskEvent::Cleared => {}
            TaskEvent::Gated(is_gated) => self.pod.iter_mut().for_each(|pod| pod.is_gated = is_gated),
            TaskEvent::Evicted { grace, reason } => self.evict(Eviction { grace, reason }, now, out),
            TaskEvent::HasSharedVolume => self.has_shared_volume = true,
            TaskEvent::Observed(observation) => self.observed(observation, now, out),
            TaskEvent::Pulled(result) => self.pulled(result, now, out),
            TaskEvent::Created(result) => self.created(result, now, out),
            TaskEvent::Started(result) => self.started(result, now, out),
            TaskEvent::Exited(exit) => self.exited(&exit, now, out),
            TaskEvent::HealthChanged(health) => self.health(health, now, out),
            TaskEvent::Checked(result) => self.checked(result, now, out),
            TaskEvent::StopFailed(_) if self.phase == Phase::Stopping => self.wake_at = Some(now.plus(RETRY_DELAY)),
            TaskEvent::StopFailed(_) => {}
            TaskEvent::Removed(result) => self.removed(result, now, out),
            TaskEvent::Pod(event) => self.pod_event(event, now),
            TaskEvent::Due => self.due(now, out),
        }
    }

    /// Takes the desired state, the grace period and a newer status. The rest of a task never changes.
    fn reassigned(&mut self, task: Task, now: Timestamp, out: &mut Vec<Effect>) {
        self.withdrawn = false;
        self.task.desired_state = self.task.desired_state.max(task.desired_state);
        if let Some(grace) = self.new_grace(&task) {
            self.set_grace(grace, now);
        }
        if let Some((pod, failures)) = self.pod.as_mut().zip(task.failures_in_place()) {
            pod.recall(failures);
        }
        if self.is_behind(&task.status) {
            self.task.status = task.status;
        }
        self.settle(now, out);
    }

    fn new_grace(&self, task: &Task) -> Option<Duration> {
        task.deletion_grace.filter(|asked| self.task.deletion_grace.is_none_or(|known| *asked < known))
    }

    fn set_grace(&mut self, grace: Duration, now: Timestamp) {
        self.task.deletion_grace = Some(grace);
        if let Some(pod) = &mut self.pod {
            pod.share_grace(grace);
        }
        self.hasten_kill(grace, now);
    }

    /// A task that is stopping has its signal already, so a shorter grace period only brings its kill forward.
    fn hasten_kill(&mut self, grace: Duration, now: Timestamp) {
        if self.phase == Phase::Stopping {
            self.wake_at = earlier(self.wake_at, Some(now.plus(grace)));
        }
    }

    /// Whether an assignment of the task has something that the machine does not know yet.
    pub fn needs(&self, task: &Task) -> bool {
        self.withdrawn
            || task.desired_state > self.task.desired_state
            || self.new_grace(task).is_some()
            || self.is_behind(&task.status)
    }

    /// Whether the leader has a status that this machine has not reported. For a pod it may be an earlier daemon's.
    fn is_behind(&self, known: &TaskStatus) -> bool {
        let own = &self.task.status;
        // During an upgrade the leader stores less than was reported, and would do so with each repetition.
        let is_abridged = || {
            let mut abridged = own.pod.clone();
            abridged.iter_mut().for_each(|pod| pod.drop_details());
            known.pod == abridged
        };
        let has_other_pod = known.sequence() >= own.sequence() && known.pod != own.pod && !is_abridged();
        known.state > own.state || (known.state == own.state && has_other_pod)
    }

    /// A pod may have become ready under an earlier daemon.
    fn has_served(&self) -> bool {
        let is_running_pod = self.pod.is_some() && self.task.status.state == TaskState::Running;
        self.served || (is_running_pod && !self.task.networks.is_empty())
    }

    fn may_have_clients(&self) -> bool {
        self.has_served() && !self.left && !self.withdrawn && !self.is_evicted() && !self.deadline.has_passed
    }

    fn must_stop(&self) -> bool {
        self.withdrawn || self.is_evicted() || self.deadline.has_passed || !self.task.is_wanted()
    }

    /// Takes the next step of the present phase, if there is one.
    fn settle(&mut self, now: Timestamp, out: &mut Vec<Effect>) {
        match self.phase {
            Phase::Pulling if self.must_stop() && self.wake_at.is_some() => {
                self.end(TaskState::Shutdown, "shutdown", "", now, out)
            }
            // Wait for the result of the last effect.
            Phase::Observing | Phase::Pulling | Phase::Creating | Phase::Starting => {}
            Phase::Ready if self.must_stop() => self.end(TaskState::Shutdown, "shutdown", "", now, out),
            Phase::Ready => {}
            Phase::Up if self.must_stop() && self.may_have_clients() => {
                self.phase = Phase::Leaving;
                self.wake_at = Some(now.plus(LEAVE_TIMEOUT));
            }
            Phase::Up if self.must_stop() => self.stop(now, out),
            Phase::Leaving if !self.may_have_clients() => self.stop(now, out),
            Phase::Up | Phase::Leaving | Phase::Stopping => {}
            Phase::Ended if self.withdrawn => {
                self.phase = Phase::Removing;
                out.push(Effect::Remove);
            }
            Phase::Ended | Phase::Removing | Phase::Gone => {}
        }
    }

    fn start(&mut self, now: Timestamp, out: &mut Vec<Effect>) {
        self.phase = Phase::Starting;
        // A task with a health check stays in this state, and users look for its container.
        self.name_container();
        self.report(TaskState::Starting, "starting", "", now, out);
        out.push(Effect::Start);
    }

    fn name_container(&mut self) {
        self.task.status.container =
            Some(ContainerStatus { container_id: self.container_id.clone(), ..ContainerStatus::default() });
    }

    fn stop(&mut self, now: Timestamp, out: &mut Vec<Effect>) {
        let grace = self.eviction.map_or_else(|| self.task.stop_grace_period(), |eviction| eviction.grace);
        let is_orderly = !self.withdrawn && !self.unhealthy && !self.is_evicted();
        let drain = if self.has_served() && is_orderly { self.drain } else { Drain::default() };
        // The engine rounds the grace period up to whole seconds, which an eviction has no time for.
        let margin = if self.is_evicted() { Duration::ZERO } else { KILL_MARGIN };
        self.phase = Phase::Stopping;
        self.wake_at = Some(now.plus(drain.limit).plus(grace).plus(margin));
        match &mut self.pod {
            Some(pod) => pod.stop(drain),
            None => out.push(Effect::Stop { drain, grace }),
        }
    }

    fn evict(&mut self, eviction: Eviction, now: Timestamp, out: &mut Vec<Effect>) {
        self.eviction = Some(eviction);
        self.hasten_kill(eviction.grace, now);
        self.settle(now, out);
    }

    fn observed(&mut self, observation: Observation, now: Timestamp, out: &mut Vec<Effect>) {
        if self.phase != Phase::Observing {
            return;
        }
        match observation {
            Observation::Unknown => self.wake_at = Some(now.plus(RETRY_DELAY)),
            Observation::Absent => self.absent(now, out),
            Observation::Known { container_id, state } => {
                self.container_id = container_id;
                match state {
                    // The task is over, so its container is not started any more.
                    ContainerFacts::Created if self.task.status.state.is_terminal() => self.ended(now, out),
                    // A power failure has undone the record of its start, and may have cut its files short.
                    ContainerFacts::Created
                        if self.task.status.state == TaskState::Running && !self.outlasts_reboots() =>
                    {
                        self.phase = Phase::Up;
                        self.exited(&Exit { code: LOST_WITH_HOST, cause: String::new() }, now, out);
                    }
                    ContainerFacts::Created => self.ready(now, out),
                    ContainerFacts::Running { pid, health, host_ports, addresses } => {
                        out.push(Effect::Wait);
                        let checked = health.is_some_and(|h| h != Health::Healthy);
                        let started =
                            Started { pid, has_health_check: checked, host_ports, addresses, ..Started::default() };
                        self.up(started, now, out);
                    }
                    ContainerFacts::Exited(exit) => {
                        self.phase = Phase::Up;
                        self.exited(&exit, now, out);
                    }
                }
            }
        }
    }

    /// There is no container. Creates one, unless the task is over.
    fn absent(&mut self, now: Timestamp, out: &mut Vec<Effect>) {
        if self.task.status.state.is_terminal() {
            self.ended(now, out);
        } else if self.must_stop() {
            self.end(TaskState::Shutdown, "shutdown", "", now, out);
        } else if self.task.status.state >= TaskState::Starting {
            let error = format!("No such container: {}", self.task.name());
            let message = self.task.status.message.clone();
            self.end(TaskState::Failed, &message, &error, now, out);
        } else {
            self.report(TaskState::Accepted, "accepted", "", now, out);
            self.report(TaskState::Preparing, "preparing", "", now, out);
            self.phase = Phase::Pulling;
            out.push(Effect::Pull);
        }
    }

    fn pulled(&mut self, result: Result<(), String>, now: Timestamp, out: &mut Vec<Effect>) {
        if self.phase != Phase::Pulling {
            return;
        }
        match result {
            _ if self.must_stop() => self.end(TaskState::Shutdown, "shutdown", "", now, out),
            Ok(()) => {
                self.phase = Phase::Creating;
                out.push(Effect::Create);
            }
            Err(error) if self.waits_for_images() => self.pull_later(&error, now, out),
            Err(error) => self.end(TaskState::Rejected, "preparing", &error, now, out),
        }
    }

    fn created(&mut self, result: Result<String, String>, now: Timestamp, out: &mut Vec<Effect>) {
        if self.phase != Phase::Creating {
            return;
        }
        match result {
            Ok(container_id) => {
                self.container_id = container_id;
                self.ready(now, out);
            }
            Err(_) if self.must_stop() => self.end(TaskState::Shutdown, "shutdown", "", now, out),
            Err(error) => self.end(TaskState::Rejected, "preparing", &error, now, out),
        }
    }

    fn ready(&mut self, now: Timestamp, out: &mut Vec<Effect>) {
        self.phase = Phase::Ready;
        if self.task.spec.container.extras.as_ref().is_some_and(|extras| extras.is_attached) {
            self.name_container();
        }
        if !self.must_stop() {
            self.report(TaskState::Ready, "prepared", "", now, out);
        }
        self.settle(now, out);
    }

    fn started(&mut self, result: Result<Started, String>, now: Timestamp, out: &mut Vec<Effect>) {
        if self.phase != Phase::Starting {
            return;
        }
        match result {
            Ok(started) => self.up(started, now, out),
            Err(_) if self.must_stop() => self.end(TaskState::Shutdown, "shutdown", "", now, out),
            Err(error) => self.end(TaskState::Failed, "starting", &error, now, out),
        }
    }

    /// Returns the only TCP port among `exposed`, or else the one that was reported before.
    fn exposed_port(&self, exposed: &[String]) -> Option<u16> {
        let mut ports = exposed.iter().filter_map(|port| port.strip_suffix("/tcp")?.parse().ok());
        let only = ports.next().filter(|_| ports.next().is_none());
        only.or(self.task.status.container.as_ref().and_then(|container| container.exposed_port))
    }

    fn up(&mut self, started: Started, now: Timestamp, out: &mut Vec<Effect>) {
        self.phase = Phase::Up;
        let container_id = self.container_id.clone();
        let exposed_port = self.exposed_port(&started.exposed_ports);
        // A daemon that adopts the container has them only from the earlier report.
        let anonymous_volumes = match &self.task.status.container {
            Some(reported) if started.anonymous_volumes.is_empty() => reported.anonymous_volumes.clone(),
            Some(_) | None => started.anonymous_volumes.clone(),
        };
        let reported_image = || self.task.status.container.as_ref()?.unpublished_image.clone();
        let unpublished_image = started.unpublished_image.or_else(reported_image);
        self.task.status.container = Some(ContainerStatus {
            container_id,
            pid: started.pid,
            exit_code: 0,
            exposed_port,
            anonymous_volumes,
            hidden_files: started.hidden_files,
            unpublished_image,
        });
        self.task.status.host_ports = host_ports(started.host_ports);
        self.task.status.addresses = started.addresses;
        if started.has_health_check || self.pod.is_some() {
            self.report(TaskState::Starting, "starting", "", now, out);
        } else {
            self.runs(now, out);
        }
        self.settle(now, out);
    }

    fn runs(&mut self, now: Timestamp, out: &mut Vec<Effect>) {
        self.served = !self.task.networks.is_empty();
        self.report(TaskState::Running, "started", "", now, out);
    }

    fn health(&mut self, health: Health, now: Timestamp, out: &mut Vec<Effect>) {
        if self.phase != Phase::Up {
            return;
        }
        match health {
            Health::Starting => {}
            Health::Healthy => self.runs(now, out),
            Health::Unhealthy if self.survives_check() => {}
            Health::Unhealthy => {
                self.unhealthy = true;
                self.stop(now, out);
            }
        }
    }

    fn exited(&mut self, exit: &Exit, now: Timestamp, out: &mut Vec<Effect>) {
        match self.phase {
            // `Exited` may arrive before `Started`.
            Phase::Starting | Phase::Up | Phase::Leaving | Phase::Stopping => {}
            Phase::Observing
            | Phase::Pulling
            | Phase::Creating
            | Phase::Ready
            | Phase::Ended
            | Phase::Removing
            | Phase::Gone => return,
        }
        let pid = self.task.status.container.as_ref().map_or(0, |c| c.pid);
        let container_id = self.container_id.clone();
        let exposed_port = self.exposed_port(&[]);
        self.task.status.container = Some(ContainerStatus {
            container_id,
            pid,
            exit_code: exit.code,
            exposed_port,
            ..ContainerStatus::default()
        });
        let message = "started";
        if self.must_stop() && !self.unhealthy {
            let reason = self.eviction.map_or("", |eviction| eviction.reason);
            self.end(TaskState::Shutdown, "shutdown", reason, now, out);
        } else if self.unhealthy {
            let error = format!("task: non-zero exit ({}): {UNHEALTHY}", exit.code);
            self.end(TaskState::Failed, message, &error, now, out);
        } else if exit.code == 0 && exit.cause.is_empty() {
            self.end(TaskState::Complete, "finished", "", now, out);
        } else {
            let cause = if exit.cause.is_empty() { String::new() } else { format!(": {}", exit.cause) };
            let error = format!("task: non-zero exit ({}){cause}", exit.code);
            self.end(TaskState::Failed, message, &error, now, out);
        }
    }

    fn end(&mut self, state: TaskState, message: &str, error: &str, now: Timestamp, out: &mut Vec<Effect>) {
        let (state, error) =
            if self.deadline.has_passed { (TaskState::Failed, DEADLINE_EXCEEDED) } else { (state, error) };
        self.report(state, message, error, now, out);
        self.ended(now, out);
    }

    fn ended(&mut self, now: Timestamp, out: &mut Vec<Effect>) {
        self.phase = Phase::Ended;
        self.wake_at = None;
        self.settle(now, out);
    }

    fn removed(&mut self, result: Result<(), String>, now: Timestamp, out: &mut Vec<Effect>) {
        if self.phase != Phase::Removing {
            return;
        }
        match result {
            Ok(()) => {
                self.phase = Phase::Gone;
                self.wake_at = None;
                out.push(Effect::Forget);
            }
            Err(_) => self.wake_at = Some(now.plus(RETRY_DELAY)),
        }
    }

    fn due(&mut self, now: Timestamp, out: &mut Vec<Effect>) {
        if self.wake_at.is_none_or(|at| at > now) {
            return;
        }
        self.wake_at = None;
        match self.phase {
            Phase::Observing => out.push(Effect::Observe),
            Phase::Leaving => self.stop(now, out),
            Phase::Stopping => {
                self.wake_at = Some(now.plus(KILL_MARGIN));
                match &mut self.pod {
                    Some(pod) => pod.kill(),
                    None => out.push(Effect::Kill),
                }
            }
            Phase::Removing => out.push(Effect::Remove),
            Phase::Pulling => out.push(Effect::Pull),
            Phase::Creating | Phase::Ready | Phase::Starting | Phase::Up | Phase::Ended | Phase::Gone => {}
        }
    }

    /// Reports a state. States only rise, a final state is final, and nothing is reported twice.
    fn report(&mut self, state: TaskState, message: &str, error: &str, now: Timestamp, out: &mut Vec<Effect>) {
        if state <= self.task.status.state || self.task.status.state.is_terminal() {
            return;
        }
        let check = if self.unhealthy { self.checks.latest.clone() } else { None };
        let status = &mut self.task.status;
        *status = TaskStatus {
            state,
            at: now,
            message: message.into(),
            error: error.into(),
            container: status.container.take(),
            host_ports: std::mem::take(&mut status.host_ports),
            addresses: std::mem::take(&mut status.addresses),
            pod: status.pod.take(),
            check,
        };
        out.push(Effect::Report(status.clone()));
    }
}

fn host_ports(mut ports: Vec<PortConfig>) -> Vec<PortConfig> {
    ports.sort();
    ports
}

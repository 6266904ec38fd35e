//! The loop that runs this host's tasks. It feeds events to each task's state machine, and starts the actions that the
//! state machine asks for, such as creating a container.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use skep_agent::spec::NodeFacts;
use skep_agent::task::{Effect, TaskEvent};
use skep_agent::worker::{Effects, Now, Worker};
use skep_model::services::task::TaskState;
use skep_model::{NodeId, TaskId};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::act::Act;

use super::executor::{Executor, TaskContext};
use super::peers::first_to_answer;
use super::reports::SharedReports;
use super::session::Assignments;
use super::volume_gate::VolumeGate;
use crate::hostname::Hostname;

/// Limit of containers that are created or started at once; more would only delay each other.
const HEAVY_AT_ONCE: usize = 8;
/// Capacity for results on their way to the state machines.
const RESULTS: usize = 1024;

pub(crate) struct WorkerLoop {
    executor: Arc<dyn Executor>,
    reports: Arc<SharedReports>,
    names: (NodeId, Hostname),
    worker: Worker,
    context: Arc<TaskContext>,
    gate: VolumeGate,
    assignments: watch::Receiver<Option<Assignments>>,
    /// Volumes with a home, by task, from the same assignments as the worker's tasks.
    homed: BTreeMap<TaskId, BTreeSet<String>>,
    heavy: Arc<Semaphore>,
    results: mpsc::Sender<(TaskId, TaskEvent)>,
    /// Time since boot at which the last answered heartbeat was sent.
    answered: watch::Receiver<Option<Duration>>,
    /// Effects that are being carried out. They are never cut off: half a start would leave mounts and links behind.
    running: TaskTracker,
    cancel: CancellationToken,
}

/// The reason why the loop woke up.
enum Wakeup {
    Assignments,
    Answer,
    Occupants,
    Task(TaskId, TaskEvent),
    Probed(Option<Ipv4Addr>),
    Due,
}

fn now() -> Now {
    Now { wall: crate::clock::now(), since_boot: skep_os::clock::since_boot() }
}

impl WorkerLoop {
    pub(crate) async fn run(
        executor: Arc<dyn Executor>,
        reports: Arc<SharedReports>,
        names: (NodeId, Hostname),
        mut assignments: watch::Receiver<Option<Assignments>>,
        mut answered: watch::Receiver<Option<Duration>>,
        cancel: CancellationToken,
    ) {
        let (results, mut events) = mpsc::channel(RESULTS);
        let context = TaskContext {
            node: facts(&names),
            secrets: BTreeMap::new(),
            configs: BTreeMap::new(),
            networks: BTreeMap::new(),
        };
        let gate = VolumeGate::new(executor.clone(), assignments.clone(), cancel.clone());
        let worker = Worker::new(executor.found().await);
        let mut this = Self {
            executor,
            reports,
            names,
            worker,
            context: Arc::new(context),
            gate,
            assignments: assignments.clone(),
            homed: BTreeMap::new(),
            heavy: Arc::new(Semaphore::new(HEAVY_AT_ONCE)),
            results,
            answered: answered.clone(),
            running: TaskTracker::new(),
            cancel: cancel.clone(),
        };
        let mut effects = Effects::new();
        this.take_assignments(&mut assignments, &mut effects);
        let mut probes = JoinSet::new();
        let mut occupants = this.executor.occupants();
        occupants.mark_changed();
        loop {
            this.perform(std::mem::take(&mut effects));
            if let Some(addresses) = this.worker.probes(now()) {
                probes.spawn(first_to_answer(this.executor.hosts_network(), addresses));
            }
            let rest = this.worker.rest(now());
            let wakeup = tokio::select! {
                () = cancel.cancelled() => break,
                changed = assignments.changed() => match changed {
                    Ok(()) => Wakeup::Assignments,
                    Err(_) => break,
                },
                changed = answered.changed(), if this.worker.awaits_answers() => match changed {
                    Ok(()) => Wakeup::Answer,
                    Err(_) => break,
                },
                Ok(()) = occupants.changed() => Wakeup::Occupants,
                Some((task_id, event)) = events.recv() => Wakeup::Task(task_id, event),
                Some(Ok(answered_by)) = probes.join_next() => Wakeup::Probed(answered_by),
                () = tokio::time::sleep(rest.unwrap_or_default()), if rest.is_some() => Wakeup::Due,
            };
            if matches!(wakeup, Wakeup::Occupants) || occupants.has_changed().unwrap_or(false) {
                this.worker.note_plain_writers(occupants.borrow_and_update().plain().cloned().collect());
            }
            // An answer confirms the assignments that came before it, so it is read first and reported last.
            let sent = *answered.borrow();
            if matches!(wakeup, Wakeup::Assignments) || assignments.has_changed().unwrap_or(false) {
                this.take_assignments(&mut assignments, &mut effects);
            }
            if let Some(sent) = sent {
                this.worker.answered(sent);
            }
            match wakeup {
                Wakeup::Task(task_id, event) => this.worker.handle(&task_id, event, now(), &mut effects),
                Wakeup::Probed(answered_by) => this.worker.probed(answered_by, now(), &mut effects),
                Wakeup::Answer => {
                    sent.into_iter().for_each(|sent| this.extend_leases(sent));
                    this.worker.due(now(), &mut effects);
                }
                Wakeup::Assignments | Wakeup::Occupants | Wakeup::Due => this.worker.due(now(), &mut effects),
            }
        }
        this.cancel.cancel();
        // Results are not taken any more, and must not block the effects.
        drop(events);
        this.running.close();
        this.running.wait().await;
    }

    fn take_assignments(&mut self, assignments: &mut watch::Receiver<Option<Assignments>>, effects: &mut Effects) {
        let Some(assignments) = assignments.borrow_and_update().clone() else { return };
        self.context = Arc::new(TaskContext {
            node: facts(&self.names),
            secrets: assignments.set.secrets.clone(),
            configs: assignments.set.configs.clone(),
            networks: assignments.set.networks.iter().map(|(id, n)| (id.clone(), n.spec.clone())).collect(),
        });
        self.homed.clone_from(&assignments.set.homed);
        self.executor.follow_homes(assignments.set.known_homes(&self.names.0), assignments.fresh);
        match assignments.fresh {
            true => self.worker.assign(&assignments.set, now(), effects),
            false => self.worker.resume((*assignments.set).clone(), now(), effects),
        }
    }

    /// Extends the leases of tasks that may not run without a manager, after a leader answered a heartbeat.
    fn extend_leases(&mut self, answered: Duration) {
        for (_, container_id, until) in self.worker.leases(answered) {
            let (executor, container_id) = (self.executor.clone(), container_id.to_owned());
            self.running.spawn(async move {
                if let Err(error) = executor.lease(&container_id, until).await {
                    tracing::warn!(container.id = container_id, error, "cannot extend a lease");
                }
            });
        }
    }

    fn perform(&mut self, effects: Effects) {
        for (task_id, effect) in effects {
            match effect {
                Effect::Report(status) => {
                    // Only a task that this host stopped by itself is shut down with an error.
                    if status.state == TaskState::Shutdown && !status.error.is_empty() {
                        tracing::warn!(task.id = %task_id, "a task was {}", status.error);
                    }
                    self.reports.post(task_id, status);
                }
                Effect::Forget => self.reports.forget(&task_id),
                Effect::RemoveStray => {
                    self.running.spawn(remove_stray(self.executor.clone(), task_id, self.results.clone()));
                }
                effect => {
                    let Some(task) = self.worker.task(&task_id).cloned() else { continue };
                    let container_id = self.worker.container_id(&task_id).map(str::to_owned);
                    let act = Act {
                        executor: self.executor.clone(),
                        heavy: self.heavy.clone(),
                        context: self.context.clone(),
                        gate: self.gate.clone(),
                        assignments: self.assignments.clone(),
                        homed: self.homed.get(&task_id).cloned().unwrap_or_default(),
                        results: self.results.clone(),
                        answered: self.answered.clone(),
                        cancel: self.cancel.clone(),
                        task,
                        container_id,
                    };
                    self.running.spawn(act.perform(effect));
                }
            }
        }
    }
}

/// Values for templates. The host may have a new name by now.
fn facts((node_id, hostname): &(NodeId, Hostname)) -> NodeFacts {
    NodeFacts {
        node_id: node_id.clone(),
        hostname: hostname.get(),
        os: "linux".into(),
        architecture: skep_os::machine::architecture().into(),
    }
}

async fn remove_stray(executor: Arc<dyn Executor>, task_id: TaskId, results: mpsc::Sender<(TaskId, TaskEvent)>) {
    let removed = executor.remove_stray(&task_id).await;
    match &removed {
        Ok(()) => tracing::info!(task.id = %task_id, "removed a container of a task that is gone"),
        Err(error) => tracing::warn!(task.id = %task_id, error, "cannot remove a container of a task that is gone"),
    }
    let _ = results.send((task_id, TaskEvent::Removed(removed))).await;
}

//! Counts a service's tasks: how many slots the service should have, how many slots have a running task, and whether a
//! new task has succeeded.
//!
//! Updates, deploys, canary releases, task moves, `skep explain`, service listings and the Kubernetes API all use these
//! counts, so that they agree with each other. Some related checks are in lower crates, because the crate `access`
//! needs them too: [`Service::is_current`], [`View::is_lost`], [`View::is_up`] and [`skep_model::services::task_end`].

mod attempt;
mod gap;
mod migrations;
mod rollbacks;
mod slots;

use std::collections::BTreeSet;

use skep_model::NodeId;
use skep_model::kubernetes::workload::{Orphans, PodEdit};
use skep_model::monitoring::verdict::SiteCheck;
use skep_model::services::service::{Mode, Service};
use skep_model::services::task::{Task, TaskState};
pub(crate) use skep_model::services::task_end::{has_ended_well, has_failed};
use skep_store::{Format, SlotKey, View};

pub(crate) use self::attempt::{Attempt, has_ended_early, longest_start, monitor, patience};
pub use self::attempt::{has_crashed, has_ended_with_host, start_allowance};
pub use self::gap::Gap;
pub(crate) use self::migrations::{is_barred_migration, is_failed_one_shot, is_migration, is_retried};
pub use self::rollbacks::{is_rolled_back_job, standing_rollback};
pub(crate) use self::slots::{NodeSlot, NodeSlots, may_keep, takes_new_tasks};

/// The numbers of `docker service ls`, as in swarmkit's `ListServiceStatuses`, and two that judge them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Census {
    /// Tasks that are up. A task that must stop, or whose node is lost, does not count (moby 31999).
    pub running: u64,
    /// Tasks that should run now. A slot counts although its task has failed for good.
    pub desired: u64,
    /// Completed tasks of a job's present run.
    pub completed: u64,
    /// Slots of a service that is no job, whose task has exited as it was meant to.
    pub exited: u64,
    /// Desired tasks that neither run nor have exited as they were meant to.
    pub missing: u64,
}

impl Census {
    pub fn of(view: &View, service: &Service) -> Self {
        let timetable = view.timetable(&service.id);
        let iteration = timetable.map_or(service.job_iteration(), |timetable| timetable.last_started()?.iteration);
        let is_job = service.spec.mode.is_job();
        let count = |counts: &dyn Fn(&Task) -> bool| {
            let tasks = view.tasks_of_service(&service.id);
            tasks.filter(|task| (!is_job || task.job_iteration == iteration) && counts(task)).count() as u64
        };
        let desired = match service.spec.mode {
            _ if view.is_stopped(&service.id) => 0,
            _ if timetable.is_some() || !replaces_pods(service) => {
                view.tasks_of_service(&service.id).filter(|task| task.is_live() && !view.is_lost(task)).count() as u64
            }
            Mode::Replicated { replicas } => view.scaled_count(service).unwrap_or(replicas),
            Mode::ReplicatedJob { max_concurrent, .. } => max_concurrent,
            Mode::Global | Mode::GlobalJob => desired_nodes(view, service).len() as u64,
        };
        // The record of a Kubernetes Job outlasts its pods.
        let has_record = service.spec.workload.is_some() && !view.is_scheduled(&service.spec);
        let completed = match view.workload_progress(&service.id).and_then(|progress| progress.jobs.first()) {
            Some(job) if has_record => job.succeeded,
            _ if service.was_completed_elsewhere() => match service.spec.mode {
                Mode::ReplicatedJob { total_completions, .. } => total_completions,
                Mode::GlobalJob | Mode::Global | Mode::Replicated { .. } => 0,
            },
            Some(_) | None => count(&|task| is_job && task.status.state == TaskState::Complete),
        };
        let running = count(&|task| view.is_up(task));
        let exited = if is_job || timetable.is_some() { 0 } else { done_slots(view, service).len() as u64 };
        // Docker goes on counting the replicas that have exited, but not such nodes.
        let needed = if service.spec.mode == Mode::Global { desired } else { desired.saturating_sub(exited) };
        Self { running, desired, completed, exited, missing: needed.saturating_sub(running) }
    }
}

/// Whether the pod has left its workload by a change of its labels. It stays in the service, and counts for nothing.
pub fn is_released(view: &View, task: &Task) -> bool {
    task.identity().is_some() && view.get::<PodEdit>(task.id.as_str()).is_some_and(|edit| edit.spec.is_released)
}

/// False for a service of which only pods have outlived its Kubernetes object.
pub(crate) fn replaces_pods(service: &Service) -> bool {
    matches!(service.orphans(), None | Some(Orphans::Controllers))
}

/// The slots in which a task of the present template has ended well, and no other has followed it.
pub(crate) fn done_slots(view: &View, service: &Service) -> BTreeSet<SlotKey> {
    let kept = || view.tasks_of_service(&service.id).filter(|task| task.desired_state < TaskState::Remove);
    let ended = kept().filter(|task| has_ended_well(service, task) && service.is_current(task));
    let mut done = BTreeSet::from_iter(ended.filter_map(|task| SlotKey::of(task)));
    if !done.is_empty() {
        let followers = kept().filter(|task| task.is_live() && service.is_current(task) && !view.is_lost(task));
        for key in followers.filter_map(|task| SlotKey::of(task)) {
            done.remove(&key);
        }
    }
    done
}

/// The nodes on which a task of a global service or job should run now. Those where it has done its work are left out.
pub fn desired_nodes<'a>(view: &'a View, service: &Service) -> BTreeSet<&'a NodeId> {
    if view.is_scheduled(&service.spec) || view.is_stopped(&service.id) {
        return BTreeSet::new();
    }
    let (mut live, mut done) = (BTreeSet::new(), BTreeSet::new());
    let tasks = view.tasks_of_service(&service.id).filter(|task| task.job_iteration == service.job_iteration());
    for task in tasks {
        let Some(node) = &task.node_id else { continue };
        if task.is_live() {
            live.insert(node);
        } else if service.is_current(task) && has_ended_well(service, task) {
            done.insert(node);
        }
    }
    let slots = NodeSlots::of(view, service);
    let starts_tasks = !is_rolled_back_job(view, service) && !service.was_completed_elsewhere();
    let desired = view.nodes().filter(|node| match slots.on(node) {
        NodeSlot::Open => live.contains(&node.id) || (starts_tasks && !done.contains(&node.id)),
        NodeSlot::Frozen => live.contains(&node.id),
        NodeSlot::Closed | NodeSlot::Unfit => false,
    });
    desired.map(|node| &node.id).collect()
}

/// Whether the leader checks the service's routes and ports, if it has any.
pub(crate) fn is_visited(view: &View, service: &Service) -> bool {
    let spec = &service.spec;
    let is_on = view.format() >= Format::THIRD && !crate::large_swarm::is_large(view);
    is_on
        && !spec.mode.is_job()
        && !view.is_scheduled(spec)
        && SiteCheck::read(&spec.labels).is_ok_and(|check| check != SiteCheck::Off)
}

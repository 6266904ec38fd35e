//! The orchestrators: decide which tasks a service has, and their desired states.
//!
//! Each service is reconciled on its own, from a snapshot of the swarm's state and nothing else.
//!
//! - [`slot`] groups the service's tasks by slot.
//! - [`restart`] replaces tasks that have ended.
//! - [`replicated`], [`global`] and [`job`] correct the number of slots.
//! - [`update`] replaces the tasks that have an old spec.
//! - [`reap`] deletes old tasks.
//! - [`away`] decides which tasks are not replaced while their node is down.
//! - [`fence`] delays a replacement that must never run at the same time as the old task.
//! - [`cron`] decides when a scheduled job runs, and [`canary`] whether a new spec must pass a trial. Both run first.
//! - [`workload`] has the rules for the services of Kubernetes objects.
//! - [`stop`] stops a service on request, and [`one_off`] runs a command in a copy of a service.

mod away;
mod canary;
mod cron;
mod fence;
mod global;
mod job;
mod one_off;
mod reap;
mod replicated;
mod restart;
mod slot;
pub(crate) mod start_order;
mod stop;
mod update;
mod workload;

use std::collections::BTreeSet;

use skep_model::deploys::automation::cron::Cron;
use skep_model::deploys::automation::scale::Scaling;
use skep_model::deploys::stack::chores::{OneOffRun, ServiceStop};
use skep_model::services::pod::NAME_SUFFIX_LENGTH;
use skep_model::services::service::{Mode, Service};
use skep_model::services::task::{Task, TaskState};
use skep_model::{ServiceId, TaskId, Timestamp};
use skep_store::{Change, LookupError, NewTask, SlotKey, View};

use crate::ctx::IdSource;
use crate::dirty::Dirty;
use crate::faults::Part;
use crate::fit::{Relations, Vacancies};
use crate::plan::Plan;

pub(crate) fn reconcile(plan: &mut Plan, dirty: &Dirty, ids: &mut dyn IdSource) {
    let keys: BTreeSet<ServiceId> = if dirty.everything {
        let view = plan.view();
        view.services().map(|s| s.id.clone()).chain(view.services_with_tasks().cloned()).collect()
    } else {
        let successors = dirty.services.iter().filter_map(|id| successor(plan.view(), id));
        // A follower may wait on a node that is down until the service that it follows has a new one.
        let relations = Relations::of(plan.view());
        let followers = dirty.services.iter().filter_map(|id| relations.get(id)).flat_map(|it| &it.followers);
        successors.chain(dirty.services.iter().chain(followers).cloned()).chain(awaiting_others(plan.view())).collect()
    };
    let mut vacancies = None;
    for id in keys {
        plan.part(Part::Service(id.clone()), |plan| match plan.view().service(&id).cloned() {
            None => reap::removed_service(plan, &id),
            Some(service) => {
                let mut reconciler = ServiceReconciler { plan, ids, fenced: false, vacancies: vacancies.take() };
                reconciler.reconcile(&service);
                vacancies = reconciler.vacancies;
            }
        });
    }
}

/// The services whose stop or start waits for other services, or for a deploy.
fn awaiting_others(view: &View) -> impl Iterator<Item = ServiceId> {
    let stops = view.all::<ServiceStop>().filter(|stop| *stop.spec != ServiceStop::Stopped).map(|stop| stop.name);
    let runs = view.all::<OneOffRun>().filter(|run| !*run.status).map(|run| run.name);
    stops.chain(runs).flat_map(str::parse)
}

/// The service that has the name of a removed one. Its tasks may wait for those of the removed service.
fn successor(view: &View, removed: &ServiceId) -> Option<ServiceId> {
    if view.service(removed).is_some() {
        return None;
    }
    let task = view.tasks_of_service(removed).next()?;
    view.find_service(&task.service_name).ok().map(|service| service.id.clone())
}

/// Reconciles one service.
struct ServiceReconciler<'a> {
    plan: &'a mut Plan,
    ids: &'a mut dyn IdSource,
    /// Whether the service has tasks that must not run twice.
    fenced: bool,
    /// Computed when the first task is found on a node that is down, and handed on to the next service.
    vacancies: Option<Vacancies>,
}

impl ServiceReconciler<'_> {
    fn reconcile(&mut self, service: &Service) {
        if let Some(workload) = &service.spec.workload {
            return self.workload(service, workload.rules);
        }
        if self.plan.view().one_off_run(&service.id).is_some() {
            return self.one_off(service);
        }
        if self.keep_stopped(service) {
            return;
        }
        // These come first, because a rollback changes the template that everything else depends on.
        self.judge_canary(service);
        let Some(service) = self.plan.view().service(&service.id).cloned() else { return };
        if self.plan.view().holding_trial(&service).is_none() {
            self.check_update(&service);
        }
        let Some(stored) = self.plan.view().service(&service.id).cloned() else { return };
        self.store_count(&stored);
        if let Some(cron) = self.plan.view().policy::<Cron>(&stored.spec) {
            return self.scheduled(&stored, &cron);
        }
        self.forget_schedule(&stored);
        let service = self.plan.view().effective(&stored);
        if let Some(previous) = self.plan.view().before_canary(&service) {
            return self.with_canary(&service, &previous);
        }
        self.fill_slots(&service);
        if !service.spec.mode.is_job() {
            self.update(&service);
        }
        self.start_due(&service);
        reap::history(self.plan, &service);
    }

    /// Stores the count of a scaled service, so that the replicas of a later spec do not change it.
    fn store_count(&mut self, service: &Service) {
        let stored = self.plan.view().automation(&service.id).and_then(|record| record.scaling);
        let obstacle = stored.and_then(|scaling| scaling.obstacle);
        let count = self.plan.view().scaled_count(service);
        let scaling = count.map(|count| Scaling { count, spec_version: service.spec_version, obstacle });
        if scaling != stored {
            self.plan.edit_automation(service, |record| record.scaling = scaling);
        }
    }

    /// Replaces ended tasks, and corrects the number of slots.
    fn fill_slots(&mut self, service: &Service) {
        self.fenced = fence::applies(self.plan.view(), service);
        match service.spec.mode {
            Mode::Replicated { replicas } => {
                self.restart(service);
                self.replicated(service, replicas);
            }
            Mode::Global => {
                self.restart(service);
                self.global(service);
            }
            Mode::ReplicatedJob { max_concurrent, total_completions } => {
                self.begin_run(service);
                self.restart(service);
                if !self.holds_back(service) {
                    self.replicated_job(service, max_concurrent, total_completions);
                }
            }
            Mode::GlobalJob => {
                self.begin_run(service);
                self.restart(service);
                if !self.holds_back(service) {
                    self.global_job(service);
                }
            }
        }
    }

    fn desire(&mut self, task: &TaskId, desired_state: TaskState) {
        self.plan.push(Change::SetTaskDesired { task_id: task.clone(), desired_state });
    }

    /// A pod's name ends with the beginning of its task's id, so that must be unique, too.
    fn new_id(&mut self, service: &Service) -> TaskId {
        loop {
            let id = TaskId::from_bits(self.ids.next_id());
            let namesake = || self.plan.view().find_task(&id.as_str()[..NAME_SUFFIX_LENGTH]);
            if service.spec.workload.is_none() || matches!(namesake(), Err(LookupError::NotFound { .. })) {
                return id;
            }
        }
    }

    /// Creates a task from the service's current template.
    fn create(&mut self, service: &Service, key: &SlotKey, mut start: TaskStart) -> TaskId {
        if self.fenced
            && let Some((_, old)) = fence::lingering(self.plan, service, key)
        {
            start = TaskStart { desired_state: TaskState::Ready, replaces: Some(old), ..start };
        }
        let id = self.new_id(service);
        let is_on_probation = crate::stacks::needs_probation(self.plan.view(), service, start.replaces.as_ref());
        let (slot, node_id) = match key {
            SlotKey::Slot(slot) => (Some(*slot), None),
            SlotKey::Node(node) => (None, Some(node.clone())),
        };
        self.plan.push(Change::CreateTask(Box::new(NewTask {
            id: id.clone(),
            service_id: service.id.clone(),
            spec_version: service.spec_version,
            slot,
            node_id,
            desired_state: if start.desired_state < TaskState::Running { start.desired_state } else { goal(service) },
            state: TaskState::New,
            message: "created".into(),
            networks: Vec::new(),
            start_after: start.start_after,
            replaces: start.replaces,
            restart: start.restart,
            generic: Vec::new(),
            job_iteration: start.job_iteration,
            is_on_probation,
        })));
        id
    }
}

/// Desired state of a task that may start.
fn goal(service: &Service) -> TaskState {
    if service.spec.mode.is_job() { TaskState::Complete } else { TaskState::Running }
}

/// How a new task starts.
struct TaskStart {
    desired_state: TaskState,
    start_after: Option<Timestamp>,
    /// The task starts only once this one has stopped.
    replaces: Option<TaskId>,
    restart: bool,
    job_iteration: Option<u64>,
}

impl TaskStart {
    fn at_once() -> Self {
        Self {
            desired_state: TaskState::Running,
            start_after: None,
            replaces: None,
            restart: false,
            job_iteration: None,
        }
    }

    /// Prepares the task, and leaves its start to a later decision.
    fn prepared() -> Self {
        Self { desired_state: TaskState::Ready, ..Self::at_once() }
    }

    /// Prepares the task at once, and starts it when `old` has stopped.
    fn after(old: &TaskId) -> Self {
        Self { desired_state: TaskState::Ready, replaces: Some(old.clone()), ..Self::at_once() }
    }
}

/// Whether a task no longer runs, or will never be heard of again.
fn is_over(view: &View, task: &Task) -> bool {
    task.status.state.is_terminal() || view.is_lost(task) || task.node_id.is_none()
}

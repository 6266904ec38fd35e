//! The orchestrators for Kubernetes workloads. They take the place of Docker's restart policy and rolling update.
//!
//! [`replicas`] handles Deployments, [`ordinals`] handles `StatefulSets`, and [`daemons`] handles `DaemonSets`.
//! [`rollout`] records the progress of all three. [`jobs`] runs pods to completion, and [`orphans`] handles the pods of
//! deleted workloads. Slots, fencing and schedules work as for all other services.

mod daemons;
mod failures;
mod jobs;
mod ordinals;
mod orphans;
mod replicas;
mod rollout;

use std::sync::Arc;
use std::time::Duration;

use skep_model::kubernetes::workload::{PodEdit, RolloutRules, RolloutStrategy, WorkloadProgress, WorkloadRules};
use skep_model::resource::Owner;
use skep_model::services::service::{Mode, Service};
use skep_model::services::task::{DEFAULT_RESTART_DELAY, Task, TaskState};
use skep_model::services::task_error::DEADLINE_EXCEEDED;

use super::{ServiceReconciler, fence, reap};
use crate::census::{is_released, may_keep, replaces_pods};
use crate::volumes::{holds_update, stays_for_its_move};

/// A wanted task, as a rollout sees it.
#[derive(Clone)]
struct Pod {
    task: Arc<Task>,
    is_available: bool,
    /// True if the rollout has to replace it.
    is_outdated: bool,
    /// True if it must run on until its data has moved.
    is_held: bool,
}

impl ServiceReconciler<'_> {
    pub(super) fn workload(&mut self, stored: &Service, rules: WorkloadRules) {
        self.store_count(stored);
        let service = self.plan.view().effective(stored);
        self.fenced = fence::applies(self.plan.view(), &service);
        match rules {
            _ if !replaces_pods(stored) || self.progress(stored).is_evicted => self.orphans(&service),
            WorkloadRules::Lasting(rules) => self.lasting(&service, &rules),
            WorkloadRules::Job(rules) => self.jobs(&service, &rules),
            WorkloadRules::Once => self.once(&service),
        }
        self.forget_edits(stored);
        let tasks = self.plan.view().tasks_of_service(&stored.id).count() as u64;
        self.edit_progress(stored, |progress| {
            progress.tasks = tasks;
            progress.seen_version = stored.spec_version;
        });
    }

    fn lasting(&mut self, service: &Service, rules: &RolloutRules) {
        self.stop_ended(service);
        self.stop_displaced(service);
        match (service.spec.mode, rules.ordinals) {
            (Mode::Replicated { replicas }, Some(order)) => self.ordinals(service, rules, order, replicas),
            (Mode::Replicated { replicas }, None) => self.replicas(service, rules, replicas as usize),
            _ => self.daemons(service, rules),
        }
        self.record_rollout(service, rules);

        let tasks = self.tasks(service);
        self.remove_stopped(service, &tasks);
    }

    /// Pods leave no history. Only that of a job stays after its own end.
    fn remove_stopped(&mut self, service: &Service, tasks: &[Arc<Task>]) {
        for task in tasks.iter().filter(|task| !task.is_wanted() && task.status.state.is_terminal()) {
            let is_result = task.job_iteration.is_some() && task.status.state.ended_by_itself();
            if !is_result && !fence::holds_its_name(self.plan.view(), task) {
                self.desire(&task.id, TaskState::Remove);
            }
        }
        let tasks = Vec::from_iter(tasks.iter().filter_map(|task| self.plan.view().task(&task.id).cloned()));
        reap::stopped(self.plan, service, &tasks);
    }

    /// A pod ends by itself only if its host rejects it or its lease runs out. The delay keeps that from looping.
    fn stop_ended(&mut self, service: &Service) {
        for task in self.tasks(service).iter().filter(|task| task.is_wanted() && task.status.state.is_terminal()) {
            // Only a user's own pod can have a deadline here. It has failed for good.
            if task.status.error == DEADLINE_EXCEEDED {
                continue;
            }
            if self.plan.has_come(self.plan.at_the_latest(task.meta.created_at).plus(DEFAULT_RESTART_DELAY)) {
                self.stop(task);
            }
        }
    }

    /// Stops the pods that cannot stay on their nodes.
    fn stop_displaced(&mut self, service: &Service) {
        for task in self.tasks(service).iter().filter(|task| task.is_live()) {
            let view = self.plan.view();
            let stays = task.node_id.as_ref().is_none_or(|id| may_keep(view.node(id)))
                || stays_for_its_move(view, task)
                || (view.is_lost(task) && fence::holds_its_name(view, task));
            if !stays && !self.waits_for_its_node(service, task) {
                self.stop(task);
            }
        }
    }

    fn stop(&mut self, task: &Task) {
        if task.is_wanted() {
            self.desire(&task.id, TaskState::Shutdown);
        }
    }

    fn tasks(&self, service: &Service) -> Vec<Arc<Task>> {
        self.plan.view().tasks_of_service(&service.id).cloned().collect()
    }

    /// The tasks that the workload has not released.
    fn members(&self, service: &Service) -> Vec<Arc<Task>> {
        let mut tasks = self.tasks(service);
        tasks.retain(|task| !is_released(self.plan.view(), task));
        tasks
    }

    fn pods(&mut self, service: &Service, rules: &RolloutRules) -> Vec<Pod> {
        let mut pods = Vec::new();
        for task in self.members(service).into_iter().filter(|task| task.is_wanted()) {
            let is_forced = task.spec.force_update != service.spec.task.force_update;
            // A pod without a node may wait for a claim that only the new template knows.
            let is_replaced = rules.strategy != RolloutStrategy::OnDelete || is_forced || task.node_id.is_none();
            let is_spared = rules.ordinals.is_some_and(|order| task.slot <= Some(order.partition));
            let is_outdated = is_replaced && !is_spared && !service.is_current(&task);
            let is_held = is_outdated && holds_update(self.plan.view(), service, &task);
            pods.push(Pod { is_available: self.is_available(&task, rules.min_ready), is_outdated, is_held, task });
        }
        pods
    }

    fn is_available(&mut self, task: &Task, min_ready: Duration) -> bool {
        self.plan.view().is_up(task)
            && (min_ready.is_zero()
                || task
                    .ready_since()
                    .map(|since| task.by_leaders_clock(since))
                    .is_some_and(|since| self.plan.has_come(since.believed(self.plan.now()).plus(min_ready))))
    }

    fn progress(&self, service: &Service) -> WorkloadProgress {
        self.plan.view().workload_progress(&service.id).cloned().unwrap_or_default()
    }

    fn edit_progress(&mut self, service: &Service, edit: impl FnOnce(&mut WorkloadProgress)) {
        let mut progress = self.progress(service);
        edit(&mut progress);
        if self.plan.view().workload_progress(&service.id) != Some(&progress) {
            self.plan.push(self.plan.view().put_workload_progress(&service.id, progress));
        }
    }

    /// Removes the labels that users gave to pods that are gone.
    fn forget_edits(&mut self, service: &Service) {
        let view = self.plan.view();
        let owner = Owner::Service(service.id.clone());
        let stale = view
            .all::<PodEdit>()
            .filter(|edit| edit.owner.is_none_or(|own| *own == owner) && view.find_task(edit.name).is_err());
        for removal in Vec::from_iter(stale.filter_map(|edit| view.delete::<PodEdit>(edit.name))) {
            self.plan.push(removal);
        }
    }
}

//! The orchestrator for pods with fixed names, such as a `StatefulSet`'s pods.
//!
//! Each pod is first created as a task that is prepared but not started, so that its slot is never empty and its
//! volumes stay in use. It may start only when no earlier task of the slot can still run.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::kubernetes::workload::{OrdinalRules, RolloutRules};
use skep_model::services::service::Service;
use skep_model::services::task::{Task, TaskState};
use skep_store::SlotKey;

use super::Pod;
use crate::only_writer::predecessors;
use crate::orchestrate::{ServiceReconciler, TaskStart, fence, goal, is_over, reap};

type BySlot = BTreeMap<u64, Pod>;

impl ServiceReconciler<'_> {
    pub(super) fn ordinals(&mut self, service: &Service, rules: &RolloutRules, order: OrdinalRules, replicas: u64) {
        let mut pods = self.pods_by_slot(service, rules);
        let surplus = pods.split_off(&replicas.saturating_add(1));
        let is_whole = pods.values().filter(|pod| pod.is_available).count() as u64 == replicas;
        let view = self.plan.view();
        let is_leaving = |task: &Task| task.slot > Some(replicas) && !task.is_wanted() && !is_over(view, task);
        let is_shrinking = view.tasks_of_service(&service.id).any(|task| is_leaving(task));
        if order.is_parallel {
            surplus.values().for_each(|pod| self.stop(&pod.task));
        } else if let Some(top) = surplus.values().next_back() {
            // Of several members that report trouble, the highest may be the one with the data. Pods that crash or
            // never start hold nothing up, so that a broken set can be scaled to zero.
            let is_in_doubt =
                is_unready(top) && pods.values().chain(surplus.values()).filter(|pod| is_unready(pod)).count() > 1;
            if !is_shrinking && !is_in_doubt && (is_whole || !top.is_available) {
                self.stop(&top.task);
            }
        }
        self.update_from_top(&pods, replicas, is_whole && surplus.is_empty() && !is_shrinking);
        self.fill_ordinals(service, rules, order, replicas);
    }

    fn pods_by_slot(&mut self, service: &Service, rules: &RolloutRules) -> BySlot {
        self.pods(service, rules).into_iter().filter_map(|pod| Some((pod.task.slot?, pod))).collect()
    }

    /// Stops the highest outdated pod once those above it are available. It takes a working pod only from a set that is
    /// at rest. Pods that have never been ready go at once, so that a corrected template ends a stall.
    fn update_from_top(&mut self, pods: &BySlot, replicas: u64, is_at_rest: bool) {
        let is_done = |pod: &Option<&Pod>| pod.is_some_and(|pod| pod.is_available && !pod.is_outdated);
        let next = (1..=replicas).rev().map(|slot| pods.get(&slot)).find(|pod| !is_done(pod)).flatten();
        let next = next.filter(|pod| is_at_rest || !pod.task.is_ready());
        let unproven = pods.values().filter(|pod| pod.task.ran_since.is_none());
        for pod in unproven.chain(next).filter(|pod| pod.is_outdated && !pod.is_held) {
            self.stop(&pod.task);
        }
    }

    fn fill_ordinals(&mut self, service: &Service, rules: &RolloutRules, order: OrdinalRules, replicas: u64) {
        let pods = self.pods_by_slot(service, rules);
        let used = BTreeSet::from_iter(self.tasks(service).iter().filter_map(|task| task.slot));
        let settled = self.plan.view().before_rollout(service);
        let mut is_its_turn = true;
        for slot in 1..=replicas {
            let key = SlotKey::Slot(slot);
            let pod = pods.get(&slot);
            let prepared = match pod {
                Some(pod) => (pod.task.desired_state == TaskState::Ready).then(|| pod.task.id.clone()),
                None if is_its_turn || used.contains(&slot) => {
                    let template = settled.as_ref().filter(|_| slot <= order.partition).unwrap_or(service);
                    Some(self.create(template, &key, TaskStart::prepared()))
                }
                None => None,
            };
            if let Some(id) = prepared.filter(|_| is_its_turn && self.is_name_free(service, &key)) {
                self.desire(&id, goal(service));
            }
            is_its_turn &= order.is_parallel || pod.is_some_and(|pod| pod.is_available);
        }
    }

    /// Runs a user's own pod that does not restart. Its task stays, as the record that it has run.
    pub(super) fn once(&mut self, service: &Service) {
        self.stop_displaced(service);
        for task in self.tasks(service).iter().filter(|task| task.node_id.is_none() && !service.is_current(task)) {
            self.stop(task);
        }
        let tasks = self.tasks(service);
        reap::stopped(self.plan, service, &tasks);
        let key = SlotKey::Slot(0);
        if self.tasks(service).is_empty() && self.is_name_free(service, &key) {
            self.create(service, &key, TaskStart::at_once());
        }
    }

    fn is_name_free(&mut self, service: &Service, key: &SlotKey) -> bool {
        let view = self.plan.view();
        !predecessors(view, service, key)
            .iter()
            .any(|task| fence::holds_its_name(view, task) || view.has_finalizer(task))
            && fence::lingering(self.plan, service, key).is_none_or(|(until, _)| self.plan.has_come(until))
    }
}

/// Whether a pod that has been ready, and has never crashed, fails its readiness probe.
fn is_unready(pod: &Pod) -> bool {
    let task = &pod.task;
    task.status.state == TaskState::Running && !task.is_ready() && task.failures_in_place().is_none()
}

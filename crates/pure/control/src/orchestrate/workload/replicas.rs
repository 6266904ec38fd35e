//! The orchestrator for interchangeable pods, such as a Deployment's pods.
//!
//! A rollout keeps two bounds: at most `replicas + surge` pods are wanted at a time, and an available pod is stopped
//! only if `replicas - unavailable` pods remain available. So a rollout stalls if its new pods never become available.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use skep_model::kubernetes::workload::{RolloutRules, RolloutStrategy, WorkloadProgress};
use skep_model::services::service::Service;
use skep_store::SlotKey;

use super::Pod;
use crate::only_writer::OnlyWriter;
use crate::orchestrate::{ServiceReconciler, TaskStart, is_over};

impl ServiceReconciler<'_> {
    pub(super) fn replicas(&mut self, service: &Service, rules: &RolloutRules, replicas: usize) {
        let (surge, unavailable) = match rules.strategy.limits(replicas) {
            (_, unavailable) if self.is_exclusive(service) => (0, unavailable.max(1)),
            limits => limits,
        };
        self.replace_settled(service, rules, replicas, replicas + surge);

        let pods = by_worth(self.pods(service, rules));
        let (mut old, mut new): (Vec<_>, Vec<_>) = pods.into_iter().partition(|pod| pod.is_outdated);
        new.drain(replicas.min(new.len())..).for_each(|pod| self.stop(&pod.task));
        let most = if old.is_empty() || replicas == 0 { replicas } else { replicas + surge };
        let needed =
            replicas.saturating_sub(unavailable).saturating_sub(new.iter().filter(|pod| pod.is_available).count());
        let kept = if rules.is_paused { most.saturating_sub(new.len()).clamp(needed, replicas) } else { needed };
        for pod in old.split_off(kept.min(old.len())) {
            if pod.is_held { old.push(pod) } else { self.stop(&pod.task) }
        }

        // After scaling down in a stalled rollout, new pods that are not available make room for the old ones.
        let room = most.saturating_sub(old.len()).min(replicas);
        new.iter().skip(room).filter(|pod| !pod.is_available).for_each(|pod| self.stop(&pod.task));
        let wanted = if rules.is_paused { replicas.saturating_sub(old.len()) } else { room };
        let may_start = rules.strategy != RolloutStrategy::Recreate || !self.has_old_pods_running(service);
        self.add_replicas(service, wanted.saturating_sub(new.len()), may_start);
        if may_start {
            self.start_due(service);
        }
    }

    /// Whether a pod must not run beside the one that it replaces, as the only writer of its storage (ADR 0022).
    fn is_exclusive(&self, service: &Service) -> bool {
        self.fenced || OnlyWriter::of_template(self.plan.view(), service, &service.spec.task, None).is_some()
    }

    fn has_old_pods_running(&self, service: &Service) -> bool {
        let view = self.plan.view();
        self.members(service).iter().any(|task| !service.is_current(task) && !is_over(view, task))
    }

    /// Replaces lost pods of the settled template by their like, so that a stalled rollout does not eat them up. If
    /// the workload has grown, they keep their share of it.
    fn replace_settled(&mut self, service: &Service, rules: &RolloutRules, replicas: usize, most: usize) {
        if !matches!(rules.strategy, RolloutStrategy::Rolling { .. }) {
            return;
        }
        let Some(settled) = self.plan.view().before_rollout(service) else { return };
        let pods = self.pods(service, rules);
        let left = pods.iter().filter(|pod| settled.is_current(&pod.task)).count();
        let lost = settled_share(&self.progress(service), rules, replicas).saturating_sub(left);
        self.add_replicas(&settled, lost.min(most.saturating_sub(pods.len())), true);
    }

    /// A pod that has to wait for a stopping one takes its slot, because fences are per slot. Others avoid such slots.
    fn add_replicas(&mut self, service: &Service, count: usize, may_start: bool) {
        if count == 0 {
            return;
        }
        let view = self.plan.view();
        let of_removed =
            view.services_with_tasks().filter(|id| view.service(id).is_none()).flat_map(|id| view.tasks_of_service(id));
        let mut tasks = self.tasks(service);
        // A workload that is deleted and made again has the same storage.
        tasks.extend(of_removed.filter(|task| task.service_name == service.spec.name).cloned());
        let taken = BTreeSet::from_iter(tasks.iter().filter(|task| task.is_wanted()).filter_map(|task| task.slot));
        let stopping = tasks.iter().filter(|task| !task.is_wanted() && task.may_be_running() && task.node_id.is_some());
        let stopping = BTreeMap::from_iter(stopping.filter_map(|task| Some((task.slot?, &task.id))));
        let must_wait = !may_start || self.is_exclusive(service);
        let inherited = stopping.keys().copied().filter(|_| must_wait);
        let unused = (1..).filter(|slot| !stopping.contains_key(slot));
        for slot in inherited.chain(unused).filter(|slot| !taken.contains(slot)).take(count) {
            let start = match stopping.get(&slot) {
                Some(old) => TaskStart::after(old),
                None if may_start => TaskStart::at_once(),
                None => TaskStart::prepared(),
            };
            self.create(service, &SlotKey::Slot(slot), start);
        }
    }
}

/// The most pods that a rollout may have.
pub(super) fn rollout_size(rules: &RolloutRules, replicas: usize) -> u64 {
    let (surge, _) = rules.strategy.limits(replicas);
    replicas.saturating_add(surge) as u64
}

/// The number of pods that should have the settled template, rounded to the nearest.
fn settled_share(progress: &WorkloadProgress, rules: &RolloutRules, replicas: usize) -> usize {
    let size = rollout_size(rules, replicas);
    match progress.rollout_size {
        Some(earlier @ 1..) if earlier < size => {
            let share = progress.settled_pods.saturating_mul(size).saturating_add(earlier / 2) / earlier;
            replicas.min(share as usize)
        }
        _ => progress.settled_pods as usize,
    }
}

/// Sorts pods so that those to stop first come last: the unavailable ones, and before them those of crowded nodes.
fn by_worth(mut pods: Vec<Pod>) -> Vec<Pod> {
    let health =
        |pod: &Pod| Reverse((pod.is_available, pod.task.is_ready(), pod.task.is_live(), pod.task.status.state));
    pods.sort_by_key(|pod| (health(pod), pod.task.slot));
    let mut per_node = BTreeMap::new();
    let mut ranked = Vec::new();
    for pod in pods {
        let count = per_node.entry((pod.is_outdated, pod.task.node_id.clone())).or_insert(0_usize);
        *count += 1;
        ranked.push((*count, pod));
    }
    ranked.sort_by_key(|(nth_on_node, pod)| (health(pod), *nth_on_node));
    ranked.into_iter().map(|(_, pod)| pod).collect()
}

//! Counts the pods of a service, for the status of its workload.

use serde_json::{Value, json};
use skep_control::census::is_released;
use skep_model::Timestamp;
use skep_model::deploys::automation::AutomationRecord;
use skep_model::kubernetes::workload::{WorkloadProgress, WorkloadRules};
use skep_model::services::service::Service;
use skep_model::services::task::{Task, TaskState};
use skep_store::View;

use super::{adoption, service};
use crate::meta;

/// Computes the status of an object.
pub(super) type StatusOf = fn(&PodCounts<'_>, &Value) -> Value;

pub(super) struct PodCounts<'a> {
    pub(super) view: &'a View,
    pub(super) service: &'a Service,
    /// `None` for a Docker service, and until the leader's first decision.
    pub(super) progress: Option<&'a WorkloadProgress>,
    /// The pods that should run now.
    pub(super) pods: Vec<&'a Task>,
}

impl<'a> PodCounts<'a> {
    pub(super) fn of(view: &'a View, service: &'a Service) -> Self {
        let tasks = adoption::services(view, service).flat_map(|service| view.tasks_of_service(&service.id));
        let tasks = tasks.map(|task| &**task).filter(|task| !is_released(view, task));
        let pods = tasks.filter(|task| task.is_live() && task.desired_state > TaskState::Ready).collect();
        Self { view, service, progress: view.workload_progress(&service.id), pods }
    }

    pub(super) fn count(&self, counts: impl Fn(&Task) -> bool) -> usize {
        self.pods.iter().filter(|task| counts(task)).count()
    }

    pub(super) fn is_available(&self, task: &Task) -> bool {
        let rules = self.service.spec.workload.as_ref().map(|workload| workload.rules);
        let must_last = matches!(rules, Some(WorkloadRules::Lasting(rules)) if !rules.min_ready.is_zero());
        let has_lasted = || task.ready_since() <= self.progress.map(|progress| progress.available_if_ready_by);
        let is_adopted = task.service_id != self.service.id;
        self.view.is_up(task) && (!must_last || is_adopted || has_lasted())
    }

    pub(super) fn updated(&self) -> usize {
        self.count(|task| self.service.is_current(task))
    }

    /// Whether the leader has acted on the present template.
    pub(super) fn is_seen(&self) -> bool {
        self.service.spec.workload.is_none()
            || self.progress.is_some_and(|progress| progress.seen_version == self.service.spec_version)
    }

    /// Begins a status. Counts of zero are left out, as in Kubernetes.
    pub(super) fn status(&self, object: &Value, counts: &[(&str, usize)]) -> Value {
        let generation = object["metadata"]["generation"].as_u64().unwrap_or(1);
        let mut status = json!({"observedGeneration": generation.saturating_sub(u64::from(!self.is_seen()))});
        add_counts(&mut status, counts);
        status
    }

    /// The status that all kinds with replicas share.
    pub(super) fn replicas(&self, object: &Value) -> Value {
        let ready = self.count(|task| self.view.is_up(task));
        let available = self.count(|task| self.is_available(task));
        let mut status = self.status(object, &[("readyReplicas", ready), ("availableReplicas", available)]);
        status["replicas"] = self.pods.len().into();
        status
    }

    /// The newest log index of all that a status is computed from.
    pub(super) fn index(&self) -> u64 {
        let (view, id) = (self.view, &self.service.id);
        let progress = view.get::<WorkloadProgress>(id.as_str()).map(|stored| stored.meta.version);
        let automation = view.get::<AutomationRecord>(id.as_str()).map(|stored| stored.meta.version);
        let tasks = adoption::services(view, self.service).flat_map(|service| view.tasks_of_service(&service.id));
        let tasks = tasks.map(|task| index_of(view, task));
        tasks.chain(progress).chain(automation).fold(self.service.meta.version, u64::max)
    }
}

/// A pod's readiness depends on its node, too.
pub(super) fn index_of(view: &View, task: &Task) -> u64 {
    let node = task.node_id.as_ref().and_then(|id| view.node(id));
    task.meta.version.max(node.map_or(0, |node| node.meta.version))
}

/// Does the work of `Kind::add_status`.
pub(super) fn add_status(view: &View, plural: &str, object: &mut Value, status_of: StatusOf) -> u64 {
    let tally = service::of(view, plural, object).map(|service| PodCounts::of(view, service));
    object["status"] = match (&tally, plural) {
        (Some(tally), _) => status_of(tally, object),
        // The answer to a creation. Generated clients insist on the members that the schema requires.
        (None, "statefulsets" | "replicasets" | "replicationcontrollers") => json!({"replicas": 0}),
        (None, "daemonsets") => {
            json!({"currentNumberScheduled": 0, "desiredNumberScheduled": 0, "numberMisscheduled": 0, "numberReady": 0})
        }
        (None, _) => json!({}),
    };
    tally.map_or(0, |tally| tally.index())
}

pub(super) fn add_counts(status: &mut Value, counts: &[(&str, usize)]) {
    for (key, count) in counts.iter().filter(|(_, count)| *count > 0) {
        status[*key] = (*count).into();
    }
}

pub(super) fn condition(kind: &str, status: &str, reason: &str, message: &str, since: Timestamp) -> Value {
    json!({"type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": meta::time(since)})
}

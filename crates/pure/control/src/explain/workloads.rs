//! The part of `skep explain` for a service that a Kubernetes object, such as a Deployment, owns. It names that object,
//! and says what the object's rollout or job waits for.

use skep_model::kubernetes::workload::{JobOutcome, Orphans, RolloutPhase, RolloutRules, Workload, WorkloadRules};
use skep_model::monitoring::explain::{Finding, Topic};
use skep_model::services::task::{Task, TaskState};

use super::words::count;
use super::{ServiceContext, finding};

/// The object as kubectl's arguments.
fn arguments(workload: &Workload) -> String {
    let object = &workload.object;
    format!("{}/{} -n {}", object.resource, object.name, object.namespace)
}

pub(super) fn owner(workload: &Workload) -> String {
    if let Some(orphans) = workload.orphans {
        let left = if orphans == Orphans::Controllers { "ReplicaSets or Jobs" } else { "pods" };
        return format!(
            "It has outlived the Kubernetes object {}: create that again, or delete its {left} with kubectl.",
            arguments(workload)
        );
    }
    format!("A Kubernetes object owns it: see `kubectl describe {}`.", arguments(workload))
}

impl ServiceContext<'_> {
    pub(super) fn workload(&self, workload: &Workload, out: &mut Vec<Finding>) {
        let Some(progress) = self.view.workload_progress(&self.service.id) else { return };
        let object = arguments(workload);
        match &workload.rules {
            _ if workload.orphans.is_some() => {}

            WorkloadRules::Lasting(rules) => out.extend(self.rollout(rules, progress.phase, &object)),
            WorkloadRules::Job(_) if self.view.is_scheduled(&self.service.spec) => return,
            WorkloadRules::Job(rules) => match progress.jobs.first().and_then(|job| job.outcome) {
                Some(JobOutcome::Complete) => return,
                Some(outcome) => {
                    let advice = format!("See `kubectl logs {object}`. To run it again, delete it and create it anew.");
                    out.push(finding(Topic::Failing, format!("The Job has failed: {}.", outcome.reason()), advice));
                }
                None if rules.is_suspended => {
                    out.push(finding(Topic::Update, "The Job is suspended.", "Set its spec.suspend to false."));
                }
                None => {}
            },
            WorkloadRules::Once => {}
        }
        self.controllers_awaited(out);
        let failed = self.with(|task| matches!(task.status.state, TaskState::Failed | TaskState::Rejected));
        if let Some(task) = failed.iter().max_by_key(|task| task.status.at) {
            out.push(finding(Topic::Failing, format!("The pod {} ended: {}.", pod_name(task), task.status.error), ""));
        }
        let is_replaced = |task: &Task| {
            self.tasks.iter().any(|next| {
                next.slot == task.slot && next.desired_state == TaskState::Running && !self.view.is_lost(next)
            })
        };
        let is_stuck = |task: &Task| self.view.is_lost(task) && task.may_be_running() && task.stop_after().is_none();
        for task in self
            .with(|task| task.ordinal().is_some() && is_stuck(task) && !self.waits_for_data(task) && !is_replaced(task))
        {
            let (pod, namespace) = (pod_name(&task), &workload.object.namespace);
            let says = format!("The pod {pod} is not replaced, because it may still run on its node, which is down.");
            let advice = format!("If that host is off, run `kubectl delete pod {pod} -n {namespace} --force`.");
            out.push(finding(Topic::Update, says, advice));
        }
    }

    /// Names the pods that wait for a user's controller.
    fn controllers_awaited(&self, out: &mut Vec<Finding>) {
        for task in self.with(|task| task.is_live()) {
            if let Some(gate) = self.view.closed_gate(&task) {
                let says = format!("The pod {} waits for its readiness gate {gate}.", pod_name(&task));
                out.push(finding(Topic::Starting, says, "Run the controller that sets it, or remove the gate."));
            }
        }
        let all = self.view.tasks_of_service(&self.service.id);
        for task in all.filter(|task| task.desired_state == TaskState::Remove && self.view.has_finalizer(task)) {
            let says = format!("A finalizer keeps the deleted pod {}.", pod_name(task));
            out.push(finding(Topic::Update, says, "Run its controller, or remove it with `kubectl edit pod`."));
        }
    }

    fn rollout(&self, rules: &RolloutRules, phase: RolloutPhase, object: &str) -> Option<Finding> {
        let old = count(self.with(|task| task.is_live() && !self.service.is_current(task)).len(), "old pod");
        let unready = self.with(|task| task.desired_state == TaskState::Running && !self.view.is_up(task));
        let stopping = self.with(|task| !task.is_wanted() && task.may_be_running());
        let waits = match (unready.iter().min_by_key(|task| task.slot), stopping.first()) {
            (Some(task), _) => format!("the pod {} to become ready", pod_name(task)),
            (None, Some(task)) => format!("the pod {} to end", pod_name(task)),
            (None, None) if !rules.min_ready.is_zero() => "its new pods to stay ready for minReadySeconds".to_owned(),
            (None, None) => "a node that takes no new pods, or for data to move".to_owned(),
        };
        let (says, advice) = match phase {
            RolloutPhase::Complete => return None,
            RolloutPhase::Progressing => (format!("Its rollout waits for {waits}, with {old} left."), String::new()),
            RolloutPhase::Paused => {
                (format!("Its rollout is paused, with {old} left."), format!("Run `kubectl rollout resume {object}`."))
            }
            RolloutPhase::Stalled => (
                format!("Its rollout has passed its progress deadline. It waits for {waits}, with {old} left."),
                format!("Correct the template, or run `kubectl rollout undo {object}`."),
            ),
        };
        Some(finding(Topic::Update, says, advice))
    }
}

fn pod_name(task: &Task) -> String {
    task.pod_name().unwrap_or_else(|| task.slot_name())
}

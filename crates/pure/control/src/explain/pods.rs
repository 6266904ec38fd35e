//! The part of `skep explain` about pods: which container keeps a pod from being ready, and which containers were
//! restarted in place.

use skep_model::monitoring::explain::{Explanation, Finding, Topic};
use skep_model::services::pod_status::ContainerPhase;
use skep_model::services::task::Task;

use super::past::{RECENT, REMEMBERED};
use super::words::{count, hosts, span};
use super::{ServiceContext, finding};

/// Whether [`ServiceContext::pods`] says why the task does not run.
pub(super) fn has_own_finding(task: &Task) -> bool {
    let lacks_template = task.spec.pod.as_ref().is_some_and(|pod| !pod.missing.is_empty());
    let has_report =
        task.status.pod.as_ref().is_some_and(|pod| !pod.containers.is_empty() || !task.status.error.is_empty());
    lacks_template || has_report
}

impl ServiceContext<'_> {
    pub(super) fn pods(&self, out: &mut Vec<Finding>) {
        for template in self.service.spec.task.pod.iter().flat_map(|pod| &pod.missing) {
            let says = format!("Its tasks need the container of the service {template}, which does not exist.");
            let advice =
                "Create that service with 0 replicas in the same stack, or correct skep.sidecars or skep.init.";
            out.push(finding(Topic::Starting, says, advice));
        }
        for task in self.with(|task| task.is_live() && task.status.pod.is_some() && !self.view.is_lost(task)) {
            let place = format!("{} on {}", self.view.task_name(&task), hosts(self.view, std::slice::from_ref(&task)));
            let error = &task.status.error;
            if task.container_reports().next().is_none() && !error.is_empty() {
                let usual = "Push or load the image, or correct its name. The task then starts by itself.";
                let advice = self.login_advice(error).unwrap_or_else(|| usual.to_owned());
                out.push(finding(Topic::Image, format!("{place} waits for an image: {error}."), advice));
            }
            for (lifecycle, report) in task.container_reports() {
                let topic = match report.phase {
                    ContainerPhase::Unready | ContainerPhase::Restarting | ContainerPhase::Stopped => Topic::Failing,
                    ContainerPhase::Waiting | ContainerPhase::Starting => Topic::Starting,
                    ContainerPhase::Ready | ContainerPhase::Complete => continue,
                };
                let says = format!("In {place}, the container {} {}.", lifecycle.name, report.reason);
                let advice = format!("`skep pod logs {:.12}` has its output.", report.container_id);
                out.push(finding(topic, says, if report.started_at.is_zero() { "" } else { &advice }));
            }
        }
    }

    /// Reports the failures of pods that are ready again.
    pub(super) fn restarts_in_place(&self, explanation: &mut Explanation) {
        for task in self.with(|task| task.is_live() && task.is_ready()) {
            let Some(failures) = task.failures_in_place() else { continue };
            let ago = self.now.since(failures.last_at);
            let all = count(failures.count as usize, "failure");
            let says = format!(
                "In {}, {} ({all}, the last one {} ago). It runs again.",
                self.view.task_name(&task),
                failures.last,
                span(ago)
            );
            if failures.count >= 2 && ago < RECENT {
                let advice = format!("`skep pod ls {}` counts the restarts of each container.", self.name());
                explanation.findings.push(finding(Topic::Failing, says, advice));
            } else if ago < REMEMBERED {
                explanation.past.push(says);
            }
        }
    }
}

//! Decides what the failure of a job's pod means, by the job's `podFailurePolicy`.

use skep_model::kubernetes::workload::{FailureCause, FailureEffect};
use skep_model::services::lifecycle::ContainerRole;
use skep_model::services::service::Service;
use skep_model::services::task::Task;

pub(super) fn effect(service: &Service, failed: &Task) -> FailureEffect {
    let mut rules = service.spec.workload.iter().flat_map(|workload| &workload.failure_rules);
    rules.find(|rule| has_cause(failed, &rule.cause)).map_or(FailureEffect::Count, |rule| rule.effect)
}

fn has_cause(task: &Task, cause: &FailureCause) -> bool {
    match cause {
        FailureCause::Disruption => !task.status.state.ended_by_itself(),
        FailureCause::Exit { container, codes, is_negated } => task.container_reports().any(|(lifecycle, report)| {
            // A sidecar is killed at the end of each pod, so its code counts only if the rule names it.
            let is_meant = match container {
                Some(name) => *name == lifecycle.name,
                None => lifecycle.role != ContainerRole::Sidecar,
            };
            let code = report.last_end.as_ref().map_or(0, |end| end.code);
            is_meant && code != 0 && codes.contains(&code) != *is_negated
        }),
    }
}

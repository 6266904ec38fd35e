//! Applies `depends_on` when tasks restart outside a deploy. Without this, a web application could use up its restart
//! attempts after a reboot, or run without its database.

use std::time::Duration;

use skep_model::deploys::stack::{Condition, Gate};
use skep_model::services::service::Service;
use skep_model::services::task::Task;
use skep_model::{STACK_LABEL, Timestamp};
use skep_store::View;

use super::stop::are_open;
use crate::census::patience;
use crate::plan::Plan;
use crate::stacks::is_rolling_out;

/// Time between two looks at the dependencies of a task that waits for them.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// Returns the service's dependencies on services that keep running.
pub(crate) fn lasting_gates(view: &View, service: &Service) -> Vec<Gate> {
    let Some(stack) = service.spec.labels.get(STACK_LABEL) else { return Vec::new() };
    let revisions = view.coming_revision(stack).into_iter().chain(view.last_good(stack));
    let entry = revisions.into_iter().find_map(|revision| revision.content.services.get(&service.spec.name));
    entry.iter().flat_map(|entry| &entry.gates).filter(|gate| gate.condition != Condition::Completed).cloned().collect()
}

/// Whether a dependency of the service is on its way up. One that has failed for good holds nothing up.
pub(super) fn awaits_dependency(view: &View, service: &Service) -> bool {
    let is_coming = |gate: &Gate| {
        let other = view.service_named(&gate.service);
        other.is_some_and(|other| view.tasks_of_service(&other.id).any(|task| task.is_wanted()))
    };
    let mut gates = lasting_gates(view, service);
    gates.retain(is_coming);
    !is_rolling_out(view, service) && !are_open(view, &gates)
}

/// Returns the time of the next look, if this successor of a task that has ended must wait for a dependency.
pub(super) fn waits_until(plan: &Plan, service: &Service, task: &Task) -> Option<Timestamp> {
    let view = plan.view();
    let old = view.task(task.replaces.as_ref()?)?;
    let given_up_at = plan.at_the_latest(task.meta.created_at).plus(patience(&service.spec));
    let must_wait = old.status.state.ended_by_itself() && awaits_dependency(view, service);
    must_wait.then(|| given_up_at.min(plan.now().plus(LOOK_PERIOD)))
}

//! Refuses a release through Docker's service API in a stack that has the label `skep.try=always`.
//!
//! `docker stack deploy` and `docker service update` change one service at a time, so there is no revision to try.

use skep_model::STACK_LABEL;
use skep_model::deploys::stack::Stack;
use skep_model::deploys::stack::sealed::{TRY_LABEL, TryLabel};
use skep_model::services::service::ServiceSpec;
use skep_store::apply::same_template;
use skep_store::{Change, View};

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};

/// `admitted` is the creation or the update of a service.
pub(crate) fn enforce(view: &View, admitted: Admitted) -> Result<Admitted> {
    for change in &admitted.batch.changes {
        if let Change::CreateService(service) = change {
            check(view, &service.spec, None)?;
        } else if let Change::SetServiceSpec { service_id, spec } = change {
            check(view, spec, view.service(service_id).map(|present| &present.spec))?;
        }
    }
    Ok(admitted)
}

fn asks_for_tries(spec: &ServiceSpec) -> bool {
    TryLabel::read(&spec.labels) == Ok(Some(TryLabel::Always))
}

/// `present` is `None` for a new service. A restart, a new count of replicas and new labels are no release.
fn check(view: &View, spec: &ServiceSpec, present: Option<&ServiceSpec>) -> Result<()> {
    let stack = present.unwrap_or(spec).labels.get(STACK_LABEL).filter(|stack| view.get::<Stack>(stack).is_some());
    let Some(stack) = stack else {
        return match asks_for_tries(spec) {
            true => Err(Denied::BadRequest(format!(
                "{} has the label {TRY_LABEL}=always, but only `skep deploy` can try a release: deploy it with that \
                 command, or remove the label",
                spec.name
            ))),
            false => Ok(()),
        };
    };
    let is_release = present.is_none_or(|present| {
        let mut restarted = present.clone();
        restarted.task.force_update = spec.task.force_update;
        !same_template(spec, &restarted)
    });
    // The live service counts too: a stack file loses the label if it has it outside `deploy`, as Compose files do.
    let live = view.services_of(stack).map(|service| &service.spec);
    if is_release && view.as_preview(stack).is_none() && live.chain([spec]).any(asks_for_tries) {
        return Err(Denied::BadRequest(format!(
            "the label {TRY_LABEL}=always asks to try every release of {stack}, and only `skep deploy` can do that: \
             change {} with that command. `skep deploy --no-try` skips the try",
            spec.name
        )));
    }
    Ok(())
}

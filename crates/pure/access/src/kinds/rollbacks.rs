//! Returns a service to its previous spec, on request or after a failed update.
//!
//! The previous spec may have a privilege that an admin has just taken away. So a rollback is checked like an update
//! to that spec, with the rights of whoever asked for it or chose it as the failure action.

use std::collections::BTreeSet;

use skep_model::access::Role;
use skep_model::automation::canary::Canary;
use skep_model::service::{Chooser, FailureAction, ServiceSpec, UpdateConfig, UpdateState, UpdateStatus};
use skep_model::{STACK_LABEL, ServiceId};
use skep_store::{Change, ObjectKey};

use super::accounts::has_operator;
use super::quotas;
use super::stacks::data;
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::operator::{Operator, labelled_objects};
use crate::request::Request;

pub(crate) fn on_request(request: &Request<'_>, reference: &str, version: u64) -> Result<Admitted> {
    let service = request.view.find_service(reference)?;
    request.authorize(|operator| operator.owns(&service.spec.labels))?;
    let Some(previous) = &service.previous_spec else {
        return Err(no_previous_spec(&service.id));
    };
    request.authorize(|operator| operator.may_run(previous, Some(&service.spec)))?;
    if service.spec.mode.is_job() {
        return Err(Denied::Invalid("a job cannot be rolled back".into()));
    }
    let status = UpdateStatus {
        state: UpdateState::RollbackStarted,
        started_at: request.facts.now,
        completed_at: None,
        message: "manually requested rollback".into(),
    };
    let change = Change::RollbackService { service_id: service.id.clone(), status, automatic: false };
    let admitted = request.admit_update(ObjectKey::Service(service.id.clone()), version, vec![change])?;
    let left_data = data::check_rollback(request, &service.spec, previous)?;
    Ok(request.owning(labelled_objects(previous), admitted).warning(left_data))
}

pub(crate) fn after_failure(request: &Request<'_>, service_id: &ServiceId, status: &UpdateStatus) -> Result<Admitted> {
    let view = request.view;
    let service = view.find_service(service_id.as_str())?;
    let previous = service.previous_spec.as_deref().ok_or_else(|| no_previous_spec(service_id))?;
    let is_automated = view.policy::<Canary>(&service.spec).is_some() || view.is_installing_image(service);
    if rolling_back_config(&service.spec).is_none() && !is_automated {
        return Err(Denied::precondition(format!("the failure action of service {service_id} is not rollback")));
    }
    let stack = service.spec.labels.get(STACK_LABEL);
    let is_admins_choice = match service.spec.rollback_chosen_by.filter(|_| !is_automated) {
        Some(chooser) => chooser == Chooser::Admin,
        // A label or an older release chose it. Only a stack without operators is sure to have that from an admin.
        None => !stack.into_iter().chain(previous.labels.get(STACK_LABEL)).any(|stack| has_operator(view, stack)),
    };
    if !is_admins_choice {
        let stacks: BTreeSet<String> = stack.into_iter().cloned().collect();
        Operator { stacks: &stacks, view }.may_run(previous, Some(&service.spec)).map_err(Denied::Forbidden)?;
        quotas::may_write(view, previous).map_err(Denied::Forbidden)?;
    }
    let change = Change::RollbackService { service_id: service.id.clone(), status: status.clone(), automatic: true };
    request.admit_update(ObjectKey::Service(service.id.clone()), service.meta.version, vec![change])
}

/// Notes in `spec` who chose to roll failed updates back. Clients send the whole spec with every update, so an admin
/// who leaves the action as it is has not chosen it.
pub(super) fn record_chooser(request: &Request<'_>, spec: &mut ServiceSpec, present: Option<&ServiceSpec>) {
    let earlier = present.and_then(rolling_back_config);
    let kept = present.and_then(|present| present.rollback_chosen_by);
    let is_admin = request.caller.role == Role::Admin;
    spec.rollback_chosen_by = match rolling_back_config(spec) {
        None => None,
        // The field needs state format 2.
        Some(_) if !request.view.is_migrated() => None,
        Some(_) if is_admin && earlier.is_none() => Some(Chooser::Admin),
        // The other settings decide for how long a failure counts, so an operator who changes one takes over.
        Some(config) if is_admin || earlier == Some(config) => kept,
        Some(_) => Some(Chooser::Operator),
    };
}

/// Returns the settings of updates if their failure action is to roll back.
fn rolling_back_config(spec: &ServiceSpec) -> Option<UpdateConfig> {
    spec.update.filter(|config| config.failure_action == FailureAction::Rollback)
}

fn no_previous_spec(service_id: &ServiceId) -> Denied {
    Denied::precondition(format!("service {service_id} does not have a previous spec"))
}

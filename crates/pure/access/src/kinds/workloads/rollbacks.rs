//! Returns a service to its previous spec, on request or after a failed update.
//!
//! The previous spec may have a privilege that an admin has just taken away. So a rollback is checked like an update to
//! that spec. A requested rollback is checked with the caller's rights. An automatic rollback is checked with the
//! rights of whoever set the service's failure action to `rollback`.

use std::collections::BTreeSet;

use skep_model::deploys::automation::canary::Canary;
use skep_model::services::service::{Chooser, UpdateState, UpdateStatus};
use skep_model::{STACK_LABEL, ServiceId};
use skep_store::{Change, ObjectKey};

use super::rollback_choice::rolling_back_config;
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::kinds::cluster::quotas;
use crate::kinds::identities::accounts::has_operator;
use crate::kinds::storage::two_copies;
use crate::operator::{Operator, labelled_objects};
use crate::redact::later_secret;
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
    if let Some(name) = later_secret(&previous.task, &service.spec) {
        return Err(Denied::BadRequest(format!(
            "{name} has become secret, and this rollback would show it again. `skep rollback` keeps it secret"
        )));
    }
    let status = UpdateStatus {
        state: UpdateState::RollbackStarted,
        started_at: request.facts.now,
        completed_at: None,
        message: "manually requested rollback".into(),
    };
    let change = Change::RollbackService { service_id: service.id.clone(), status, automatic: false };
    let admitted = request.admit_update(ObjectKey::Service(service.id.clone()), version, vec![change])?;
    let conversions = two_copies::pitfalls(request.view, previous);
    Ok(request.owning(labelled_objects(previous), admitted).warning(conversions))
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

fn no_previous_spec(service_id: &ServiceId) -> Denied {
    Denied::precondition(format!("service {service_id} does not have a previous spec"))
}

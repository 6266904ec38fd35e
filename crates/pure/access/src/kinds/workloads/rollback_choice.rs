//! Records in a service's spec whether an admin or an operator (a user who is limited to some stacks) set
//! `--update-failure-action` to `rollback`.
//!
//! An automatic rollback is later checked with the rights of that role.

use skep_model::admin::access::Role;
use skep_model::services::service::{Chooser, FailureAction, ServiceSpec, UpdateConfig};

use crate::request::Request;

/// Notes in `spec` who chose to roll failed updates back. Clients send the whole spec with every update, so an admin
/// who leaves the action as it is has not chosen it.
pub(in crate::kinds) fn record_chooser(request: &Request<'_>, spec: &mut ServiceSpec, present: Option<&ServiceSpec>) {
    let earlier = present.and_then(rolling_back_config);
    let kept = present.and_then(|present| present.rollback_chosen_by);
    let is_admin = request.caller.role == Role::Admin;
    spec.rollback_chosen_by = match rolling_back_config(spec) {
        None => None,
        // The field needs state format 2.
        Some(_) if !request.view.is_converted() => None,
        Some(_) if is_admin && earlier.is_none() => Some(Chooser::Admin),
        // The other settings decide for how long a failure counts, so an operator who changes one takes over.
        Some(config) if is_admin || earlier == Some(config) => kept,
        Some(_) => Some(Chooser::Operator),
    };
}

/// Returns the settings of updates if their failure action is to roll back.
pub(in crate::kinds) fn rolling_back_config(spec: &ServiceSpec) -> Option<UpdateConfig> {
    spec.update.filter(|config| config.failure_action == FailureAction::Rollback)
}

//! Records who chose `--update-failure-action rollback` for a service. The service's spec stores that user's role:
//! admin, or operator (a user who is limited to some stacks).
//!
//! When an update fails, the automatic rollback is checked with the rights of that role. Otherwise an operator could
//! use a rollback to regain a privilege that an admin has taken away.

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

//! Handles the Kubernetes verbs that write, such as create, patch and delete.
//!
//! For each request, the module computes the resulting object and an `Intent`, which lists the proposed changes to the
//! swarm's state. Admission control then checks the `Intent` before it is stored.

mod body;
mod compile;
mod delete;
mod dependents;
mod owners;
mod removal;
mod request;
mod reviews;
mod status;
mod stored_form;
mod sweep;
mod update;

use skep_access::kubernetes::{Action, authorize};
use skep_kubeapi::Status;
use skep_model::admin::access::Role;
use skep_model::kubernetes::ObjectName;
use skep_store::View;

pub use self::request::{Outcome, Request, Validation, Verb};
pub use self::sweep::{next_sweep, sweep};
use crate::registry;
use crate::write::Write;

/// Admission control refuses the intent if another write has come after `view`. The request must then be decided again.
pub fn decide(view: &View, request: &Request) -> Result<Outcome, Status> {
    let resource = request.resource;
    let forbidden = |why: &str| Status::forbidden(resource, &request.name, why);
    let mut action = request.action();
    authorize(view, &request.user, &action).map_err(|why| forbidden(&why))?;
    if let Some(object) = reviews::answer(view, request)? {
        return Ok(Outcome::new(201, object));
    }
    let kind = registry::kind(resource.stored_as()).ok_or_else(|| match request.verb {
        // Helm deletes every object of a release, also one that was refused.
        Verb::Delete(_) => Status::not_found(resource, &request.name),
        _ => forbidden(resource.refusal.unwrap_or("skep does not carry out this kind")),
    })?;
    let name = ObjectName::new(resource.stored_as(), &action.namespace, &request.name);
    let mut write = Write::new(view, request.now, request.random, name);
    write.is_by_admin = skep_access::kubernetes::role_in(view, &request.user, "") == Role::Admin;
    let everywhere =
        Action { namespace: String::new(), name: String::new(), subresource: String::new(), ..action.clone() };
    let is_controller = match resource.stored_as() {
        // An operator's role also writes namespaces. Other users have come here by a ClusterRoleBinding.
        "namespaces" => request.user.role_of_token().is_none() && request.subresource.is_empty(),
        _ => resource.is_namespaced && authorize(view, &request.user, &everywhere).is_ok(),
    };
    write.kind_of_controller = is_controller.then(|| resource.stored_as());
    let mut outcome = match (&request.verb, request.subresource.as_str()) {
        (Verb::Delete(options), "") => delete::delete(&mut write, kind, request, options)?,
        (Verb::Create(eviction), "eviction") => delete::evict(&mut write, kind, resource, eviction)?,
        (_, "" | "status") => update::object(&mut write, kind, request)?,
        (Verb::Replace(_) | Verb::Patch(..), "scale") => update::scale(&mut write, kind, request)?,

        (_, other) => {
            return Err(Status::new(
                405,
                "MethodNotAllowed",
                format!("skep does not carry out writes to the subresource {other}"),
            ));
        }
    };
    action.name.clone_from(&write.name.name);
    write.status = None;
    let name = write.name.clone();
    compile::follow_up(&mut write)?;
    write.name = name;
    crate::quotas::check(&write)?;
    outcome.warnings = std::mem::take(&mut write.warnings);
    outcome.intent = write.into_intent(request.user.clone(), action)?;
    Ok(outcome)
}

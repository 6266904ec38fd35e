//! Admits a write through the Kubernetes API.
//!
//! A namespace counts as a stack. Unless the caller is an admin, the swarm services that result from the write are
//! checked by the rules for operators, the users who are limited to some stacks.

use skep_model::admin::access::Role;
use skep_model::deploys::stack::Stack;
use skep_model::kubernetes::rbac::{AccessRule, RoleBinding, RuleSet};
use skep_model::kubernetes::workload::Orphans;
use skep_model::kubernetes::{Document, ObjectName, WriteCount};
use skep_model::resource::{ONLY, Resource, ResourceKey};
use skep_model::services::service::{Service, ServiceSpec};
use skep_model::{STACK_LABEL, ServiceId};
use skep_store::{Change, ObjectKey, Refused, View};

use super::services;
use crate::admitted::Admitted;
use crate::audit::AuditLine;
use crate::caller::Caller;
use crate::denied::{Denied, Result};
use crate::intent::{Intent, ObjectWrite};
use crate::kubernetes::{self, may_enter, may_grant, rules_of_role};
use crate::operator::{Operator, Verdict};
use crate::request::Request;

/// The API compiles the write again on a newer View.
const OVERTAKEN: Denied = Denied::Store(Refused::OutOfSequence);

/// Returns the role with which the write is judged.
pub(crate) fn authorize(view: &View, caller: &Caller, write: &ObjectWrite) -> Result<Role> {
    if caller.role != write.user.role() {
        return Err(Denied::Forbidden("the write was made for another user".into()));
    }
    kubernetes::authorize(view, &write.user, &write.action).map_err(Denied::Forbidden)?;
    Ok(kubernetes::role_in(view, &write.user, &write.action.namespace))
}

pub(crate) fn write(
    request: &Request<'_>,
    write: &ObjectWrite,
    admit_part: &dyn Fn(&Intent) -> Result<Admitted>,
) -> Result<Admitted> {
    let view = request.view;
    if is_overtaken(view, write) {
        return Err(OVERTAKEN);
    }
    request.authorize(|operator| judge(operator, write))?;
    crate::kinds::storage::two_copies::check_claims(view, &write.changes)?;

    let mut admitted = request.admit(Vec::new());
    for (number, spec) in (0..).zip(&write.services) {
        let new_id = ServiceId::from_bits(request.facts.id.wrapping_add(number));
        put_service(request, write, spec, new_id, &mut admitted)?;
    }
    for intent in &write.intents {
        let part = admit_part(intent)?;
        admitted.batch.changes.extend(part.batch.changes);
        admitted.batch.guard.versions.extend(part.batch.guard.versions);
        admitted.audit.extend(part.audit);
        admitted.reply.warnings.extend(part.reply.warnings);
    }
    admitted.batch.changes.extend(write.changes.iter().cloned());
    if admitted.batch.changes.is_empty() {
        return Ok(admitted);
    }

    let WriteCount(count) = view.only();
    admitted.batch.changes.insert(0, view.put(Resource::new(ONLY, WriteCount(count.wrapping_add(1)))));
    let action = &write.action;
    if write.is_routine() {
        return Ok(admitted);
    }
    admitted.audit.push(AuditLine {
        action: format!("kubernetes.{}", action.verb),
        id: String::new(),
        name: ObjectName::new(&action.path(), &action.namespace, &action.name).to_string(),
    });
    Ok(admitted)
}

fn is_overtaken(view: &View, write: &ObjectWrite) -> bool {
    let version_of = |key: &ResourceKey| view.resource(key).map_or(0, |resource| resource.meta.version);
    let is_stale = |change: &Change| match change {
        Change::Put(resource) => version_of(&resource.key()) != resource.meta.version,
        Change::Delete { key, version } => version_of(key) != *version,
        _ => false,
    };
    version_of(&ResourceKey::of::<WriteCount>(ONLY)) > write.seen_index || write.changes.iter().any(is_stale)
}

/// Checks all but the services and intents of somebody who is no admin.
fn judge(operator: &Operator<'_>, write: &ObjectWrite) -> Verdict {
    let (view, action) = (operator.view, &write.action);
    if !write.privileges.is_empty() {
        return Err(format!("this needs the role admin: {}", write.privileges.join(", ")));
    }
    // A service account has this right only by a ClusterRoleBinding.
    if action.resource == "namespaces" && action.group.is_empty() && write.user.role_of_token().is_some() {
        operator.has_stack(&action.name)?;
    }
    write.changes.iter().try_for_each(|change| match change {
        Change::Put(resource) => judge_grant(view, write, resource),
        Change::Delete { .. } => Ok(()),
        Change::RemoveService { service_id } => {
            view.service(service_id).map_or(Ok(()), |service| operator.owns(&service.spec.labels))
        }
        Change::SetTaskDesired { task_id, .. }
        | Change::SetTaskGrace { task_id, .. }
        | Change::SetTaskState { task_id, .. }
        | Change::RemoveTask { task_id } => {
            view.task(task_id).map_or(Ok(()), |task| may_enter(view, &write.user, &action.namespace, task))
        }
        _ => Err("it needs the role admin".to_owned()),
    })
}

fn judge_grant(view: &View, write: &ObjectWrite, resource: &Resource) -> Verdict {
    let granted = match (resource.of_kind::<RuleSet>(), resource.of_kind::<RoleBinding>()) {
        (Some(role), _) => role.spec.0.clone(),
        // An admin may give that name to a mightier role later.
        (_, Some(binding)) => {
            rules_of_role(view, &binding.spec.role).ok_or("the role does not exist: create it before its binding")?
        }
        (None, None) => match relabelled_role(view, resource) {
            Some(rules) => rules,
            None => return Ok(()),
        },
    };
    may_grant(view, &write.user, &write.action.namespace, &granted)
}

/// Returns the rules of a ClusterRole whose labels change. By its labels, other roles take in these rules.
fn relabelled_role(view: &View, resource: &Resource) -> Option<Vec<AccessRule>> {
    let role = resource.of_kind::<Document>().filter(|document| document.name.starts_with("clusterroles/"))?;
    if view.get::<Document>(role.name)?.spec.labels == role.spec.labels {
        return None;
    }
    rules_of_role(view, role.name)
}

fn put_service(
    request: &Request<'_>,
    write: &ObjectWrite,
    spec: &ServiceSpec,
    new_id: ServiceId,
    admitted: &mut Admitted,
) -> Result<()> {
    let view = request.view;
    let present = view.find_service(&spec.name).ok();
    let object_of = |spec: &ServiceSpec| spec.workload.as_ref().map(|workload| workload.object.clone());
    if present.is_some_and(|present| object_of(&present.spec) != object_of(spec)) {
        return Err(Denied::Invalid(format!("another service has the name {}: rename one of them", spec.name)));
    }
    if present.is_some_and(|present| present.meta.version > write.seen_index) {
        return Err(OVERTAKEN);
    }
    if let Some(stack) = spec.labels.get(STACK_LABEL).filter(|stack| view.get::<Stack>(stack).is_some()) {
        return Err(Denied::Invalid(format!(
            "`skep deploy` manages all services of the stack {stack}: use another namespace"
        )));
    }

    let mut spec = spec.clone();
    // The privileges that an admin gave to a workload end when it is deleted with its pods.
    let granted = present.filter(|present| present.orphans() != Some(Orphans::ReleasedPods));
    request.authorize(|operator| operator.may_run(&spec, granted.map(|present| &present.spec)))?;
    services::check(view, &spec)?;
    services::resolve(view, &mut spec)?;
    let batch = &mut admitted.batch;
    match present {
        Some(present) if present.spec == spec => {}
        Some(present) => {
            batch.guard.versions.push((ObjectKey::Service(present.id.clone()), present.meta.version));
            batch.changes.push(Change::SetServiceSpec { service_id: present.id.clone(), spec: Box::new(spec) });
        }
        None => {
            // This changes nothing, and is refused if the stack's first deploy has come before it.
            let stack = spec.labels.get(STACK_LABEL).map(|stack| ResourceKey::of::<Stack>(stack));
            batch.changes.extend(stack.map(|key| Change::Delete { key, version: 0 }));
            batch.changes.push(Change::CreateService(Box::new(Service::new(new_id, spec))));
        }
    }
    Ok(())
}

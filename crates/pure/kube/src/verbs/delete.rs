//! Handles requests to delete an object or to evict a pod.

use serde_json::{Value, json};
use skep_access::kubernetes::{Action, authorize};
use skep_kubeapi::{Resource, Status};
use skep_store::Format;

use super::dependents::Cascade;
use super::removal;
use super::request::{Outcome, Request};
use super::{compile, dependents, update};
use crate::json::Json;
use crate::kind::Kind;
use crate::shared_tls;
use crate::workloads::pods;
use crate::write::Write;
use crate::{budgets, meta, names, namespaces, read, storage};

/// The kinds whose deletion Kubernetes always answers with the object.
const ANSWERED_WITH_OBJECT: [&str; 10] = [
    "customresourcedefinitions",
    "namespaces",
    "persistentvolumeclaims",
    "persistentvolumes",
    "pods",
    "podtemplates",
    "resourcequotas",
    "serviceaccounts",
    "services",
    "storageclasses",
];

pub(super) fn delete(
    write: &mut Write<'_>,
    kind: &dyn Kind,
    request: &Request,
    options: &Value,
) -> Result<Outcome, Status> {
    let resource = request.resource;
    let mut live = read::get(write.view, resource, &write.name.namespace, &write.name.name)?;
    update::check_preconditions(write, resource, &options["preconditions"], &live)?;
    let mut details = json!({"name": live.name(), "group": resource.group, "kind": resource.plural});
    // kubectl waits until the object with the uid of the answer is gone, so this answer has none.
    if write.view.document(&write.name).is_none() && kind.comes_back(&live) {
        return Ok(success(200, details));
    }
    carry_out(write, kind, &live, options)?;

    let kept = write.document(resource.stored_as(), live.namespace(), live.name());
    let has_finalizer_in_kubernetes = match cascade(write, options)? {
        Some(cascade) => cascade != Cascade::Background,
        None => matches!(resource.stored_as(), "jobs" | "replicationcontrollers"),
    };
    let has_object =
        kept.is_some() || has_finalizer_in_kubernetes || ANSWERED_WITH_OBJECT.contains(&resource.stored_as());
    // The right to delete an object is not the right to read it.
    let reading = Action { verb: "get".to_owned(), ..request.action() };
    if !has_object || authorize(write.view, &request.user, &reading).is_err() {
        details["uid"] = live["metadata"]["uid"].clone();
        return Ok(success(200, details));
    }
    if !meta::is_terminating(&live) {
        live["metadata"]["deletionTimestamp"] = meta::time(write.now).into();
        live["metadata"]["deletionGracePeriodSeconds"] = 0.into();
    }
    Ok(Outcome { resource: Some(resource), ..Outcome::new(200, live) })
}

fn cascade(write: &Write<'_>, options: &Value) -> Result<Option<Cascade>, Status> {
    match (options["propagationPolicy"].text(), options["orphanDependents"].as_bool()) {
        ("", None) => Ok(None),
        ("Orphan", _) | (_, Some(true)) => Ok(Some(Cascade::Orphan)),
        ("Background" | "", _) => Ok(Some(Cascade::Background)),
        ("Foreground", _) => Ok(Some(Cascade::Foreground)),
        _ => Err(write.invalid("propagationPolicy", "must be Foreground, Background or Orphan")),
    }
}

fn carry_out(write: &mut Write<'_>, kind: &dyn Kind, live: &Value, options: &Value) -> Result<(), Status> {
    let name = write.name.clone();
    shared_tls::guard(write, &name);
    if name.resource == "namespaces" && namespaces::PERMANENT.contains(&live.name()) {
        return Err(write.forbidden("this namespace may not be deleted"));
    }
    if name.resource == "pods" || name.resource == "nodes" {
        write.grace_seconds = options["gracePeriodSeconds"].as_u64();
    }
    let mut cascade = cascade(write, options)?;
    // An older leader would never take the finalizer off.
    if cascade == Some(Cascade::Foreground) && write.view.format() < Format::THIRD {
        write.warn("the deletion does not wait for pods or other dependents until all managers are upgraded");
        cascade = Some(Cascade::Background);
    }
    match compile::turn_to(write, name) {
        Some((_, stored)) => removal::delete(write, kind, stored, cascade)?,
        None => delete_derived(write, kind, live, cascade.unwrap_or(Cascade::Background))?,
    }
    // The dependents keep their own grace periods.
    write.grace_seconds = None;
    Ok(())
}

/// The sweep collects the dependents that are left when the object has gone.
fn delete_derived(write: &mut Write<'_>, kind: &dyn Kind, live: &Value, cascade: Cascade) -> Result<(), Status> {
    write.is_in_foreground = cascade == Cascade::Foreground;
    kind.remove_derived(write, live)?;
    if cascade == Cascade::Background {
        return Ok(());
    }
    let is_done = dependents::detach(write, live, cascade);
    if cascade == Cascade::Orphan && live["spec"]["template"].is_object() {
        return Err(write.forbidden("it is computed, and cannot orphan its pods: take their labels off first"));
    }
    if cascade == Cascade::Orphan && !is_done {
        return Err(write.forbidden("it has too many dependents to orphan: take it out of their ownerReferences first"));
    }
    Ok(())
}

fn success(code: u16, details: Value) -> Outcome {
    let status = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "details": details});
    Outcome::new(code, status)
}

pub(super) fn evict(
    write: &mut Write<'_>,
    kind: &dyn Kind,
    resource: &'static Resource,
    eviction: &Value,
) -> Result<Outcome, Status> {
    if resource.plural != "pods" {
        return Err(Status::not_found(resource, &write.name.name));
    }
    let options = &eviction["deleteOptions"];
    let live = read::get(write.view, resource, &write.name.namespace, &write.name.name)?;
    update::check_preconditions(write, resource, &options["preconditions"], &live)?;
    if let Some(task) = names::find_task(write.view, &write.name.namespace, &write.name.name) {
        budgets::check_eviction(write.view, task)?;
        // The move stops the pod once most of its data is copied.
        if storage::leaves_with_its_data(write, task) {
            pods::set_grace(write, task, options["gracePeriodSeconds"].as_u64());
            return Ok(success(201, json!({})));
        }
    }
    carry_out(write, kind, &live, options)?;
    Ok(success(201, json!({})))
}

//! Deletions and evictions.

use serde_json::{Value, json};
use skep_kubeapi::{Resource, Status};

use super::request::Outcome;
use super::{compile, update};
use crate::json::Json;
use crate::kind::Kind;
use crate::workloads::pods;
use crate::write::Write;
use crate::{budgets, names, namespaces, read, storage};

pub(super) fn delete(
    write: &mut Write<'_>,
    kind: &dyn Kind,
    resource: &'static Resource,
    options: &Value,
) -> Result<Outcome, Status> {
    let live = read::get(write.view, resource, &write.name.namespace, &write.name.name)?;
    update::check_preconditions(write, resource, &options["preconditions"], &live)?;
    if resource.plural == "namespaces" && namespaces::PERMANENT.contains(&live.name()) {
        return Err(write.forbidden("this namespace may not be deleted"));
    }
    if resource.plural == "pods" || resource.plural == "nodes" {
        write.grace_seconds = options["gracePeriodSeconds"].as_u64();
    }
    if options["propagationPolicy"] == "Orphan" || options["orphanDependents"].is_true() {
        if live["spec"]["template"].is_object() || live["spec"]["jobTemplate"].is_object() {
            return Err(write.forbidden("pods cannot outlive their workload in skep: leave out --cascade=orphan"));
        }
        compile::disown(write, &live);
    }
    // The right to delete an object is not the right to read it.
    let mut details =
        json!({"name": live.name(), "group": resource.group, "kind": resource.plural, "uid": live["metadata"]["uid"]});
    let name = write.name.clone();
    match compile::turn_to(write, name) {
        Some((_, stored)) => compile::delete(write, kind, stored)?,
        // kubectl waits until the object with the uid of this answer is gone.
        None if kind.comes_back(&live) => _ = details.remove_member("uid"),
        None => kind.remove_derived(write, &live)?,
    }
    Ok(success(200, details))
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
    Ok(Outcome { code: 201, ..delete(write, kind, resource, options)? })
}

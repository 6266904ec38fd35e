//! Handles the verbs that create or change an object: create, replace, patch and apply.

use std::collections::BTreeSet;

use serde_json::Value;
use skep_access::kubernetes::{Action, authorize};
use skep_kubeapi::custom::faults;
use skep_kubeapi::managed::{self, Manager};
use skep_kubeapi::patch::{self, PatchType};
use skep_kubeapi::{Resource, Status, catalog, convert, decode, defaults, validate};
use skep_model::kubernetes::ObjectName;

use super::request::{Outcome, Request, Verb};
use super::stored_form;
use super::{body, compile, status};
use crate::json::Json;
use crate::kind::Kind;
use crate::scale::{scale_of, set_replicas};
use crate::write::Write;
use crate::{custom, meta, namespaces, read, shared_tls};

const MODIFIED: &str = "the object has been modified; please apply your changes to the latest version and try again";

pub(super) fn object(write: &mut Write<'_>, kind: &dyn Kind, request: &Request) -> Result<Outcome, Status> {
    let resource = request.resource;
    let time = meta::time(write.now);
    let manager = Manager { name: &request.manager, subresource: &request.subresource, time: &time };
    let find = |write: &Write<'_>| read::get(write.view, resource, &write.name.namespace, &write.name.name);

    // A chart may bring its own definition of a built-in kind, which takes the place of the derived one.
    let find_own = |write: &Write<'_>| {
        let gives_way = write.name.resource == custom::DEFINITIONS && write.view.document(&write.name).is_none();
        if gives_way { None } else { find(write).ok() }
    };
    let (mut wanted, live) = match &request.verb {
        Verb::Create(sent) => {
            let wanted = body::conform(write, request, resource, sent.clone())?;
            if find_own(write).is_some() {
                return Err(Status::already_exists(resource, wanted.name()));
            }
            (wanted, None)
        }
        Verb::Replace(sent) => (body::conform(write, request, resource, sent.clone())?, Some(find(write)?)),
        Verb::Patch(PatchType::Apply, config) => {
            // The client owns what it has written, also an empty value, so the apply gets the body as it was sent.
            body::conform(write, request, resource, config.clone())?;
            let (mut config, live) = (config.clone(), find_own(write));
            if live.is_none() && !request.subresource.is_empty() {
                return Err(Status::not_found(resource, &request.name));
            }
            status::narrow(request, &mut config);
            let merged = managed::apply(resource, live.as_ref(), &config, &manager, request.force)?;
            (body::conform(write, request, resource, merged)?, live)
        }
        Verb::Patch(patch_type, changes) => {
            let live = find(write)?;
            (body::conform(write, request, resource, patch::apply(resource, *patch_type, &live, changes)?)?, Some(live))
        }
        Verb::Delete(_) => return Err(Status::internal("a deletion was taken for an update")),
    };
    defaults::apply(resource, &mut wanted);
    let mut wanted = status::confine(request, wanted, live.as_ref());
    if !matches!(request.verb, Verb::Patch(PatchType::Apply, _)) {
        managed::record_update(resource, live.as_ref(), &mut wanted, &manager);
    }
    match &live {
        _ if !status::is_written_by(request) => {}
        Some(live) if resource.custom.is_none() => status::of_built_in(write, kind, &wanted, live)?,
        _ => write.status = Some(wanted["status"].clone()),
    }
    match &live {
        Some(live) => check_owners(write, kind, request, &wanted, live)?,
        None => check_creation(write, request)?,
    }
    put(write, kind, resource, wanted, live)
}

pub(super) fn scale(write: &mut Write<'_>, kind: &dyn Kind, request: &Request) -> Result<Outcome, Status> {
    let resource = request.resource;
    let live = read::get(write.view, resource, &request.namespace, &request.name)?;
    if resource.custom.is_none() && !live["spec"]["replicas"].is_number() {
        return Err(Status::not_found(resource, &request.name));
    }
    let sent = match &request.verb {
        Verb::Patch(PatchType::Apply, config) => {
            patch::apply(&catalog::SCALE, PatchType::Merge, &scale_of(resource, &live), config)?
        }
        Verb::Patch(patch_type, changes) => {
            patch::apply(&catalog::SCALE, *patch_type, &scale_of(resource, &live), changes)?
        }
        Verb::Create(sent) | Verb::Replace(sent) | Verb::Delete(sent) => sent.clone(),
    };
    let scale = body::conform(write, request, &catalog::SCALE, sent)?;

    let mut wanted = live.clone();
    let replicas = scale["spec"]["replicas"].as_i64().unwrap_or(0);
    if replicas < 0 {
        return Err(write.invalid("spec.replicas", "must be greater than or equal to 0"));
    }
    set_replicas(resource, &mut wanted, replicas);
    wanted["metadata"]["resourceVersion"] = scale["metadata"]["resourceVersion"].clone();
    let manager = Manager { name: &request.manager, subresource: "scale", time: &meta::time(write.now) };
    managed::record_update(resource, Some(&live), &mut wanted, &manager);
    let outcome = put(write, kind, resource, wanted, Some(live))?;
    Ok(Outcome { object: scale_of(resource, &outcome.object), ..outcome })
}

/// Checks a custom object against its schema. A fault that it has already does not keep other fields from changing.
fn check_schema(write: &Write<'_>, resource: &Resource, wanted: &Value, live: Option<&Value>) -> Result<(), Status> {
    let definition = custom::definition(write.view, resource.stored_as());
    let Some(version) = definition.as_ref().and_then(|definition| definition.version(resource.version)) else {
        return Ok(());
    };
    let mut causes = faults(&version.schema, wanted);
    if let Some(live) = live.filter(|_| !causes.is_empty()) {
        let known =
            BTreeSet::from_iter(faults(&version.schema, live).into_iter().map(|cause| (cause.field, cause.message)));
        causes.retain(|cause| !known.contains(&(cause.field.clone(), cause.message.clone())));
    }
    if causes.is_empty() { Ok(()) } else { Err(Status::invalid(resource, wanted.name(), causes)) }
}

fn check_creation(write: &mut Write<'_>, request: &Request) -> Result<(), Status> {
    // An apply that creates needs both rights.
    let action = Action { verb: "create".to_owned(), ..request.action() };
    authorize(write.view, &request.user, &action).map_err(|why| write.forbidden(why))?;
    if !request.resource.is_namespaced || namespaces::PERMANENT.contains(&request.namespace.as_str()) {
        return Ok(());
    }
    let name = &request.namespace;
    match write.view.document(&ObjectName::new("namespaces", "", name)) {
        Some(stored) if stored.spec.is_terminating => {
            Err(write
                .forbidden(format!("unable to create new content in namespace {name} because it is being terminated")))
        }
        Some(_) => Ok(()),
        None => {
            // The namespace of a stack is stored now, so that the object still has it when the stack is gone.
            let of_stack = read::get(write.view, compile::resource_of(write.view, "namespaces")?, "", name)?;
            write.create(of_stack);
            Ok(())
        }
    }
}

/// An object goes with its last owner, which the leader may delete with an admin's rights. So whoever chooses the
/// owners must be allowed to delete the object.
fn check_owners(
    write: &mut Write<'_>,
    kind: &dyn Kind,
    request: &Request,
    wanted: &Value,
    live: &Value,
) -> Result<(), Status> {
    let [owners, earlier] = [wanted, live].map(|object| object["metadata"]["ownerReferences"].items());
    if owners.is_empty() || owners == earlier {
        return Ok(());
    }
    let action = Action { verb: "delete".to_owned(), ..request.action() };
    authorize(write.view, &request.user, &action)
        .map_err(|why| write.forbidden(format!("a change of ownerReferences needs the right to delete: {why}")))?;
    shared_tls::guard(write, &write.name.clone());
    let mut rehearsal = Write::new(write.view, write.now, 0, write.name.clone());
    kind.remove(&mut rehearsal, live)?;
    write.privileges.append(&mut rehearsal.privileges);
    Ok(())
}

/// Refuses a write that was made from an older object. A newer status alone is no conflict.
pub(super) fn check_preconditions(
    write: &Write<'_>,
    resource: &Resource,
    seen: &Value,
    live: &Value,
) -> Result<(), Status> {
    let conflict = |why: &str| Status::conflict(resource, live.name(), why);
    let (seen_uid, uid) = (seen["uid"].text(), live["metadata"]["uid"].text());
    if !seen_uid.is_empty() && seen_uid != uid {
        return Err(conflict(&format!(
            "Precondition failed: UID in precondition: {seen_uid}, UID in object meta: {uid}"
        )));
    }
    let current = read::written_index(write.view, resource, live)..=write.view.index();
    match seen["resourceVersion"].text() {
        "" | "0" => Ok(()),
        version if version.parse::<u64>().is_ok_and(|version| current.contains(&(version / 2))) => Ok(()),
        _ => Err(conflict(MODIFIED)),
    }
}

fn put(
    write: &mut Write<'_>,
    kind: &dyn Kind,
    resource: &'static Resource,
    mut wanted: Value,
    mut live: Option<Value>,
) -> Result<Outcome, Status> {
    check_schema(write, resource, &wanted, live.as_ref())?;
    let shown_status = wanted.get("status").filter(|_| resource.custom.is_some()).cloned();
    convert::to_stored(resource, &mut wanted);
    if let Some(live) = &mut live {
        convert::to_stored(resource, live);
        let stored_as = compile::resource_of(write.view, &write.name.resource)?;
        if stored_as.version != resource.version
            && read::get(write.view, stored_as, live.namespace(), live.name())?["spec"] != live["spec"]
        {
            return Err(write.forbidden(format!(
                "it has fields that {} lacks: change it as {}",
                resource.api_version(),
                stored_as.api_version()
            )));
        }
        check_preconditions(write, resource, &wanted["metadata"], live)?;
    }
    let is_stored = kind.stores_edits() || write.view.document(&write.name).is_some();
    let mut object = match &live {
        Some(live) if !is_stored => edit_derived(write, kind, wanted, live.clone())?,
        _ => compile::store(write, kind, wanted, live.clone())?,
    };
    match &live {
        Some(live) => {
            object["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"].clone();
            if let Some(status) = live.get("status") {
                object["status"] = status.clone();
            }
        }
        None => _ = kind.add_status(write.view, &mut object),
    }
    if let Some(status) = shown_status {
        object["status"] = status;
    }
    convert::from_stored(resource, &mut object);
    let code = if live.is_some() { 200 } else { 201 };
    Ok(Outcome { resource: Some(resource), ..Outcome::new(code, object) })
}

fn edit_derived(write: &mut Write<'_>, kind: &dyn Kind, mut wanted: Value, mut live: Value) -> Result<Value, Status> {
    let resource = compile::resource_of(write.view, &write.name.resource)?;
    for object in [&mut wanted, &mut live] {
        decode::conform(resource, object)?;
        defaults::apply(resource, object);
        stored_form::remove_computed(object);
        object["metadata"].remove_member("managedFields");
    }
    // What Docker allows may be invalid in Kubernetes. Only the faults that the client adds count.
    let known = validate::object(resource, &live, Some(&live));
    let mut causes = validate::object(resource, &wanted, Some(&live));
    causes.retain(|cause| !known.iter().any(|old| old.field == cause.field && old.message == cause.message));
    if !causes.is_empty() {
        return Err(Status::invalid(resource, live.name(), causes));
    }
    if wanted != live || write.status.is_some() {
        kind.edit_derived(write, &wanted, &live)?;
    }
    Ok(wanted)
}

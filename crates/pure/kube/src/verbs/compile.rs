//! Validates and compiles a Kubernetes object, and adds the object's new state or its removal to the request's pending
//! write. Also adds the resulting changes to other objects.

use serde_json::Value;
use skep_kubeapi::{Resource, Status, catalog, defaults, validate};
use skep_model::kubernetes::ObjectName;
use skep_store::{Format, View};

use super::dependents::Cascade;
use super::owners;
use super::removal;
use super::stored_form::{keep, remove_computed};
use crate::fields::{COMMON, Table};
use crate::json::Json;
use crate::kind::Kind;
use crate::routes::traefik;
use crate::write::{FollowUp, Write};
use crate::{custom, meta, quotas, registry, workloads};

/// Limit of the other objects that one write creates, compiles or deletes.
const MAX_FOLLOW_UPS: usize = 2000;
/// Limit of the stored objects of one kind in one namespace. Every manager holds them in memory.
const MAX_OBJECTS: usize = 10_000;
/// A manager of release 0.2 would store objects of these kinds, but neither carry them out nor delete them.
const SINCE_THIRD_FORMAT: [&str; 6] =
    ["endpointslices", custom::DEFINITIONS, "limitranges", "podtemplates", "resourcequotas", "runtimeclasses"];
/// The metadata that a client cannot set.
const SET_BY_SERVER: [&str; 5] =
    ["uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "generation"];

pub(super) fn resource_of(view: &View, plural: &str) -> Result<&'static Resource, Status> {
    custom::by_plural(view, plural)
        .ok_or_else(|| Status::new(404, "NotFound", format!("the kind {plural} does not exist")))
}

/// Validates, compiles and stores the write's present object. Returns it as it is stored, but not packed.
pub(super) fn store(
    write: &mut Write<'_>,
    kind: &dyn Kind,
    mut object: Value,
    mut old: Option<Value>,
) -> Result<Value, Status> {
    let resource = resource_of(write.view, &write.name.resource)?;
    old.iter_mut().chain([&mut object]).for_each(remove_computed);
    set_metadata(write, &mut object, old.as_ref());
    if SINCE_THIRD_FORMAT.contains(&resource.stored_as()) && write.view.format() < Format::THIRD {
        return Err(write.forbidden("this kind needs release 0.3 of skep on every host: finish the upgrade first"));
    }
    quotas::apply_limits(write, &mut object, old.as_ref())?;
    let mut causes = validate::object(resource, &object, old.as_ref());
    causes.extend(Table::of(kind.fields()).refusals(&object));
    if !causes.is_empty() {
        return Err(Status::invalid(resource, object.name(), causes));
    }
    if old.is_none() && write.view.document_count(resource.stored_as(), object.namespace()) >= MAX_OBJECTS {
        return Err(write.forbidden(format!("a namespace holds at most {MAX_OBJECTS} objects of a kind: delete some")));
    }

    if meta::is_terminating(&object) && removal::try_remove(write, kind, &object)? {
        return Ok(object);
    }
    owners::watch(write, &object, old.as_ref());
    if old.is_none() && resource.stored_as() == "namespaces" {
        traefik::recompile_callers(write, object.name());
    }
    if !workloads::has_let_go(write, &object) {
        kind.write(write, &mut object, old.as_ref())?;
    }
    if let Some(generation) = object["metadata"]["generation"].as_u64()
        && old.is_some_and(|old| has_other_contents(&old, &object))
    {
        object["metadata"]["generation"] = generation.saturating_add(1).into();
    }
    keep(write, kind, object.clone());
    Ok(object)
}

fn has_other_contents(old: &Value, new: &Value) -> bool {
    let mut keys = [old, new].into_iter().filter_map(Value::as_object).flat_map(|members| members.keys());
    keys.any(|key| !COMMON.contains(&key.as_str()) && old[key] != new[key])
}

fn set_metadata(write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) {
    let is_core = object["apiVersion"] == "v1" && !matches!(object["kind"].text(), "Pod" | "ReplicationController");
    let has_generation = custom::is_custom(&write.name.resource)
        || (object.get("spec").is_some() && !is_core && object["kind"] != "Lease");
    let metadata = &mut object["metadata"];
    for key in SET_BY_SERVER {
        match old.and_then(|old| old["metadata"].get(key)) {
            Some(value) => metadata[key] = value.clone(),
            None => _ = metadata.remove_member(key),
        }
    }
    if old.is_none() {
        metadata["uid"] = meta::uid(&write.random().to_string()).into();
        metadata["creationTimestamp"] = meta::time(write.now).into();
        if has_generation {
            metadata["generation"] = 1.into();
        }
    }
}

/// Makes a stored object the write's present one, and returns it unpacked.
pub(super) fn turn_to(write: &mut Write<'_>, name: ObjectName) -> Option<(&'static dyn Kind, Value)> {
    let kind = registry::kind(&name.resource)?;
    let mut object = write.document(&name.resource, &name.namespace, &name.name)?;
    // The View is behind an object that this write has compiled.
    if !write.objects.contains_key(&name) {
        kind.unpack(write.view, &mut object);
    }
    write.name = name;
    Some((kind, object))
}

/// Does the work on other objects that the kinds have asked for.
pub(super) fn follow_up(write: &mut Write<'_>) -> Result<(), Status> {
    for _ in 0..=MAX_FOLLOW_UPS {
        match write.follow_ups.pop_front() {
            None => return Ok(()),
            Some(FollowUp::Create(object)) => create(write, object)?,
            Some(FollowUp::Recompile(name)) => {
                let Some((kind, old)) = turn_to(write, name) else { continue };
                if workloads::has_let_go(write, &old) {
                    continue;
                }
                let mut object = old.clone();
                kind.write(write, &mut object, Some(&old))?;
                keep(write, kind, object);
            }
            Some(FollowUp::Delete(name)) => {
                let Some((kind, object)) = turn_to(write, name) else { continue };
                removal::delete(write, kind, object, None)?;
            }
            Some(FollowUp::DeleteInForeground(name)) => {
                let Some((kind, object)) = turn_to(write, name) else { continue };
                removal::delete(write, kind, object, Some(Cascade::Foreground))?;
            }
        }
    }
    Err(write.forbidden(format!("the request changes more than {MAX_FOLLOW_UPS} objects: make it in smaller steps")))
}

fn create(write: &mut Write<'_>, mut object: Value) -> Result<(), Status> {
    let unknown = || Status::internal("a write creates an object of an unknown kind");
    let resource = catalog::by_kind(object["apiVersion"].text(), object["kind"].text()).ok_or_else(unknown)?;
    if write.document(resource.stored_as(), object.namespace(), object.name()).is_none() {
        write.name = ObjectName::new(resource.stored_as(), object.namespace(), object.name());
        defaults::apply(resource, &mut object);
        store(write, registry::kind(resource.stored_as()).ok_or_else(unknown)?, object, None)?;
    }
    Ok(())
}

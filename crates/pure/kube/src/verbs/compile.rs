//! Adds the storing or the removal of an object to a write, with all that follows from it.

use serde_json::Value;
use skep_kubeapi::{Resource, Status, catalog, defaults, validate};
use skep_model::kubernetes::{Document, ObjectName};

use crate::fields::Table;
use crate::json::Json;
use crate::kind::Kind;
use crate::write::{FollowUp, Write};
use crate::{meta, registry};

/// Limit of the other objects that one write creates, compiles or deletes.
const MAX_FOLLOW_UPS: usize = 2000;
/// Limit of the stored objects of one kind in one namespace. Every manager holds them in memory.
const MAX_OBJECTS: usize = 10_000;
/// The metadata that a client cannot set.
const SET_BY_SERVER: [&str; 5] =
    ["uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "generation"];
/// Finalizers of Kubernetes' own controllers, which exported manifests have. [`Kind::is_in_use`] does their work.
const OWN_FINALIZERS: [&str; 3] =
    ["kubernetes.io/pvc-protection", "kubernetes.io/pv-protection", "service.kubernetes.io/load-balancer-cleanup"];

pub(super) fn resource_of(plural: &str) -> Result<&'static Resource, Status> {
    catalog::by_plural(plural).ok_or_else(|| Status::internal(format!("the catalog lacks the resource {plural}")))
}

pub(super) fn remove_computed(object: &mut Value) {
    object.remove_member("status");
    object["metadata"].remove_member("resourceVersion");
    object["metadata"].remove_member("selfLink");
}

/// Validates, compiles and stores the write's present object. Returns it as it is stored, but not packed.
pub(super) fn store(
    write: &mut Write<'_>,
    kind: &dyn Kind,
    mut object: Value,
    mut old: Option<Value>,
) -> Result<Value, Status> {
    let resource = resource_of(kind.resource())?;
    old.iter_mut().chain([&mut object]).for_each(remove_computed);
    set_metadata(write, &mut object, old.as_ref());
    let mut causes = validate::object(resource, &object, old.as_ref());
    causes.extend(Table::of(kind.fields()).refusals(&object));
    if !causes.is_empty() {
        return Err(Status::invalid(resource, object.name(), causes));
    }
    if old.is_none() && write.view.documents(resource.stored_as(), Some(object.namespace())).len() >= MAX_OBJECTS {
        return Err(write.forbidden(format!("a namespace holds at most {MAX_OBJECTS} objects of a kind: delete some")));
    }

    if meta::is_terminating(&object) && may_go(write, kind, &object) {
        remove(write, kind, &object)?;
        return Ok(object);
    }
    kind.write(write, &mut object, old.as_ref())?;
    if let Some(generation) = object["metadata"]["generation"].as_u64()
        && old.is_some_and(|old| old["spec"] != object["spec"])
    {
        object["metadata"]["generation"] = generation.saturating_add(1).into();
    }
    keep(write, kind, object.clone());
    Ok(object)
}

fn set_metadata(write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) {
    let is_core = object["apiVersion"] == "v1" && !matches!(object["kind"].text(), "Pod" | "ReplicationController");
    let has_generation = object.get("spec").is_some() && !is_core && object["kind"] != "Lease";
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

fn keep(write: &mut Write<'_>, kind: &dyn Kind, mut object: Value) {
    kind.pack(&mut object);
    write.objects.insert(write.name.clone(), Some(object));
}

pub(super) fn may_go(write: &Write<'_>, kind: &dyn Kind, object: &Value) -> bool {
    let mut finalizers = object["metadata"]["finalizers"].items().iter();
    finalizers.all(|name| OWN_FINALIZERS.contains(&name.text())) && !kind.is_in_use(write.view, object)
}

/// Removes the write's present object, or marks it as terminating.
pub(super) fn delete(write: &mut Write<'_>, kind: &dyn Kind, mut object: Value) -> Result<(), Status> {
    remove_computed(&mut object);
    if may_go(write, kind, &object) {
        return remove(write, kind, &object);
    }
    if !meta::is_terminating(&object) {
        object["metadata"]["deletionTimestamp"] = meta::time(write.now).into();
        object["metadata"]["deletionGracePeriodSeconds"] = 0.into();
        kind.terminate(write, &object)?;
        keep(write, kind, object);
    }
    Ok(())
}

fn remove(write: &mut Write<'_>, kind: &dyn Kind, object: &Value) -> Result<(), Status> {
    write.objects.insert(write.name.clone(), None);
    kind.remove(write, object)?;
    for name in disown(write, object) {
        write.delete(name);
    }
    Ok(())
}

/// Takes an object out of the `ownerReferences` of others. Returns those that it leaves without an owner.
pub(super) fn disown(write: &mut Write<'_>, owner: &Value) -> Vec<ObjectName> {
    let uid = owner["metadata"]["uid"].text();
    let view = write.view;
    let dependents = view.all::<Document>().filter(|stored| stored.spec.owner_uids.iter().any(|owner| owner == uid));
    let is_in_reach = |name: &ObjectName| owner.namespace().is_empty() || owner.namespace() == name.namespace;
    let mut ownerless = Vec::new();
    for name in dependents.filter_map(|stored| ObjectName::parse(stored.name)).filter(is_in_reach) {
        let Some(mut dependent) = write.document(&name.resource, &name.namespace, &name.name) else { continue };
        let Some(Value::Array(mut owners)) = dependent["metadata"].remove_member("ownerReferences") else { continue };
        owners.retain(|owner| owner["uid"] != uid);
        if owners.is_empty() {
            ownerless.push(name.clone());
        } else {
            dependent["metadata"]["ownerReferences"] = owners.into();
        }
        write.objects.insert(name, Some(dependent));
    }
    ownerless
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
                let mut object = old.clone();
                kind.write(write, &mut object, Some(&old))?;
                keep(write, kind, object);
            }
            Some(FollowUp::Delete(name)) => {
                let Some((kind, object)) = turn_to(write, name) else { continue };
                delete(write, kind, object)?;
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

//! Garbage collection of Kubernetes objects whose owner (in `ownerReferences`) has disappeared without a delete
//! request, or has never existed.
//!
//! Two kinds of owners can disappear without a delete request: pods, and objects that skep does not store but derives
//! from the swarm's state. When an object is written, skep records which of its owners are of these kinds or are
//! already missing. The leader's background clean-up then has to check only the recorded owners.

use std::collections::BTreeMap;

use serde_json::Value;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::workload::WatchedOwners;
use skep_store::{Format, View};

use super::dependents;
use super::dependents::Cascade;
use crate::json::Json;
use crate::kind::Scope;
use crate::write::Write;
use crate::{meta, names, registry};

/// The kinds whose deletion can take data with it. Restored manifests have the uids of another cluster, so these are
/// never deleted for an owner that was missing from the start.
const WITH_DATA: [&str; 5] =
    ["customresourcedefinitions", "namespaces", "persistentvolumeclaims", "persistentvolumes", "statefulsets"];
/// Limit of the owners that are looked up for one object. A further one keeps it until its own removal.
const MAX_OWNERS: usize = 256;

/// Notes the owners of the write's present object that the sweep has to look for.
pub(super) fn watch(write: &mut Write<'_>, object: &Value, old: Option<&Value>) {
    let view = write.view;
    if view.format() < Format::THIRD {
        return;
    }
    let mut by_uid = BTreeMap::new();
    for reference in meta::owners(object).iter().take(MAX_OWNERS) {
        let uid = reference["uid"].text();
        let Some(owner) = named(view, reference, &write.name.namespace) else { continue };
        let is_new = !old.into_iter().flat_map(meta::owners).any(|earlier| earlier["uid"] == uid);
        let is_written_now = write.objects.get(&owner).is_some_and(Option::is_some);
        let must_watch = if dependents::is_watched(view, &write.name, uid) {
            true
        } else if is_written_now || exists(view, &owner, uid) {
            !is_written_now && can_vanish(view, &owner)
        } else if is_new {
            let has_data =
                WITH_DATA.contains(&write.name.resource.as_str()) || crate::custom::is_custom(&write.name.resource);
            let fate = if has_data { "is kept, because it may hold data" } else { "is deleted unless it has another" };
            let (kind, name) = (reference["kind"].text(), object.name());
            write.warn(format!(
                "the owner {kind} {} with the uid {uid} does not exist, and {name} {fate}: \
                 take the owner out of metadata.ownerReferences",
                owner.name
            ));
            !has_data
        } else {
            false
        };
        if must_watch {
            by_uid.insert(uid.to_owned(), owner);
        }
    }
    store(write, by_uid);
}

fn store(write: &mut Write<'_>, by_uid: BTreeMap<String, ObjectName>) {
    let key = write.name.to_string();
    if !by_uid.is_empty() {
        write.put(&key, WatchedOwners { by_uid });
    } else if let Some(removal) = write.view.delete::<WatchedOwners>(&key) {
        write.change(removal);
    }
}

/// Returns `None` if the owner cannot be looked up. As in Kubernetes, it then counts as present.
fn named(view: &View, reference: &Value, namespace: &str) -> Option<ObjectName> {
    let resource = crate::custom::by_kind(view, reference["apiVersion"].text(), reference["kind"].text())?;
    registry::kind(resource.stored_as())?;
    if resource.is_namespaced && namespace.is_empty() {
        return None;
    }
    let namespace = if resource.is_namespaced { namespace } else { "" };
    Some(ObjectName::new(resource.stored_as(), namespace, reference["name"].text()))
}

/// A pod that a user made outlasts its document. An object that stands in for a stored one is always there.
fn can_vanish(view: &View, owner: &ObjectName) -> bool {
    let stands_in = registry::kind(&owner.resource).is_some_and(|kind| kind.stores_edits());
    owner.resource == "pods" || (view.document(owner).is_none() && !stands_in)
}

fn exists(view: &View, owner: &ObjectName, uid: &str) -> bool {
    if view.document(owner).is_some_and(|stored| stored.spec.uid == uid) {
        return true;
    }
    if owner.resource == "pods" {
        let task = names::find_task(view, &owner.namespace, &owner.name);
        return task.is_some_and(|task| names::pod_uid(view, task) == uid);
    }
    // The names of nodes and of Docker's services change when a namesake comes or goes.
    if owner.resource == "nodes" {
        return view.nodes().any(|node| meta::uid(node.id.as_str()) == uid);
    }
    let scope = Scope { namespace: Some(&owner.namespace), name: Some(&owner.name) };
    let derived = registry::kind(&owner.resource).map(|kind| kind.derived(view, scope));
    derived.iter().flatten().any(|object| object["metadata"]["uid"] == uid)
        || view.services().any(|service| meta::uid(service.id.as_str()) == uid)
}

/// The objects that have lost a watched owner.
pub(super) fn abandoned(view: &View) -> impl Iterator<Item = ObjectName> {
    let mut known = BTreeMap::new();
    view.all::<WatchedOwners>().filter_map(move |watched| {
        let mut owners = watched.spec.by_uid.iter();
        let has_all = owners.all(|(uid, owner)| *known.entry((uid, owner)).or_insert_with(|| exists(view, owner, uid)));
        if has_all { None } else { ObjectName::parse(watched.name) }
    })
}

/// Takes the lost owners from the write's present object, which goes with the last one.
pub(super) fn collect(write: &mut Write<'_>) {
    let (view, name) = (write.view, write.name.clone());
    let Some(watched) = view.get::<WatchedOwners>(&name.to_string()) else { return };
    let (present, lost): (BTreeMap<_, _>, _) =
        watched.spec.by_uid.clone().into_iter().partition(|(uid, owner)| exists(view, owner, uid));
    store(write, present);
    for uid in lost.keys() {
        dependents::lose_owner(write, name.clone(), uid, Cascade::Background);
    }
}

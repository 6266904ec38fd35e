//! The leader's sweep, a background clean-up of Kubernetes objects. It empties terminating namespaces, and removes
//! objects that are due for deletion, have expired or have lost their owners.
//!
//! The sweep also creates the missing `PersistentVolumeClaims` of a `StatefulSet` that was scaled outside the
//! Kubernetes API, such as by an autoscaler.

use std::collections::BTreeSet;

use skep_access::Intent;
use skep_access::kubernetes::{Action, User};
use skep_model::Timestamp;
use skep_model::admin::access::Role;
use skep_model::kubernetes::{Document, ObjectName};
use skep_store::View;

use super::{compile, owners};
use crate::write::Write;
use crate::{events, namespaces, storage, workloads};

/// The kinds that guard pods. They stay in a terminating namespace until its last pod has ended.
const POLICIES: [&str; 3] = ["authorizationpolicies", "networkpolicies", "peerauthentications"];

/// Returns the next write that changes something, with its object. One that fails must not hold up the others, so the
/// caller names in `refused` the objects whose writes admission control or the store has refused. The clock has run
/// without a jump since `steady_since`.
pub fn sweep(
    view: &View,
    now: Timestamp,
    steady_since: Timestamp,
    refused: &BTreeSet<ObjectName>,
) -> Option<(ObjectName, Intent)> {
    let terminating = view.terminating_documents();
    let mut due = Vec::from_iter(terminating.filter_map(|stored| ObjectName::parse(stored.name)));
    let closing =
        BTreeSet::from_iter(due.iter().filter(|name| name.resource == "namespaces").map(|name| name.name.clone()));
    let definitions = due.iter().filter(|name| name.resource == crate::custom::DEFINITIONS);
    let undefined = Vec::from_iter(definitions.flat_map(|definition| view.documents(&definition.name, None)));
    due.extend(undefined.iter().filter_map(|stored| ObjectName::parse(stored.name)));
    if !closing.is_empty() {
        let all = view.all::<Document>().filter_map(|stored| ObjectName::parse(stored.name));
        let mut contents = Vec::from_iter(all.filter(|name| closing.contains(&name.namespace)));
        // The workloads go first, so that their pods stop while the rest is removed.
        let running =
            BTreeSet::from_iter(view.services().filter_map(|service| Some(&service.spec.workload.as_ref()?.object)));
        contents.sort_by_key(|name| !running.contains(name));
        let has_pods = |namespace: &&String| {
            running.iter().any(|workload| workload.namespace == **namespace)
                || namespaces::has_running_pods(view, namespace)
        };
        let guarded = BTreeSet::from_iter(closing.iter().filter(has_pods));
        contents.retain(|name| !POLICIES.contains(&name.resource.as_str()) || !guarded.contains(&name.namespace));
        due.extend(contents);
    }
    due.extend(expiries(view, steady_since).filter(|(at, _)| *at <= now).map(|(_, name)| name));
    due.retain(|name| !refused.contains(name));
    let deletions = due.into_iter().filter_map(|name| as_leader(view, now, "delete", name, delete));
    let abandoned = owners::abandoned(view).filter(|name| !refused.contains(name));
    let spent = workloads::spent_orphans(view, &closing).filter(|name| !refused.contains(name));
    let deletions = spent
        .filter_map(|name| as_leader(view, now, "delete", name, workloads::remove_orphans))
        .chain(deletions)
        .chain(abandoned.filter_map(|name| as_leader(view, now, "delete", name, owners::collect)));
    let sets = storage::sets_without_claims(view)
        .into_iter()
        .chain(crate::routes::cert_manager::undelivered(view))
        .chain(crate::rbac::roles_without_paths(view))
        .filter(|name| !closing.contains(&name.namespace) && !refused.contains(name));
    deletions.chain(sets.filter_map(|name| as_leader(view, now, "update", name, recompile))).next()
}

/// The time at which [`sweep`] has work without a change of the View.
pub fn next_sweep(view: &View, steady_since: Timestamp) -> Option<Timestamp> {
    let is_undeleted = |name: &ObjectName| view.document(name).is_some_and(|stored| !stored.spec.is_terminating);
    expiries(view, steady_since).filter(|(_, name)| is_undeleted(name)).map(|(at, _)| at).min()
}

fn expiries(view: &View, steady_since: Timestamp) -> impl Iterator<Item = (Timestamp, ObjectName)> {
    let evicted = workloads::pods::evicted(view).map(|name| (Timestamp::ZERO, name));
    workloads::expiries(view, steady_since).into_iter().chain(evicted).chain(events::expiries(view))
}

fn delete(write: &mut Write<'_>) {
    write.delete(write.name.clone());
}

fn recompile(write: &mut Write<'_>) {
    write.recompile(write.name.clone());
}

fn as_leader(
    view: &View,
    now: Timestamp,
    verb: &str,
    name: ObjectName,
    work: fn(&mut Write<'_>),
) -> Option<(ObjectName, Intent)> {
    let mut write = Write::new(view, now, now.0.unsigned_abs().into(), name.clone());
    work(&mut write);
    compile::follow_up(&mut write).ok()?;
    let object = name.clone();
    let ObjectName { resource, namespace, name } = name;
    let action = Action { verb: verb.to_owned(), resource, namespace, name, ..Action::default() };
    let intent = write.into_intent(User::Person { name: "leader".to_owned(), role: Role::Admin }, action).ok()??;
    Some((object, intent))
}

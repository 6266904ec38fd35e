//! Adoption of pods: a new `ReplicaSet` or `ReplicationController` takes over the user-created pods that its selector
//! matches.
//!
//! Each user-created pod runs as a swarm service of its own, and keeps that service after the adoption. For each
//! adopted pod, the `ReplicaSet` or `ReplicationController` creates one pod less.

use serde_json::{Value, json};
use skep_model::kubernetes::ObjectName;
use skep_model::services::service::{Mode, Service, ServiceSpec};
use skep_model::services::storage::written_by;
use skep_store::{Format, View};

use crate::json::Json;
use crate::write::Write;
use crate::{meta, names, selectors};

/// All adoptions are part of one batch.
const MAX_ADOPTED: usize = 25;

pub(super) fn apply(write: &mut Write<'_>, set: &Value, is_new: bool, is_autoscaled: bool, compiled: &mut ServiceSpec) {
    let (Mode::Replicated { replicas }, Some(workload)) = (&mut compiled.mode, &mut compiled.workload) else { return };
    // An autoscaler measures and counts the pods of one service.
    let room = if is_autoscaled { 0 } else { *replicas as usize };
    workload.adopted_pods = if is_new { adopt(write, set, room) } else { keep(write, set, room) };
    *replicas -= workload.adopted_pods.len() as u64;
}

fn adopt(write: &mut Write<'_>, set: &Value, room: usize) -> Vec<String> {
    let view = write.view;
    let mut adopted = Vec::new();
    if view.format() < Format::THIRD {
        return adopted;
    }
    let selector = selectors::of_workload(set);
    let mut pods = view.documents("pods", Some(set.namespace()));
    pods.retain(|pod| pod.spec.owner_uids.is_empty() && !pod.spec.is_terminating && selector.matches(&pod.spec.labels));
    // A successor in another service would not wait for a pod that writes to storage.
    let is_replaceable = |name: &ObjectName| {
        names::service_of(view, name)
            .is_some_and(|own| !own.spec.mode.is_job() && written_by(&own.spec.task).next().is_none())
    };
    let candidates = pods.iter().filter_map(|pod| ObjectName::parse(pod.name)).filter(is_replaceable);
    for name in candidates.take(room.min(MAX_ADOPTED)) {
        let Some(mut pod) = write.document("pods", &name.namespace, &name.name) else { continue };
        if has_deadline(&pod) {
            continue;
        }
        pod["metadata"]["ownerReferences"] = json!([meta::owner_reference(set)]);
        adopted.push(name.name.clone());
        write.objects.insert(name, Some(pod));
    }
    adopted
}

/// Releases the adopted pods that have left the selector, and deletes those that are too many.
fn keep(write: &mut Write<'_>, set: &Value, room: usize) -> Vec<String> {
    let (selector, uid) = (selectors::of_workload(set), set["metadata"]["uid"].text());
    let mut kept = Vec::new();
    for name in names::service_of(write.view, &write.name).into_iter().flat_map(|service| pods_of(service)) {
        let Some(mut pod) = write.document("pods", &name.namespace, &name.name) else { continue };
        if meta::is_terminating(&pod) || !meta::owners(&pod).iter().any(|owner| owner["uid"] == uid) {
            continue;
        }
        if has_deadline(&pod) || !selector.matches(&pod["metadata"]["labels"].text_map()) {
            meta::remove_owner(&mut pod, uid);
            write.objects.insert(name, Some(pod));
        } else if kept.len() < room {
            kept.push(name.name);
        } else {
            write.delete(name);
        }
    }
    kept
}

/// Such a pod ends for good, and would keep its place in the set.
fn has_deadline(pod: &Value) -> bool {
    pod["spec"]["activeDeadlineSeconds"].is_number()
}

pub(super) fn pods_of(set: &Service) -> impl Iterator<Item = ObjectName> {
    set.spec.workload.iter().flat_map(|workload| {
        workload.adopted_pods.iter().map(|pod| ObjectName::new("pods", &workload.object.namespace, pod))
    })
}

/// The set's own service, and those of its adopted pods.
pub(super) fn services<'a>(view: &'a View, set: &'a Service) -> impl Iterator<Item = &'a Service> {
    let adopted = pods_of(set).filter_map(move |pod| names::service_of(view, &pod));
    std::iter::once(set).chain(adopted.map(|service| &**service))
}

/// Has the set that adopted the write's present pod count its pods again.
pub(super) fn tell_controller(write: &mut Write<'_>, pod: &Value) {
    for owner in meta::owners(pod) {
        let set = ObjectName::new(
            &format!("{}s", owner["kind"].text().to_lowercase()),
            pod.namespace(),
            owner["name"].text(),
        );
        if names::service_of(write.view, &set).is_some_and(|service| pods_of(service).any(|name| name == write.name)) {
            write.recompile(set);
        }
    }
}

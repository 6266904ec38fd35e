//! Handles a Kubernetes workload that is deleted while its pods keep running.
//!
//! The swarm service that runs the pods stays. If a new workload of the same name is created, it takes the pods over by
//! an ordinary update of that service. As in any update, a new pod then waits for an old pod whose name or storage it
//! needs.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skep_control::census::is_released;
use skep_model::deploys::automation::{cron, scale};
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::workload::{Orphans, TemplateHistory, WorkloadRules};
use skep_model::resource::{Owner, Resource};
use skep_model::services::service::{Mode, Service};
use skep_store::View;

use crate::json::Json;
use crate::write::Write;
use crate::{documents, meta, names};

const WORKLOADS: [&str; 8] =
    ["cronjobs", "daemonsets", "deployments", "jobs", "pods", "replicasets", "replicationcontrollers", "statefulsets"];

/// Whether the write's present object is a terminating workload that has stopped or orphaned its pods. It must not be
/// compiled again.
pub(crate) fn has_let_go(write: &Write<'_>, object: &Value) -> bool {
    meta::is_terminating(object) && WORKLOADS.contains(&write.name.resource.as_str()) && controlled(write).is_none()
}

/// Whether pods of the write's present object have yet to end, after it has stopped them.
pub(crate) fn has_stopping_pods(write: &Write<'_>) -> bool {
    let (view, name) = (write.view, names::service_name(&write.name));
    let orphans = names::service_of(view, &write.name).and_then(|service| service.orphans());
    if !WORKLOADS.contains(&write.name.resource.as_str())
        || matches!(orphans, Some(Orphans::Pods | Orphans::Controllers))
    {
        return false;
    }
    let mut pods = view.tasks().filter(|task| task.service_name == name && task.identity().is_some());
    pods.any(|task| {
        (task.may_be_running() || view.has_finalizer(task)) && names::is_shown(view, task) && !is_released(view, task)
    })
}

/// Lets the pods, claims and revisions of the write's present object outlive it.
pub(crate) fn orphan(write: &mut Write<'_>, object: &mut Value) {
    let Some(service) = controlled(write) else { return };
    let orphans = match write.name.resource.as_str() {
        "pods" => return,
        "deployments" | "cronjobs" => Orphans::Controllers,
        _ => Orphans::Pods,
    };
    leave(write, service, orphans);
    if let Some(policy) = object.pointer_mut("/spec/persistentVolumeClaimRetentionPolicy/whenDeleted") {
        *policy = "Retain".into();
    }
    let view = write.view;
    if let Some(history) = view.get::<TemplateHistory>(&write.name.to_string()) {
        let owner = Owner::Service(service.id.clone());
        write.change(view.put(Resource::new(history.name, history.spec.clone()).owned_by(Some(owner))));
    }
}

/// Keeps the service, and ends what only its object does: rollouts, schedules and autoscaling.
pub(super) fn leave(write: &mut Write<'_>, service: &Service, orphans: Orphans) {
    let mut spec = service.spec.clone();
    let Some(workload) = &mut spec.workload else { return };
    workload.orphans = Some(orphans);
    workload.adopted_pods.clear();
    if workload.first_uid.is_none() {
        workload.first_uid = write.view.document(&workload.object).map(|stored| stored.spec.uid.clone());
    }
    if let WorkloadRules::Lasting(rules) = &mut workload.rules {
        rules.is_paused = orphans == Orphans::Controllers;
    }
    if let Some(replicas) = write.view.scaled_count(service) {
        spec.mode = Mode::Replicated { replicas };
    }
    spec.labels.retain(|key, _| !key.starts_with(scale::LABEL));
    if let Some(schedule) = spec.labels.get_mut(cron::LABEL) {
        "off".clone_into(schedule);
    }
    write.put_service(spec);
}

/// The deleted workloads of which nothing is left to show, and all in the `closing` namespaces.
pub(crate) fn spent_orphans(view: &View, closing: &BTreeSet<String>) -> impl Iterator<Item = ObjectName> {
    view.services().filter_map(move |service| {
        let is_spent = match service.orphans()? {
            Orphans::Controllers => service.spec.mode.is_job() && !has_runs(view, service) && !has_tasks(view, service),
            Orphans::Pods | Orphans::ReleasedPods => !has_tasks(view, service),
        };
        let object = names::workload_of(service);
        (is_spent || closing.contains(&object.namespace)).then_some(object)
    })
}

fn has_tasks(view: &View, service: &Service) -> bool {
    view.tasks_of_service(&service.id).next().is_some()
}

fn has_runs(view: &View, service: &Service) -> bool {
    view.workload_progress(&service.id).is_some_and(|progress| !progress.jobs.is_empty())
}

pub(crate) fn remove_orphans(write: &mut Write<'_>) {
    write.remove_service(names::service_name(&write.name));
}

/// The services of one kind whose revisions or runs show.
pub(super) fn services<'a>(view: &'a View, plural: &str, namespace: Option<&str>) -> Vec<&'a Service> {
    let is_wanted = |service: &&Service| {
        service.spec.workload.as_ref().is_some_and(|workload| {
            workload.object.resource == plural
                && namespace.is_none_or(|wanted| wanted == workload.object.namespace)
                && workload.orphans != Some(Orphans::ReleasedPods)
        })
    };
    view.services().map(|service| &**service).filter(is_wanted).collect()
}

/// Returns the service's object. For a deleted one it has only what revisions and runs are computed from.
pub(super) fn object_of(view: &View, service: &Service) -> Option<Value> {
    let name = &service.spec.workload.as_ref()?.object;
    if service.orphans().is_none() {
        return documents::parse(view.document(name)?.spec);
    }
    let mut template: Value =
        serde_json::from_str(&service.spec.task.pod.as_ref()?.identity.as_ref()?.template).ok()?;
    template["metadata"].remove_member("ownerReferences");
    let spec = match service.spec.mode {
        Mode::ReplicatedJob { max_concurrent, total_completions } => {
            let job = json!({"parallelism": max_concurrent, "completions": total_completions, "template": template});
            json!({"jobTemplate": {"spec": job}})
        }
        _ => json!({"selector": {"matchLabels": template["metadata"]["labels"]}}),
    };
    Some(json!({"metadata": {"namespace": name.namespace, "name": name.name}, "spec": spec}))
}

/// Names the result of [`object_of`] as the owner of a revision or a run, unless it is deleted.
pub(super) fn set_owner(object: &mut Value, owner: &Value) {
    if owner["metadata"]["uid"].is_string() {
        object["metadata"]["ownerReferences"] = json!([meta::owner_reference(owner)]);
    }
}

/// The service of the write's present object, unless that has removed or left it.
pub(super) fn controlled<'a>(write: &Write<'a>) -> Option<&'a Service> {
    let service = names::service_of(write.view, &write.name)?;
    let workload = write.service(&service.spec.name)?.workload.as_ref()?;
    workload.orphans.is_none().then_some(&**service)
}

//! The kind Pod. The tasks of all services appear as Pods, and users can also create Pods directly.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::pod_identity::PodNaming;
use skep_model::kubernetes::workload::{PodEdit, WorkloadProgress};
use skep_model::nodes::node::NodeState;
use skep_model::services::pod::JOB_INDEX_LABEL;
use skep_model::services::task::{Task, TaskState};
use skep_store::{Change, View};

use super::pod_counts::PodCounts;
use super::{adoption, docker, own_pods, pod_counts, pod_edits, release, runs, service};
use crate::fields::Fields;
use crate::fields::Use::Like;
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::write::Write;
use crate::{meta, names, pod, written_status};

pub(crate) struct Pods;

/// A longer grace period in a deletion is cut to a year, like that of a spec.
const MAX_GRACE_SECONDS: u64 = 365 * 86_400;

const FIELDS: Fields = &[("spec", Like(pod::FIELDS))];

impl Kind for Pods {
    fn resource(&self) -> &'static str {
        "pods"
    }

    fn fields(&self) -> Fields {
        FIELDS
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        if let Some(old) = old {
            adoption::tell_controller(write, old);
        }
        let compiled = own_pods::compile(write, object)?;
        write.put_service(compiled);
        Ok(())
    }

    fn remove(&self, write: &mut Write<'_>, object: &Value) -> Result<(), Status> {
        stop_deleted(write, object);
        service::remove(write);
        Ok(())
    }

    fn add_status(&self, view: &View, object: &mut Value) -> u64 {
        object["status"] = json!({"phase": "Pending"});
        let Some(service) = service::of(view, "pods", object) else { return add_last_status(view, object) };
        if let Some(task) = view.tasks_of_service(&service.id).find(|task| names::is_shown(view, task)) {
            add_node_and_status(view, task, object);
        }
        PodCounts::of(view, service).index()
    }

    fn derived(&self, view: &View, scope: Scope<'_>) -> Vec<Value> {
        let is_in_scope =
            |task: &&Arc<Task>| task.identity().is_none_or(|identity| scope.has_namespace(&identity.namespace));
        let tasks = match scope.namespace.zip(scope.name) {
            Some((namespace, name)) => Vec::from_iter(names::find_task(view, namespace, name)),
            None => view.tasks().filter(is_in_scope).collect(),
        };
        let mut templates = BTreeMap::new();
        let pods = tasks.into_iter().filter_map(|task| {
            let (namespace, name) = names::pod_of(view, task).filter(|(namespace, name)| scope.has(namespace, name))?;
            let template =
                templates.entry((&task.service_id, task.spec_version)).or_insert_with(|| template_of(view, task));
            Some(of_task(view, task, &namespace, &name, template.as_ref()?))
        });
        pods.collect()
    }

    fn edit_derived(&self, write: &mut Write<'_>, object: &Value, old: &Value) -> Result<(), Status> {
        pod_edits::store(write, object, old)
    }

    fn remove_derived(&self, write: &mut Write<'_>, object: &Value) -> Result<(), Status> {
        match names::find_task(write.view, object.namespace(), object.name()) {
            // Docker's jobs count their tasks, and would run this one again.
            Some(task) if task.identity().is_none() && task.job_iteration.is_some() && !task.is_live() => {
                return Err(docker::belongs_to(write, &task.service_name));
            }
            Some(task) => stop(write, task),
            None => {}
        }
        Ok(())
    }

    fn columns(&self) -> &'static [Column] {
        pod::COLUMNS
    }
}

/// Stops a deleted pod that a user made, even if a finalizer keeps its document. One that has ended keeps its service
/// for that long, so that its status and its logs can be read.
pub(crate) fn stop_deleted(write: &mut Write<'_>, pod: &Value) {
    adoption::tell_controller(write, pod);
    let task = names::find_task(write.view, pod.namespace(), pod.name());
    if let Some(task) = task {
        stop(write, task);
    }
    if task.is_none_or(|task| task.may_be_running()) {
        service::remove(write);
    }
}

/// Adds the status of a user's pod that has no service. Returns its log index.
fn add_last_status(view: &View, pod: &mut Value) -> u64 {
    if !meta::is_terminating(pod) {
        return 0;
    }
    let Some(task) = names::find_task(view, pod.namespace(), pod.name()) else {
        pod["status"]["phase"] = "Failed".into();
        return 0;
    };
    add_node_and_status(view, task, pod);
    pod_counts::index_of(view, task)
}

/// The users' pods that a taint or a priority has stopped.
pub(crate) fn evicted(view: &View) -> impl Iterator<Item = ObjectName> {
    let marked = view.all::<WorkloadProgress>().filter(|progress| progress.spec.is_evicted);
    marked.filter_map(|progress| Some(names::workload_of(view.find_service(progress.name).ok()?)))
}

/// Gives a pod the grace period that its deletion asks for. As in Kubernetes, even 0 leaves it a moment.
pub(crate) fn set_grace(write: &mut Write<'_>, task: &Task, seconds: Option<u64>) {
    if let Some(seconds) = seconds.filter(|_| task.may_be_running()) {
        let grace = Duration::from_secs(seconds.clamp(1, MAX_GRACE_SECONDS));
        write.change(Change::SetTaskGrace { task_id: task.id.clone(), grace });
    }
}

/// Stops a deleted pod. With a grace period of 0, the user vouches that a pod on a node that is down does not run.
fn stop(write: &mut Write<'_>, task: &Task) {
    let view = write.view;
    let task_id = task.id.clone();
    let seconds = write.grace_seconds;
    set_grace(write, task, seconds);
    let is_forced = seconds == Some(0) && task.identity().is_some();
    let node = task.node_id.as_ref().and_then(|id| view.node(id));
    let is_lost = node.is_some_and(|node| node.status.state == NodeState::Down);
    // The service of a user's own pod is removed with it, and the leader stops the tasks of a removed service.
    let keeps_service =
        view.service(&task.service_id).is_some_and(|service| names::workload_of(service).resource != "pods");
    if keeps_service {
        let is_gone = is_forced || (task.identity().is_some() && !task.may_be_running());
        let desired_state = if is_gone { TaskState::Remove } else { TaskState::Shutdown };
        write.change(Change::SetTaskDesired { task_id, desired_state });
    } else if is_forced && is_lost && !view.has_finalizer(task) {
        write.change(Change::RemoveTask { task_id });
    }
}

fn template_of(view: &View, task: &Task) -> Option<Value> {
    task.identity()
        .map_or_else(|| docker::template_of(view, task), |identity| serde_json::from_str(&identity.template).ok())
}

fn of_task(view: &View, task: &Task, namespace: &str, name: &str, template: &Value) -> Value {
    let edit = view.get::<PodEdit>(task.id.as_str());
    let index = pod_counts::index_of(view, task).max(edit.as_ref().map_or(0, |edit| edit.meta.version));
    let mut object = meta::derived("pods", namespace, name, task.id.as_str(), task.meta.created_at, index);
    let metadata = &mut object["metadata"];
    for key in ["labels", "annotations", "ownerReferences"] {
        if let Some(value) = template["metadata"].get(key) {
            metadata[key] = value.clone();
        }
    }
    match (task.identity().map(|identity| &identity.naming), task.job_iteration) {
        (Some(PodNaming::Fixed(_)), _) => metadata["uid"] = template["metadata"]["uid"].clone(),
        (Some(PodNaming::Ordinal { .. }), _) => metadata["labels"] = json!(task.first_pod_labels()),
        (Some(PodNaming::Random { prefix }), Some(iteration @ 1..)) => {
            let cron_job = ObjectName::new("cronjobs", namespace, prefix);
            let job = runs::job(&cron_job, &task.service_id, iteration, task.meta.created_at, 0);
            metadata["ownerReferences"] = json!([meta::owner_reference(&job)]);
            metadata["labels"] = json!(task.first_pod_labels());
        }
        _ => {}
    }
    if let Some(job_index) = task.job_index() {
        for key in ["labels", "annotations"] {
            metadata[key][JOB_INDEX_LABEL] = job_index.to_string().into();
        }
    }
    if let Some(edit) = &edit {
        metadata["labels"] = json!(edit.spec.labels);
        metadata["annotations"] = json!(edit.spec.annotations);
        if !edit.spec.finalizers.is_empty() {
            metadata["finalizers"] = json!(edit.spec.finalizers);
        }
    }
    if !task.is_wanted() && task.may_be_running() {
        let grace = task.stop_grace_period();
        metadata["deletionTimestamp"] = meta::time(task.meta.updated_at.plus(grace)).into();
        metadata["deletionGracePeriodSeconds"] = grace.as_secs().into();
    } else if !names::is_present(view, task) {
        metadata["deletionTimestamp"] = meta::time(task.meta.updated_at).into();
        metadata["deletionGracePeriodSeconds"] = 0.into();
    }
    let index = release::show_controller(view, task, &mut object).max(index);
    object["metadata"]["resourceVersion"] = meta::version(index).into();
    object["spec"] = template["spec"].clone();
    if let Some(hostname) = task.indexed_name() {
        object["spec"]["hostname"] = hostname.into();
    }
    if task.ordinal().is_some() {
        object["spec"]["hostname"] = name.into();
        add_claims(&mut object["spec"], name);
    }
    add_node_and_status(view, task, &mut object);
    written_status::show("pods", &mut object, edit.and_then(|edit| serde_json::from_str(&edit.spec.status).ok()));
    object
}

/// A mount without a volume names one of the StatefulSet's claim templates.
fn add_claims(spec: &mut Value, pod: &str) {
    let mut volumes = spec["volumes"].items().to_vec();
    let containers = spec["containers"].items().iter().chain(spec["initContainers"].items());
    for name in containers.flat_map(|container| container["volumeMounts"].items()).map(|mount| mount["name"].text()) {
        if !volumes.iter().any(|volume| volume["name"] == name) {
            volumes.push(json!({"name": name, "persistentVolumeClaim": {"claimName": format!("{name}-{pod}")}}));
        }
    }
    if !volumes.is_empty() {
        spec["volumes"] = volumes.into();
    }
}

fn add_node_and_status(view: &View, task: &Task, object: &mut Value) {
    if let Some(node) = task.node_id.as_ref().and_then(|id| view.node(id)) {
        object["spec"]["nodeName"] = node.kubernetes_name().into();
    }
    pod::add_status(view, task, object);
}

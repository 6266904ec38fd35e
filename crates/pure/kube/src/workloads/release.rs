//! Decides which pods a workload controls.
//!
//! A pod whose labels no longer match the workload's selector is *released*. It keeps running as a task of the
//! workload's swarm service, and the workload gets a new pod in its place.

use serde_json::Value;
use skep_control::census::is_released;
use skep_kubeapi::Status;
use skep_model::Labels;
use skep_model::admin::quota::Quota;
use skep_model::data::volume::mounts::REPLICAS_LABEL;
use skep_model::deploys::automation::AutomationRecord;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::workload::{Orphans, PodEdit, WorkloadProgress};
use skep_model::services::pod::JOB_NAME_LABELS;
use skep_model::services::service::Service;
use skep_model::services::storage::written_by;
use skep_model::services::task::{Task, TaskState};
use skep_store::{Change, Format, View};

use super::orphans;
use crate::json::Json;
use crate::write::Write;
use crate::{meta, names, selectors};

/// The label with the hash of the template of a Deployment's pod.
pub(super) const TEMPLATE_HASH: &str = "pod-template-hash";
/// Limit of the running pods that have left one workload.
const MAX_RELEASED: usize = 100;

/// Returns whether a pod with these labels is released. One that has to stay gets a warning.
pub(super) fn judge(write: &mut Write<'_>, task: &Task, labels: &Labels) -> bool {
    let view = write.view;
    let was_released = is_released(view, task);
    let service =
        view.service(&task.service_id).filter(|service| matches!(service.orphans(), None | Some(Orphans::Controllers)));
    let Some(workload) = service.and_then(|service| orphans::object_of(view, service)) else { return was_released };
    // A Deployment's ReplicaSet and a CronJob's Job select by one further label.
    let own_key = if task.run_name().is_some() { JOB_NAME_LABELS[0] } else { TEMPLATE_HASH };
    let has_own_label = task.first_pod_labels().get(own_key).is_none_or(|value| labels.get(own_key) == Some(value));
    if has_own_label && selectors::of_workload(&workload).matches(labels) {
        return false;
    }
    match obstacle(view, task) {
        Some(reason) if !was_released => {
            write.warn(format!("the pod stays in its workload and no other takes its place, because {reason}"));
            false
        }
        _ => true,
    }
}

fn obstacle(view: &View, task: &Task) -> Option<&'static str> {
    let released = view.tasks_of_service(&task.service_id).filter(|other| other.is_live() && is_released(view, other));
    if task.has_fixed_pod_name() {
        Some("two pods would have one name")
    } else if task.slot.is_none() {
        Some("a DaemonSet has one pod on each node")
    } else if must_be_alone(task) {
        Some("two pods would write to the same data")
    } else if task.identity().is_some_and(|pod| has_quota(view, &pod.namespace)) {
        Some("the namespace's quota would not count it")
    } else if released.count() >= MAX_RELEASED {
        Some("too many pods have left the workload")
    } else if view.format() < Format::THIRD {
        Some("the swarm's state still has the format of an older release")
    } else {
        None
    }
}

fn has_quota(view: &View, namespace: &str) -> bool {
    let stacks = [namespace, view.production_of(namespace)];
    stacks.iter().any(|stack| view.get::<Quota>(stack).is_some())
        || !view.documents("resourcequotas", Some(namespace)).is_empty()
}

fn must_be_alone(task: &Task) -> bool {
    let may_share = task.service_labels.get(REPLICAS_LABEL).is_some_and(|value| value == "together");
    task.stop_after().is_some() || (written_by(&task.spec).next().is_some() && !may_share)
}

/// Has a new object take over the service of a deleted one. A Job starts afresh. The kinds that roll out replace the
/// pods that they do not select, and the others release them.
pub(super) fn take_over(write: &mut Write<'_>, service: &Service, object: &Value) -> Result<(), Status> {
    let view = write.view;
    let was_stopped = service.orphans() == Some(Orphans::ReleasedPods);
    if was_stopped || write.name.resource == "jobs" {
        write.change(view.put_workload_progress(&service.id, WorkloadProgress::default()));
        view.delete::<AutomationRecord>(service.id.as_str()).into_iter().for_each(|removal| write.change(removal));
    }
    let rolls_out = !matches!(write.name.resource.as_str(), "jobs" | "replicasets" | "replicationcontrollers");
    let selector = selectors::of_workload(object);
    for task in view.tasks_of_service(&service.id).filter(|task| !is_released(view, task)) {
        if was_stopped && task.is_wanted() {
            write.change(Change::SetTaskDesired { task_id: task.id.clone(), desired_state: TaskState::Shutdown });
        }
        let labels = view.pod_labels(task);
        if rolls_out || selector.matches(&labels) {
            continue;
        }
        if !was_stopped
            && task.is_live()
            && let Some(reason) = obstacle(view, task)
        {
            let pod = task.pod_name().unwrap_or_default();
            return Err(write.forbidden(format!("delete the orphaned pod {pod} first, because {reason}")));
        }
        let annotations = task.spec.setup().map(|setup| setup.annotations.clone()).unwrap_or_default();
        let unedited = PodEdit { labels, annotations, ..PodEdit::default() };
        let edit = view.get::<PodEdit>(task.id.as_str()).map_or(unedited, |stored| stored.spec.clone());
        write.change(view.put_pod_edit(task, PodEdit { is_released: true, ..edit }));
    }
    Ok(())
}

/// Corrects the owner that a pod has from its template. Returns the log index of what has changed it, or zero.
pub(super) fn show_controller(view: &View, task: &Task, pod: &mut Value) -> u64 {
    let Some(service) = view.service(&task.service_id) else { return 0 };
    let Some(workload) = &service.spec.workload else { return 0 };
    if is_released(view, task) || workload.orphans == Some(Orphans::Pods) {
        pod["metadata"].remove_member("ownerReferences");
    }
    let Some(first_uid) = &workload.first_uid else { return 0 };
    if let Some(stored) = view.document(&workload.object) {
        replace_owner(pod, first_uid, &stored.spec.uid);
    }
    service.meta.version
}

pub(super) fn replace_owner(pod: &mut Value, old_uid: &str, new_uid: &str) {
    if meta::owners(pod).first().is_some_and(|owner| owner["uid"] == old_uid) {
        pod["metadata"]["ownerReferences"][0]["uid"] = new_uid.into();
    }
}

/// The uid that the templates of an object name in place of its own.
pub(super) fn first_uid<'a>(view: &'a View, object: &ObjectName) -> Option<&'a str> {
    names::service_of(view, object)?.spec.workload.as_ref()?.first_uid.as_deref()
}

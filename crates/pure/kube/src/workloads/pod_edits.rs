//! Stores the parts of a workload's pod that clients can change: labels, annotations, finalizers and conditions.

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::workload::PodEdit;
use skep_store::{Format, View};

use super::{docker, release};
use crate::json::Json;
use crate::pod::gates;
use crate::write::Write;
use crate::{meta, names, pod};

/// Limit of the metadata, and of the written status.
const MAX_BYTES: usize = 256 << 10;

/// Limit of the stopped pods that finalizers keep in a namespace. No quota counts them.
const MAX_KEPT: usize = 500;

pub(super) fn store(write: &mut Write<'_>, object: &Value, old: &Value) -> Result<(), Status> {
    let view = write.view;
    let task = names::find_task(view, old.namespace(), old.name())
        .filter(|task| view.service(&task.service_id).is_some() || view.has_finalizer(task));
    let task = task.ok_or_else(|| write.forbidden("the pod is being deleted"))?;
    if task.identity().is_none() {
        return Err(docker::belongs_to(write, &task.service_name));
    }
    check_rest_is_equal(write, object, old)?;
    let metadata = &object["metadata"];
    let mut edit = PodEdit {
        labels: metadata["labels"].text_map(),
        annotations: metadata["annotations"].text_map(),
        finalizers: metadata["finalizers"].texts(),
        is_released: release::judge(write, task, &metadata["labels"].text_map()),
        ..view.pod_edit(task).cloned().unwrap_or_default()
    };
    if !edit.finalizers.is_empty() && !view.has_finalizer(task) && kept_pods(view, old.namespace()) >= MAX_KEPT {
        return Err(write.forbidden(format!("finalizers keep {MAX_KEPT} stopped pods already: remove those first")));
    }
    if let Some(status) = write.status.take() {
        edit.open_gates = gates::open(&object["spec"], &status);
        edit.status = if status.is_null() { String::new() } else { status.to_string() };
    }
    for (field, bytes) in [("metadata", metadata.to_string().len()), ("status", edit.status.len())] {
        if bytes > MAX_BYTES {
            return Err(write.invalid(field, format!("it is larger than {} KiB", MAX_BYTES >> 10)));
        }
    }
    if edit.finalizers.is_empty() && view.service(&task.service_id).is_none() {
        view.delete::<PodEdit>(task.id.as_str()).into_iter().for_each(|removal| write.change(removal));
    } else {
        write.change(view.put_pod_edit(task, edit));
    }
    Ok(())
}

fn kept_pods(view: &View, namespace: &str) -> usize {
    let kept = view.tasks().filter(|task| !task.is_wanted() && view.has_finalizer(task));
    kept.filter(|task| task.identity().is_some_and(|pod| pod.namespace == namespace)).count()
}

fn check_rest_is_equal(write: &Write<'_>, object: &Value, old: &Value) -> Result<(), Status> {
    let [rest, old_rest] = [object, old].map(|pod| {
        let mut rest = pod.clone();
        for key in ["labels", "annotations", "finalizers"] {
            rest["metadata"].remove_member(key);
        }
        // The workload would adopt a pod without an owner again at once.
        if meta::owners(object).is_empty() {
            rest["metadata"].remove_member("ownerReferences");
        }
        rest
    });
    if rest == old_rest {
        return Ok(());
    }
    Err(write.forbidden("only the labels, annotations and finalizers of a workload's pod change: edit its template"))
}

/// Returns the pod without what clients have written to its status, or `None` if they cannot write to that.
pub(crate) fn with_computed_status(view: &View, live: &Value) -> Option<Value> {
    let task = names::find_task(view, live.namespace(), live.name())?;
    if view.format() < Format::THIRD || view.service(&task.service_id)?.spec.workload.is_none() {
        return None;
    }
    let mut computed = live.clone();
    pod::add_status(view, task, &mut computed);
    Some(computed)
}

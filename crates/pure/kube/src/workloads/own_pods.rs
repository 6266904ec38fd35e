//! Compiles a standalone Pod, which a user has created without a workload, to a service with one task.

use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_model::kubernetes::pod_identity::PodNaming;
use skep_model::kubernetes::workload::{OrdinalRules, PodEdit, RolloutRules, RolloutStrategy, WorkloadRules};
use skep_model::services::service::{Mode, ServiceSpec};

use super::service::Shape;
use super::{history, service};
use crate::json::Json;
use crate::names;
use crate::pod::{deadline, gates};
use crate::write::Write;

const DEADLINE: &str = "activeDeadlineSeconds";

pub(super) fn compile(write: &mut Write<'_>, pod: &Value) -> Result<ServiceSpec, Status> {
    if let Some(set) = set_of(pod.name()).filter(|set| write.document("statefulsets", pod.namespace(), set).is_some()) {
        return Err(write.invalid("metadata.name", format!("the StatefulSet {set} gives such names to its pods")));
    }
    let first = first_template(write);
    let mut template = service::canonical(&json!({"metadata": {"uid": pod["metadata"]["uid"]}, "spec": pod["spec"]}));
    if let Some(first) = &first {
        // Neither new metadata, a new deadline nor the node that the API shows may replace the task.
        template["metadata"] = first["metadata"].clone();
        if first["spec"]["nodeName"].is_null() {
            template["spec"].remove_member("nodeName");
        }
        match first["spec"].get(DEADLINE) {
            Some(seconds) => template["spec"][DEADLINE] = seconds.clone(),
            None => _ = template["spec"].remove_member(DEADLINE),
        }
        record_edit(write, pod, first)?;
    } else {
        for key in ["labels", "annotations"] {
            template["metadata"][key] = json!(pod["metadata"][key].text_map());
        }
        template["metadata"]["annotations"].remove_member(history::LAST_APPLIED);
    }

    let (mode, rules) = if pod["spec"]["restartPolicy"] == "Always" {
        let ordinals = Some(OrdinalRules::default());
        let rules = RolloutRules { strategy: RolloutStrategy::Recreate, ordinals, ..RolloutRules::default() };
        (Mode::Replicated { replicas: 1 }, WorkloadRules::Lasting(rules))
    } else if first.is_some_and(|first| first["spec"] != template["spec"]) {
        return Err(write.invalid("spec", "a pod that runs once cannot change: delete it and create it again"));
    } else {
        (Mode::ReplicatedJob { max_concurrent: 1, total_completions: 1 }, WorkloadRules::Once)
    };
    let naming = PodNaming::Fixed(pod.name().to_owned());
    service::compile(write, pod, Shape { template, path: "", naming, mode, rules })
}

/// Stores for the pod's host the annotations and the deadline, once they differ from those of the `first` template.
fn record_edit(write: &mut Write<'_>, pod: &Value, first: &Value) -> Result<(), Status> {
    let uid = pod["metadata"]["uid"].text();
    let stored = write.view.get::<PodEdit>(uid).map(|stored| stored.spec);
    let (original, wanted) = (deadline(&first["spec"]), deadline(&pod["spec"]));
    let present = stored.and_then(|edit| edit.deadline).or(original);
    if present.is_some_and(|present| wanted.is_none_or(|wanted| wanted > present)) {
        return Err(write.invalid(format!("spec.{DEADLINE}"), "must be less than or equal to previous value"));
    }
    let mut annotations = pod["metadata"]["annotations"].text_map();
    annotations.remove(history::LAST_APPLIED);
    let deadline = if wanted == original { None } else { wanted };
    let status =
        write.status.clone().or_else(|| write.document("pods", pod.namespace(), pod.name())?.remove_member("status"));
    let open_gates = gates::open(&pod["spec"], &status.unwrap_or_default());
    if stored.is_some()
        || deadline.is_some()
        || !open_gates.is_empty()
        || annotations != first["metadata"]["annotations"].text_map()
    {
        write.put(uid, PodEdit { deadline, annotations, open_gates, ..PodEdit::default() });
    }
    Ok(())
}

fn first_template(write: &Write<'_>) -> Option<Value> {
    let service = names::service_of(write.view, &write.name)?;
    serde_json::from_str(&service.spec.task.pod.as_ref()?.identity.as_ref()?.template).ok()
}

/// The name of the StatefulSet that would have a pod of this name.
pub(super) fn set_of(pod: &str) -> Option<&str> {
    pod.rsplit_once('-').filter(|(_, ordinal)| ordinal.parse::<u32>().is_ok()).map(|(set, _)| set)
}

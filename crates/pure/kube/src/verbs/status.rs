//! Enforces Kubernetes' rule for the subresource `status`: a write to it changes an object's status but not its spec,
//! and an ordinary write leaves the status as it is.

use serde_json::Value;
use skep_kubeapi::Status;

use super::request::Request;
use crate::json::Json;
use crate::kind::Kind;
use crate::workloads::pod_edits;
use crate::write::Write;
use crate::written_status;

/// A custom kind without the subresource has its status as an ordinary field.
pub(super) fn is_written_by(request: &Request) -> bool {
    request.subresource == "status" || request.resource.custom.is_some_and(|custom| !custom.has_status)
}

fn copy_member(to: &mut Value, from: &Value, key: &str) {
    match from.get(key) {
        Some(value) => to[key] = value.clone(),
        None => _ = to.remove_member(key),
    }
}

/// Takes out of an applied configuration what the request cannot change, so that the client does not own it.
pub(super) fn narrow(request: &Request, config: &mut Value) {
    if !is_written_by(request) {
        config.remove_member("status");
    } else if let Some(members) = config.as_object_mut().filter(|_| request.subresource == "status") {
        members.retain(|key, _| crate::fields::COMMON.contains(&key.as_str()));
    }
}

/// Returns the object with what the request cannot change as it is now.
pub(super) fn confine(request: &Request, mut wanted: Value, live: Option<&Value>) -> Value {
    let Some(live) = live.filter(|_| request.subresource == "status") else {
        if !is_written_by(request) {
            copy_member(&mut wanted, live.unwrap_or(&Value::Null), "status");
        }
        return wanted;
    };
    let mut confined = live.clone();
    copy_member(&mut confined, &wanted, "status");
    // As in Kubernetes, a controller can leave notes with the status of a built-in kind.
    let notes = ["annotations", "labels"].into_iter().filter(|key| match *key {
        "labels" => request.resource.stored_as() == "pods",
        _ => request.resource.custom.is_none(),
    });
    for key in ["resourceVersion", "uid", "managedFields"].into_iter().chain(notes) {
        copy_member(&mut confined["metadata"], &wanted["metadata"], key);
    }
    confined
}

/// Carries out the status of a built-in kind as far as clients decide it, and warns of the rest.
pub(super) fn of_built_in(write: &mut Write<'_>, kind: &dyn Kind, wanted: &Value, live: &Value) -> Result<(), Status> {
    let (plural, sent) = (kind.resource(), &wanted["status"]);
    let mut shown = live.clone();
    if write.view.document(&write.name).is_some() {
        shown.remove_member("status");
        kind.add_status(write.view, &mut shown);
        keep_written(write, plural, sent, &mut shown);
    } else if plural == "nodes" && sent["capacity"] != live["status"]["capacity"] {
        return kind.edit_derived(write, wanted, live);
    } else if plural == "pods" && sent["phase"] == "Failed" && live["status"]["phase"] != "Failed" {
        // A workload replaces a failed pod.
        return kind.remove_derived(write, live);
    } else if plural == "pods"
        && let Some(computed) = pod_edits::with_computed_status(write.view, live)
    {
        shown = computed;
        keep_written(write, plural, sent, &mut shown);
    }
    let members = sent.as_object().into_iter().flatten();
    let is_lost = |(key, value): &(&String, &Value)| {
        **value != shown["status"][key] && value.as_object().is_none_or(|inner| !inner.is_empty())
    };
    for (key, _) in members.filter(is_lost) {
        write.warn(format!("status.{key} stays as it is: skep computes it"));
    }
    Ok(())
}

/// Stores the part of the `sent` status that clients decide, and adds it to an object that has the computed one.
fn keep_written(write: &mut Write<'_>, plural: &str, sent: &Value, shown: &mut Value) {
    write.status = Some(written_status::kept(plural, sent, &shown["status"]));
    written_status::show(plural, shown, write.status.clone());
}

//! Carries out the deletion of a Kubernetes object, up to the object's removal from the store.
//!
//! An object that cannot be removed yet is marked as terminating. The leader's background clean-up retries the removal
//! after each change of the state. As in Kubernetes, a finalizer on the object records whether the objects that it owns
//! are to be deleted first or orphaned.

use serde_json::Value;
use skep_kubeapi::Status;

use super::dependents::Cascade;
use super::{dependents, stored_form};
use crate::json::Json;
use crate::kind::Kind;
use crate::write::Write;
use crate::{meta, workloads};

const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";
/// Finalizers of Kubernetes' own controllers, which exported manifests have. [`Kind::is_in_use`] does their work.
const OWN_FINALIZERS: [&str; 3] =
    ["kubernetes.io/pvc-protection", "kubernetes.io/pv-protection", "service.kubernetes.io/load-balancer-cleanup"];

/// Removes the write's present object, or marks it as terminating. Without a `cascade`, its finalizers decide.
pub(super) fn delete(
    write: &mut Write<'_>,
    kind: &dyn Kind,
    mut object: Value,
    cascade: Option<Cascade>,
) -> Result<(), Status> {
    stored_form::remove_computed(&mut object);
    let before = object.clone();
    if let Some(cascade) = cascade {
        set_finalizer(&mut object, FOREGROUND, cascade == Cascade::Foreground);
        set_finalizer(&mut object, ORPHAN, cascade == Cascade::Orphan);
    }
    if write.name.resource == "pods" {
        workloads::pods::stop_deleted(write, &object);
    }
    if has_finalizer(&object, ORPHAN) {
        workloads::orphan(write, &mut object);
        let is_done = dependents::detach(write, &object, Cascade::Orphan);
        set_finalizer(&mut object, ORPHAN, !is_done);
    } else if has_finalizer(&object, FOREGROUND) {
        workloads::stop_pods(write);
        let is_done = dependents::detach(write, &object, Cascade::Foreground);
        let must_wait = !is_done || workloads::has_stopping_pods(write) || dependents::block(write, &object);
        set_finalizer(&mut object, FOREGROUND, must_wait);
    }
    if try_remove(write, kind, &object)? {
        return Ok(());
    }
    if !meta::is_terminating(&object) {
        object["metadata"]["deletionTimestamp"] = meta::time(write.now).into();
        object["metadata"]["deletionGracePeriodSeconds"] = 0.into();
        // Controllers that look only at new generations must hear of the deletion.
        if let Some(generation) = object["metadata"]["generation"].as_u64() {
            object["metadata"]["generation"] = generation.saturating_add(1).into();
        }
        kind.terminate(write, &object)?;
    }
    if object != before {
        stored_form::keep(write, kind, object);
    }
    Ok(())
}

/// Removes a deleted object with its dependents. Returns false if it has to stay for now.
pub(super) fn try_remove(write: &mut Write<'_>, kind: &dyn Kind, object: &Value) -> Result<bool, Status> {
    let is_held = finalizers(object).iter().any(|name| !OWN_FINALIZERS.contains(&name.text()));
    if is_held || kind.is_in_use(write.view, object) {
        return Ok(false);
    }
    let is_done = dependents::detach(write, object, Cascade::Background);
    if is_done {
        write.objects.insert(write.name.clone(), None);
        kind.remove(write, object)?;
    }
    Ok(is_done)
}

fn finalizers(object: &Value) -> &[Value] {
    object["metadata"]["finalizers"].items()
}

fn has_finalizer(object: &Value, name: &str) -> bool {
    finalizers(object).iter().any(|own| own == name)
}

fn set_finalizer(object: &mut Value, name: &str, is_wanted: bool) {
    if !is_wanted {
        meta::retain(object, "finalizers", &|own| own != name);
    } else if !has_finalizer(object, name) {
        object["metadata"]["finalizers"] = [finalizers(object), &[name.into()]].concat().into();
    }
}

//! Maps the `PersistentVolumeClaims` of pods to skep's volumes. The scheduler uses the result to place a pod, and the
//! pod's host gets the result as mounts.

use std::sync::Arc;

use skep_model::data::volume::Volume;
use skep_model::data::volume::claims::{Backing, VolumeClaim, split_volume_name};
use skep_model::data::volume::mounts::HomedMount;
use skep_model::kubernetes::ObjectName;
use skep_model::services::task::{Task, TaskSpec, TaskState};
use skep_store::View;

/// Replaces the mounts of claims by those of the volumes that stand for their data.
pub(super) fn resolve(view: &View, template: &TaskSpec, mounts: Vec<HomedMount>) -> Vec<HomedMount> {
    if template.claimed_volumes(None).next().is_none() {
        return mounts;
    }
    let resolved = mounts.into_iter().filter_map(|mut mount| {
        if split_volume_name(&mount.name).is_none() {
            return Some(mount);
        }
        let claim = view.get::<VolumeClaim>(&mount.name)?.spec;
        match &claim.backing {
            Backing::Own { .. } => {
                mount.labels.extend(claim.labels.clone());
                Some(mount)
            }
            Backing::Folder { path, marker, .. } => Some(HomedMount::marker(marker.clone(), path)),
            Backing::Pending { .. } | Backing::Share { .. } => None,
        }
    });
    resolved.collect()
}

/// Whether a marker volume is that of a PersistentVolume with a node affinity. The same path on another node is
/// another disk.
pub(super) fn names_its_nodes(view: &View, name: &str) -> bool {
    let mut with_affinity = view.all::<VolumeClaim>().filter(|claim| !claim.spec.nodes.0.is_empty());
    with_affinity.any(|claim| matches!(&claim.spec.backing, Backing::Folder { marker, .. } if marker == name))
}

/// The reason why one of its claims keeps a task from being placed.
pub(crate) fn unusable_claim(view: &View, task: &Task) -> Option<String> {
    task.spec.claimed_volumes(task.slot).find_map(|volume| {
        let (namespace, name) = split_volume_name(&volume)?;
        let document = view.document(&ObjectName::new("persistentvolumeclaims", namespace, name));
        let problem = match view.get::<VolumeClaim>(&volume).map(|stored| stored.spec) {
            None => "does not exist".to_owned(),
            Some(_) if document.is_some_and(|document| document.spec.is_terminating) => "is being deleted".to_owned(),
            Some(VolumeClaim { backing: Backing::Pending { reason, .. }, .. }) => format!("is pending: {reason}"),
            Some(claim) if task.slot.is_none() && !matches!(claim.backing, Backing::Share { .. }) => {
                "has its data on one node, so a DaemonSet cannot use it: use hostPath or nfs".to_owned()
            }
            Some(claim) if claim.is_for_one_pod && is_taken(view, task, &volume) => {
                "is ReadWriteOncePod, and another pod has it".to_owned()
            }
            // Without the record nothing would keep its pods on one node.
            Some(VolumeClaim { backing: Backing::Own { .. }, .. }) if view.get::<Volume>(&volume).is_none() => {
                format!("has no home; a host may have another kind of volume named {volume}")
            }
            Some(_) => return None,
        };
        Some(format!("the claim {name} {problem}"))
    })
}

/// Whether another task has the volume, or has waited longer for it.
fn is_taken(view: &View, task: &Task, volume: &str) -> bool {
    let goes_first = |other: &&Arc<Task>| {
        if other.status.state < TaskState::Assigned {
            return other.is_wanted() && (other.meta.created_at, &other.id) < (task.meta.created_at, &task.id);
        }
        // A node that is only down may still run it.
        other.may_be_running() && other.node_id.as_ref().is_some_and(|node| view.node(node).is_some())
    };
    view.tasks().filter(goes_first).any(|other| other.spec.claimed_volumes(other.slot).any(|own| own == volume))
}

/// Whether a claim was removed in the moment in which the task got its node.
pub(super) fn has_lost_a_claim(view: &View, task: &Task) -> bool {
    let mut claims = task.spec.claimed_volumes(task.slot).map(|volume| view.get::<VolumeClaim>(&volume));
    claims.any(|claim| claim.is_none_or(|claim| matches!(claim.spec.backing, Backing::Pending { .. })))
}

/// Gives a host's copy of a task the mounts that its claims are bound to.
pub(super) fn bind(view: &View, task: &mut Arc<Task>) {
    if task.spec.claimed_volumes(task.slot).next().is_none() {
        return;
    }
    let mut spec = TaskSpec::clone(&task.spec);
    for mount in spec.containers_mut().flat_map(|(_, container)| &mut container.mounts) {
        let Some(volume) = task.spec.claimed_volume(mount, task.slot) else { continue };
        let claim = view.get::<VolumeClaim>(&volume);
        mount.source = volume;
        if let Some(claim) = claim {
            claim.spec.bind(mount);
        }
    }
    Arc::make_mut(task).spec = Arc::new(spec);
}

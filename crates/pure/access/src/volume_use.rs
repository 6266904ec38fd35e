//! Finds the volumes that tasks and services use. It errs towards more, because it decides who is affected by a write.

use std::collections::BTreeSet;

use skep_model::NodeId;
use skep_model::service::Service;
use skep_model::task::{MountKind, Task};
use skep_model::volume::mounts::{self, HomedMount};
use skep_model::volume::{HostVolumes, Volume};
use skep_store::View;

/// Whether the task mounts this volume, with or without following its home.
pub(crate) fn mounts_volume(view: &View, task: &Task, name: &str) -> bool {
    let is_named =
        task.spec.container.mounts.iter().any(|mount| mount.kind == MountKind::Volume && mount.source == name);
    let homed = view.service(&task.service_id).into_iter().flat_map(|service| mounts::of_task(service, task));
    is_named || homed.map(|mount| mount.name).any(|own| own == name)
}

/// Returns the volumes that the service uses, in sets that stay on one node.
pub(crate) fn sets_of(view: &View, service: &Service) -> Vec<BTreeSet<String>> {
    let tasks = Vec::from_iter(view.tasks_of_service(&service.id).filter(|task| !task.status.state.is_terminal()));
    // A service without replicas still has the volumes of its first slot.
    let slots: BTreeSet<u64> = tasks.iter().filter_map(|task| task.slot).chain([1]).collect();
    let present = tasks.iter().map(|task| mounts::of_task(service, task));
    let next = slots.into_iter().map(|slot| mounts::of_slot(service, slot));
    // A mount that follows no home still loses the data when the volume leaves its node.
    let named =
        service.spec.task.container.mounts.iter().filter(|mount| mount.kind == MountKind::Volume).map(|mount| {
            let labels = mount.volume.as_ref().map(|volume| volume.labels.clone()).unwrap_or_default();
            vec![HomedMount { name: mount.source.clone(), is_written: !mount.read_only, labels }]
        });
    // A mount that its host rejects does not hold another stack's volume in place.
    let is_allowed =
        |mount: &HomedMount| stack_at_home(view, &mount.name).is_none_or(|stack| !mount.is_barred_from(stack));
    let sets = present.chain(next).chain(named).filter(|mounts| !mounts.is_empty());
    sets.map(|mounts| mounts.into_iter().filter(is_allowed).map(|mount| mount.name).collect()).collect()
}

/// Returns the stack that a volume's home reports. The labels in the leader's record are only those that the first
/// mount asked for, and the volume may have been there before.
pub(crate) fn stack_at_home<'a>(view: &'a View, name: &str) -> Option<&'a str> {
    stack_on(view, view.get::<Volume>(name)?.status.home.node()?, name)
}

/// Returns the stack of a node's volume, or `None` if the node has not reported the volume.
pub(crate) fn stack_on<'a>(view: &'a View, node: &NodeId, name: &str) -> Option<&'a str> {
    Some(&view.get::<HostVolumes>(node.as_str())?.spec.volumes.get(name)?.stack)
}

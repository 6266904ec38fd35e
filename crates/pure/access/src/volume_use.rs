//! Finds the volumes that tasks and services use. In case of doubt a volume counts as used, because admission relies on
//! the result to tell whose data a request affects.

use std::collections::BTreeSet;

use skep_model::NodeId;
use skep_model::data::backup::Policy;
use skep_model::data::backup::policy::LABELS;
use skep_model::data::volume::mounts::{self, HomedMount};
use skep_model::data::volume::replication;
use skep_model::data::volume::{HostVolumes, Volume};
use skep_model::resource::Stored;
use skep_model::services::service::{Service, ServiceSpec};
use skep_model::services::task::{Mount, MountKind, Task};
use skep_store::View;

use crate::privilege::asks_for_plain_volume;

/// Whether the task mounts this volume, with or without following its home.
pub(crate) fn mounts_volume(view: &View, task: &Task, name: &str) -> bool {
    let is_named = task.spec.mounts().any(|mount| mount.kind == MountKind::Volume && mount.source == name);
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
    let named = service.spec.task.mounts().filter(|mount| mount.kind == MountKind::Volume).map(|mount| {
        let labels = mount.volume.as_ref().map(|volume| volume.labels.clone()).unwrap_or_default();
        vec![HomedMount {
            name: mount.source.clone(),
            target: mount.target.clone(),
            is_written: !mount.read_only,
            is_common: false,
            folder: None,
            labels,
        }]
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

/// Returns the labels for backups and copies on a service and on its mounts, each with the mount's source or `""`.
pub(crate) fn policy_labels(spec: &ServiceSpec) -> BTreeSet<(&str, &str, &str)> {
    let mounts = spec.task.mounts();
    let of_mounts = mounts.filter_map(|mount| Some((mount.source.as_str(), &mount.volume.as_ref()?.labels)));
    let mut found = BTreeSet::new();
    for (source, labels) in of_mounts.chain([("", &spec.labels)]) {
        for (key, value) in labels {
            if LABELS.contains(&key.as_str()) || replication::labels::LABELS.contains(&key.as_str()) {
                found.insert((source, key.as_str(), value.as_str()));
            }
        }
    }
    found
}

/// Whether the service's labels for backups and copies apply to the mount's volume, with some number of replicas.
pub(crate) fn may_follow_policy(mount: &Mount) -> bool {
    let is_node_scoped = mount.volume.as_ref().is_some_and(|volume| mounts::is_node_scoped(&volume.labels));
    asks_for_plain_volume(mount) && !mount.source.is_empty() && !mount.read_only && !is_node_scoped
}

/// Returns the mounts with which a service writes to volumes that have a home.
pub(crate) fn written_mounts(view: &View, service: &Service) -> Vec<HomedMount> {
    let slots: BTreeSet<u64> = view.tasks_of_service(&service.id).filter_map(|task| task.slot).chain([1]).collect();
    let is_barred =
        |mount: &HomedMount| stack_at_home(view, &mount.name).is_some_and(|stack| mount.is_barred_from(stack));
    let all = slots.into_iter().flat_map(|slot| mounts::of_slot(service, slot));
    all.filter(|mount| mount.is_written && !is_barred(mount)).collect()
}

/// Returns the volumes with a home to which a stack writes. One that was taken down has no services until its deploy
/// has passed the backup.
pub fn written_by_stack(view: &View, stack: &str) -> BTreeSet<String> {
    let mut services = view.services_of(stack).peekable();
    let mut names = match services.peek() {
        None => view.volumes_of_stack(stack),
        Some(_) => services.flat_map(|service| written_mounts(view, service)).map(|mount| mount.name).collect(),
    };
    names.retain(|name| view.get::<Volume>(name).is_some_and(|volume| volume.status.home.node().is_some()));
    names
}

/// Returns the volumes that their policy leaves out of backups, unless they are named. A label counts before the leader
/// has stored it.
pub(crate) fn left_out_of_backups(view: &View) -> BTreeSet<String> {
    let is_left_out = |volume: &Stored<'_, Volume>| match view.protection(volume.name) {
        Some(policy) => policy.off.is_some(),
        None => volume.spec.labels.contains_key(mounts::FOLDER_LABEL),
    };
    let mut names = BTreeSet::from_iter(view.all::<Volume>().filter(is_left_out).map(|volume| volume.name.to_owned()));
    for service in view.services() {
        let is_off = |mount: &HomedMount| {
            view.protection(&mount.name).is_none()
                && Policy::of_mount(&service.spec, mount).is_ok_and(|policy| policy.is_off)
        };
        names.extend(written_mounts(view, service).into_iter().filter(is_off).map(|mount| mount.name));
    }
    names
}

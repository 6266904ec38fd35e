//! Finds the nodes that have a volume's data, and the services that mount the volume.

use skep_model::NodeId;
use skep_model::data::volume::claims::ORDINAL;
use skep_model::data::volume::{HostVolumes, LocalVolume, Volume};
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::{Mount, MountKind};
use skep_store::View;

use crate::kinds::storage::volume_facts::is_at_home;

pub(super) fn volume_on<'a>(view: &'a View, node: &NodeId, name: &str) -> Option<&'a LocalVolume> {
    view.get::<HostVolumes>(node.as_str())?.spec.volumes.get(name)
}

/// The volumes of this name on all nodes, also on those that are down.
pub(super) fn namesakes<'a>(view: &'a View, name: &str) -> Vec<(&'a NodeId, &'a LocalVolume)> {
    view.nodes().filter_map(|node| Some((&node.id, volume_on(view, &node.id, name)?))).collect()
}

pub(super) fn home_of<'a>(view: &'a View, name: &str) -> Option<&'a NodeId> {
    view.get::<Volume>(name)?.status.home.node()
}

/// The home, unless it shows an empty volume. Without a home, the nodes that have files which nobody has given up.
pub(super) fn holders<'a>(view: &'a View, name: &str) -> Vec<&'a NodeId> {
    let record = view.get::<Volume>(name);
    if let Some((volume, home)) = record.as_ref().zip(home_of(view, name)) {
        let is_empty = is_at_home(view, volume) && volume_on(view, home, name).is_some_and(|local| local.is_empty);
        return if is_empty { Vec::new() } else { vec![home] };
    }
    let is_outdated = |local: &LocalVolume| {
        local.marker.as_ref().zip(record.as_ref()).is_some_and(|(marker, volume)| marker.id == volume.spec.id)
    };
    let filled = namesakes(view, name).into_iter().filter(|(_, local)| !local.is_empty && !is_outdated(local));
    filled.map(|(node, _)| node).collect()
}

/// Returns the mount by which some slot of the service has the volume.
pub(super) fn mount_of<'a>(spec: &'a ServiceSpec, name: &str) -> Option<&'a Mount> {
    spec.task.mounts().filter(|mount| mount.kind == MountKind::Volume).find(|mount| {
        let source = mount.source.replace(' ', "").replace("{{.Service.Name}}", &spec.name);
        let Some((before, after)) = source.split_once(ORDINAL) else { return source == name };
        let slot = name.strip_prefix(before).and_then(|rest| rest.strip_suffix(after));
        slot.is_some_and(|slot| slot.parse::<u64>().is_ok())
    })
}

/// The services that mount the volume, with any number of replicas.
pub(super) fn users<'a>(view: &'a View, name: &str) -> Vec<(&'a ServiceSpec, &'a Mount)> {
    view.services().filter_map(|service| Some((&service.spec, mount_of(&service.spec, name)?))).collect()
}

/// Whether the volume has only what a deploy imported that then failed.
pub(crate) fn is_provisional(view: &View, name: &str) -> bool {
    view.get::<Volume>(name).is_some_and(|volume| volume.status.is_provisional) && users(view, name).is_empty()
}

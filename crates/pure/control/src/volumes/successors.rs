//! Lists the tasks with bind mounts that would have to follow a named volume to another node.
//!
//! A bind-mounted folder does not move with the volume. So before a move, the leader checks that the other node has the
//! folders that these tasks mount.

use std::sync::Arc;

use skep_model::data::volume::Volume;
use skep_model::data::volume::mounts::may_have_homes;
use skep_model::services::service::Service;
use skep_model::services::storage::data_folder;
use skep_model::services::task::Task;
use skep_store::{SlotKey, View};

use super::policies;
use super::uses::{Group, Uses, can_keep};

fn has_data_folder(service: &Service) -> bool {
    service.spec.task.mounts().any(|mount| data_folder(mount).is_some())
}

/// The tasks with a folder that would start after a group's volumes have gone to another node.
pub(super) fn successors(view: &View, group: &Group<'_>) -> Vec<Task> {
    let with_folders = group.uses.iter().filter(|used| has_data_folder(&used.service));
    let successors = with_folders.filter_map(|used| {
        let slot = SlotKey::Slot(used.slot?);
        let present = view.tasks_of_slot(&used.service.id, &slot).find(|task| task.is_wanted())?;
        Some(Task { spec: Arc::new(used.service.spec.task.clone()), ..Task::clone(present) })
    });
    successors.collect()
}

/// The [`successors`] of all groups that are to move, or have a standby or a second copy. The nodes are asked for
/// their folders.
pub(super) fn all_successors(view: &View) -> Vec<Task> {
    if !view.services().any(|service| has_data_folder(service) && may_have_homes(&service.spec, &service.spec.task)) {
        return Vec::new();
    }
    let uses = Uses::of(view);
    let may_leave = |group: &&Group<'_>| {
        let volumes = Vec::from_iter(group.names.iter().filter_map(|name| view.get::<Volume>(name)));
        let homes = Vec::from_iter(volumes.iter().filter_map(|volume| view.node(volume.status.home.node()?)));
        volumes.iter().any(|volume| volume.spec.move_to.is_some() || volume.status.moving.is_some())
            || volumes.iter().any(|volume| volume.status.replication.requested.is_some())
            || homes.iter().any(|home| home.id != homes[0].id || !can_keep(group)(home))
            || policies::for_standby(view, &uses, group).is_some()
    };
    uses.groups(view).iter().filter(may_leave).flat_map(|group| successors(view, group)).collect()
}

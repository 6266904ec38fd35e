//! Finds the volumes whose application has been updated since the volume's last backup.
//!
//! A disaster recovery combines the last backup of the swarm's state with the last backup of each volume. Suppose that
//! the state has a newer release of the application than the volume's backup. The release's database migration then
//! counts as done, and the new code meets the old schema. To prevent this, the swarm's state is backed up only together
//! with these volumes.

use std::collections::BTreeSet;

use skep_model::data::backup::Details;
use skep_model::services::service::Service;
use skep_model::services::task::TaskState;
use skep_store::Format;

use super::run::Scene;
use crate::volumes::policies::stack_of;

/// Identifies the programs that may have shaped a volume's data: the images of its application, and the commands that
/// have run to their end there. It is empty if the state cannot hold it yet, or if no service mounts the volume.
pub(super) fn release_of(scene: &Scene<'_>, name: &str) -> String {
    if scene.view.format() < Format::FOURTH || scene.uses.mounts(name).next().is_none() {
        return String::new();
    }
    let stack = scene.records.get(name).and_then(|volume| stack_of(scene.uses, volume));
    let mut programs = BTreeSet::new();
    for service in application_of(scene, name, stack.as_deref()) {
        programs.extend(service.spec.task.containers().map(|container| vec![container.image.as_str()]));
        let ended = scene.view.tasks_of_service(&service.id).filter(|task| task.status.state == TaskState::Complete);
        programs.extend(ended.map(|task| {
            let container = &task.spec.container;
            let words = [&container.image].into_iter().chain(&container.command).chain(&container.args);
            Vec::from_iter(["completed"].into_iter().chain(words.map(String::as_str)))
        }));
    }
    Details::release_of(&programs)
}

/// The services that mount the volume, with the others of its stack. Without a stack, their networks connect them.
fn application_of<'a>(scene: &'a Scene<'_>, name: &'a str, stack: Option<&'a str>) -> Vec<&'a Service> {
    let users = Vec::from_iter(scene.uses.mounts(name).map(|(service, _)| service));
    let networks = BTreeSet::from_iter(users.iter().flat_map(|it| it.spec.networks()).map(|it| &it.target));
    let is_connected = |other: &Service| other.spec.networks().iter().any(|it| networks.contains(&it.target));
    let others = match stack {
        Some(stack) => Vec::from_iter(scene.view.services_of(stack)),
        None => Vec::from_iter(scene.view.services().filter(|other| is_connected(other))),
    };
    users.into_iter().chain(others.into_iter().map(|other| &**other)).collect()
}

/// Returns the volumes that the state must not be saved without. A volume whose backups fail has its own retries and
/// its alert, and holds no other backup up.
pub(super) fn outdated(scene: &Scene<'_>) -> BTreeSet<String> {
    let is_ready = |name: &str| {
        let is_off = scene.protection(name).is_some_and(|policy| policy.off.is_some());
        !is_off && scene.records.get(name).is_some_and(|it| it.is_at_hand(scene.view) && it.status.moving.is_none())
    };
    let mut names = BTreeSet::new();
    for (name, history) in scene.histories.iter().filter(|(name, it)| it.failure.is_none() && is_ready(name)) {
        let Some(last_good) = &history.last_good else { continue };
        let release = release_of(scene, name);
        if !release.is_empty() && release != last_good.details.release {
            names.insert(name.clone());
        }
    }
    names
}

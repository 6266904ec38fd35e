//! Finds the volumes that a deploy would move to another node, for the deploy's dry run. A move stops all tasks that
//! use the volume, even the tasks of unchanged services.

use skep_model::NodeId;
use skep_model::data::volume::{Arrival, ArrivalState, HostVolumes, LocalVolume, Volume, VolumeStatus};
use skep_model::resource::{Owner, Resource};
use skep_store::{Change, View};

use crate::volumes::users;

/// Returns the next report of a move's target that copies in no time.
pub(super) fn next_report(view: &View) -> Option<Change> {
    view.all::<Volume>().find_map(|volume| {
        let replication = &volume.status.replication;
        let is_move_of_pair = replication.pair.is_some() && volume.status.moving.is_some();
        if is_move_of_pair || replication.conversion.is_some() || replication.awaits_second_copy() {
            // The copy now counts as a folder, whose copying can be acted out.
            let status = VolumeStatus { replication: Default::default(), ..volume.status.clone() };
            return Some(view.put(volume.with_status(status)));
        }
        let moving = volume.status.moving.as_ref()?;
        let stored = view.get::<HostVolumes>(moving.to.as_str())?;
        let mut report = stored.spec.clone();
        if moving.is_finishing() {
            let marker = Some(volume.spec.marker(moving.epoch));
            report.volumes.insert(volume.name.to_owned(), LocalVolume { marker, ..LocalVolume::default() });
        } else {
            let state = ArrivalState::CaughtUp { total_bytes: 0, expected_pause: Default::default() };
            report.arriving.insert(volume.name.to_owned(), Arrival { epoch: moving.epoch, state });
        }
        let owner = Some(Owner::Node(moving.to.clone()));
        (report != *stored.spec).then(|| view.put(Resource::new(stored.name, report).owned_by(owner)))
    })
}

/// Names the volumes that have another home in the second view.
pub(super) fn volumes(before: &View, after: &View) -> Vec<String> {
    let new_home = |name: &str| after.get::<Volume>(name)?.status.home.node();
    let homes = before.all::<Volume>().filter_map(|volume| Some((volume.name, volume.status.home.node()?)));
    homes.filter(|(name, home)| new_home(name) != Some(home)).map(|(name, _)| name.to_owned()).collect()
}

/// Describes the moves between two views, but for those that were under way already.
pub(super) fn sentences(before: &View, after: &View) -> Vec<String> {
    let users = users(before);
    let host = |node: &NodeId| Some(&before.node(node)?.description.hostname);
    let resting = before.all::<Volume>().filter(|volume| volume.status.moving.is_none());
    let sentences = resting.filter_map(|volume| {
        let from = volume.status.home.node()?;
        let to = after.get::<Volume>(volume.name)?.status.home.node().filter(|to| *to != from)?;
        let services = users.get(volume.name).into_iter().flatten().filter_map(|user| before.service(&user.service_id));
        let mut stopped = Vec::from_iter(services.map(|service| service.spec.name.as_str()));
        stopped.dedup();
        let pause = if stopped.is_empty() {
            String::new()
        } else {
            format!(", which stops {} for a moment", stopped.join(", "))
        };
        Some(format!("The volume {} moves from {} to {}{pause}.", volume.name, host(from)?, host(to)?))
    });
    sentences.collect()
}

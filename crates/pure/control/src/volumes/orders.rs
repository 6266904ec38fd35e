//! Tells each host what to do about its volumes. A new task is held back until its host has reported that the task's
//! volumes exist.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_model::NodeId;
use skep_model::data::backup::{BackupRun, ReleaseBackup};
use skep_model::data::volume::{
    Grant, Home, HostVolumes, ImagePull, Marker, OrderKind, Origin, Standby, StandbyGrant, Volume, VolumeOrder,
    VolumeStatus,
};
use skep_model::resource::{Resource, Stored};
use skep_model::services::task::{DEFAULT_STOP_GRACE_PERIOD, Task, TaskState};
use skep_model::worker::assignment::AssignmentSet;
use skep_store::View;

use super::markers::is_superseded;
use super::record::{Record, report};
use super::search;
use super::uses::{Uses, tasks_on, volumes_of};
use super::{claims, job_orders};
use super::{copy_orders, pairs};

/// Time beside its grace period in which a task leaves the balancers and is killed.
const STOP_MARGIN: Duration = Duration::from_secs(30);

/// The orders of all nodes, from one view.
pub(crate) struct Orders<'a> {
    view: &'a View,
    /// The volumes that each node is the home or the target of, or has the standby of.
    by_node: BTreeMap<&'a NodeId, Vec<&'a str>>,
}

impl<'a> Orders<'a> {
    pub(crate) fn new(view: &'a View) -> Self {
        let mut by_node: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for Stored { name, status, .. } in view.all::<Volume>() {
            for node in nodes_with_an_order(status) {
                by_node.entry(node).or_default().push(name);
            }
        }
        Self { view, by_node }
    }

    /// Adds a node's orders to a set that has its tasks.
    pub(crate) fn add(&self, node: &NodeId, set: &mut AssignmentSet) {
        let is_new = |task: &Task| task.is_wanted() && task.status.state == TaskState::Assigned;
        set.tasks.retain(|_, task| !is_new(task) || !claims::has_lost_a_claim(self.view, task));
        self.add_orders(node, set);
        set.tasks.values_mut().for_each(|task| claims::bind(self.view, task));
    }

    fn add_orders(&self, node: &NodeId, set: &mut AssignmentSet) {
        let view = self.view;
        job_orders::add_kept_snapshots(view, node, set);
        let Some(report) = report(view, node) else { return };
        set.searches = search::questions(view);
        let marked = report.volumes.iter().filter(|(_, volume)| volume.marker.is_some()).map(|(name, _)| name);
        let copies = marked.chain(report.set_aside.values().map(|copy| &copy.name));
        let copies = copies.chain(report.block_copies.values().map(|copy| &copy.note.name));
        let copies = copies.chain(report.standbys.keys()).map(String::as_str);
        let names: BTreeSet<&str> = copies.chain(self.by_node.get(node).into_iter().flatten().copied()).collect();
        for volume in names.into_iter().filter_map(|name| view.get::<Volume>(name)) {
            set.volumes.insert(volume.name.to_owned(), order(view, node, &volume));
        }
        job_orders::add_orders(view, node, set);
        set.tasks.retain(|_, task| !is_held_back(view, task));
        for task in set.tasks.values().filter(|task| !task.status.state.is_terminal()) {
            let names: BTreeSet<String> = volumes_of(view, task).iter().map(|volume| volume.name.to_owned()).collect();
            if !names.is_empty() {
                set.homed.insert(task.id.clone(), names);
            }
        }
    }
}

fn nodes_with_an_order(status: &VolumeStatus) -> impl Iterator<Item = &NodeId> {
    status.home.node().into_iter().chain(nodes_with_a_copy_to_make(status))
}

fn nodes_with_a_copy_to_make(status: &VolumeStatus) -> impl Iterator<Item = &NodeId> {
    let target = status.moving.as_ref().map(|moving| &moving.to);
    let second = status.replication.pair.as_ref().and_then(|pair| pair.second_node());
    target.into_iter().chain(second).chain(status.standby.as_ref().map(|standby| &standby.node))
}

/// Whether a new task waits for its host to report a volume. Until then the volume surely has no data, so the leader
/// may give it another home; and afterwards the host never creates it again.
fn is_held_back(view: &View, task: &Task) -> bool {
    let is_unconfirmed = |volume: &Stored<'_, Volume>| match &volume.status.home {
        Home::Node { origin: Some(origin), .. } => *origin != Origin::Existing,
        Home::Node { origin: None, .. } | Home::Unused | Home::Forgotten | Home::EveryHost => false,
    };
    let must_wait =
        |volume: &Stored<'_, Volume>| is_unconfirmed(volume) || pairs::reason_to_wait(view, volume).is_some();
    task.is_wanted() && task.status.state == TaskState::Assigned && volumes_of(view, task).iter().any(must_wait)
}

fn order(view: &View, node: &NodeId, volume: &Stored<'_, Volume>) -> VolumeOrder {
    let Stored { name, spec, status, .. } = volume;
    let kind = match (&status.home, &status.moving) {
        (Home::Node { node: home, epoch, origin }, moving) if home == node => {
            let of_move = moving.as_ref().map(|moving| (&moving.to, moving.epoch));
            let of_conversion = status.replication.conversion.as_ref().map(|conversion| (node, conversion.epoch));
            let grant = of_move.or(of_conversion).map(|(reader, epoch)| {
                let of_templates =
                    Uses::of(view).of_volume(name).map(|used| used.service.id.clone()).collect::<Vec<_>>();
                let of_tasks = tasks_on(view, node, name).map(|task| task.service_id.clone());
                Grant {
                    node: reader.clone(),
                    epoch,
                    services: of_tasks.chain(of_templates).collect(),
                    stop_within: status.is_pausing().then(|| stop_within(view, name)),
                }
            });
            let standby = status.standby.as_ref().filter(|standby| standby_source(view, standby).is_some());
            let standby = standby.map(|standby| StandbyGrant {
                node: standby.node.clone(),
                epoch: standby.epoch,
                max_pause: standby.max_pause,
            });
            OrderKind::Keep { epoch: *epoch, origin: origin.clone(), labels: spec.labels.clone(), grant, standby }
        }
        (Home::Node { node: home, .. }, Some(moving)) if moving.to == *node && status.replication.pair.is_none() => {
            OrderKind::Fetch {
                from: home.clone(),
                epoch: moving.epoch,
                is_last: moving.is_finishing(),
                images: images(view, node, name),
            }
        }
        (_, _) => {
            let up_to = last_outdated_epoch(view, node, &Record::of(volume));
            match status.standby.as_ref().filter(|standby| standby.node == *node) {
                Some(standby) => OrderKind::Standby {
                    from: standby_source(view, standby).cloned(),
                    epoch: standby.epoch,
                    group: standby_group(view, standby).map(|volume| volume.name.to_owned()).collect(),
                    every: standby.every,
                    labels: spec.labels.clone(),
                    images: images(view, node, name),
                    up_to,
                },
                None => OrderKind::Release { up_to },
            }
        }
    };
    let due = status.spent.iter().filter(|copy| copy.node == *node && copy.kept_until.is_none());
    let replication = copy_orders::order(node, spec, status, || images(view, node, name));
    VolumeOrder { id: spec.id.clone(), kind, replication, discard: due.map(|copy| copy.key.clone()).collect() }
}

/// The volumes of a standby's group that still have theirs on its node.
fn standby_group<'a>(view: &'a View, standby: &'a Standby) -> impl Iterator<Item = Stored<'a, Volume>> {
    let volumes = standby.group.iter().filter_map(|name| view.get::<Volume>(name));
    volumes.filter(|volume| volume.status.standby.as_ref().is_some_and(|own| own.node == standby.node))
}

/// The home of a standby's group, unless one of its volumes is elsewhere or moves.
fn standby_source<'a>(view: &'a View, standby: &'a Standby) -> Option<&'a NodeId> {
    let mut homes = standby_group(view, standby).map(|volume| {
        let status = volume.status;
        status.home.node().filter(|_| status.moving.is_none())
    });
    let first = homes.next()??;
    homes.all(|home| home == Some(first)).then_some(first)
}

/// A node that has the home's own marker is a clone if the home is up. Otherwise it may be the home, which has joined
/// again under a new id. The home has no marker yet if its disk is mounted late.
fn last_outdated_epoch(view: &View, node: &NodeId, record: &Record) -> u64 {
    let has = |marker: &Marker| report(view, node).is_some_and(|report| report.has(&record.name, marker));
    let has_no_marker = report(view, node).is_none_or(|report| report.marker(&record.name).is_none());
    match record.home() {
        Some((_, marker)) if has(&marker) && !record.is_at_hand(view) => marker.epoch.saturating_sub(1),
        Some((home, marker)) if has_no_marker && view.is_node_lost(home) => marker.epoch.saturating_sub(1),
        Some((_, marker)) if is_superseded(view, record) => marker.epoch,
        Some(_) | None => record.status.last_epoch,
    }
}

/// Longest time that the volume's tasks may take to stop.
pub(super) fn stop_within(view: &View, name: &str) -> Duration {
    let home = view.get::<Volume>(name).and_then(|volume| volume.status.home.node());
    let tasks = home.into_iter().flat_map(|home| tasks_on(view, home, name));
    tasks.map(Task::stop_grace_period).max().unwrap_or(DEFAULT_STOP_GRACE_PERIOD).saturating_add(STOP_MARGIN)
}

fn images(view: &View, node: &NodeId, name: &str) -> Vec<ImagePull> {
    let architecture = view.node(node).map_or("", |node| &node.description.architecture);
    let uses = Uses::of(view);
    let containers =
        uses.of_volume(name).filter(|used| used.slot.is_some()).flat_map(|used| used.service.spec.task.containers());
    let by_image: BTreeMap<_, _> =
        containers.map(|container| (container.image_for(architecture), &container.pull_auth)).collect();
    by_image.into_iter().map(|(image, auth)| ImagePull { image: image.to_owned(), auth: auth.clone() }).collect()
}

/// Returns the names of the volumes for which a node is the target of a move, or has a standby.
fn arriving<'a>(view: &'a View, node: &NodeId) -> impl Iterator<Item = &'a str> {
    let volumes = view.all::<Volume>();
    volumes
        .filter(move |volume| nodes_with_a_copy_to_make(volume.status).any(|own| own == node))
        .map(|volume| volume.name)
}

/// Whether a node is the target of a move or has a standby, and one of the volume's services has this image.
pub fn awaits_image(view: &View, node: &NodeId, image: &str) -> bool {
    arriving(view, node).any(|name| images(view, node, name).iter().any(|pull| pull.image == image))
}

/// Returns the services of the volumes that are [`arriving`].
pub(crate) fn arriving_services(view: &View, node: &NodeId) -> Vec<skep_model::ServiceId> {
    let uses = Uses::of(view);
    arriving(view, node).flat_map(|name| uses.of_volume(name)).map(|used| used.service.id.clone()).collect()
}

/// The nodes whose orders depend on a resource, and that must hear of its change at once.
pub(crate) fn nodes_concerned(resource: &Resource) -> Vec<NodeId> {
    if let Some(report) = resource.of_kind::<HostVolumes>() {
        return report.name.parse().into_iter().collect();
    }
    if let Some(run) = resource.of_kind::<BackupRun>() {
        return run.status.parts.values().map(|part| part.node.clone()).collect();
    }
    if let Some(release) = resource.of_kind::<ReleaseBackup>() {
        return release.spec.nodes.values().cloned().collect();
    }
    let Some(Stored { status, .. }) = resource.of_kind::<Volume>() else { return Vec::new() };
    nodes_with_an_order(status).chain(status.spent.iter().map(|copy| &copy.node)).cloned().collect()
}

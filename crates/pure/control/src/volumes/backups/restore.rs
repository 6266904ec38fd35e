//! Runs a restore. Each volume is first restored into a copy beside its present data. When all copies are complete,
//! they replace the data together.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::data::backup::{Job, JobResult, Part, Protection, Restoration, Snapshot, Trial};
use skep_model::data::volume::claims::split_volume_name;
use skep_model::data::volume::mounts::{FOLDER_LABEL, of_slot};
use skep_model::data::volume::{Marker, Origin, Volume, VolumeStatus};
use skep_model::deploys::stack::previews::Preview;
use skep_model::deploys::stack::{DataStep, Revision};
use skep_model::services::service::Service;
use skep_model::{NodeId, STACK_LABEL, ServiceId, VolumeId};
use skep_store::{Format, View};

use super::run::{HOST_AWAITED, Run, Scene};
use crate::fit::Destinations;
use crate::volumes::moves;
use crate::volumes::record::{Record, is_homeless_somewhere, is_ready, report};
use crate::volumes::uses::tasks_on;

/// Time after a task's end in which its host may still report that the task has the volume.
const REPORT_AWAITED: Duration = Duration::from_secs(10);

pub(super) fn begin(
    scene: &mut Scene<'_>,
    run: &mut Run,
    volumes: &BTreeMap<String, Restoration>,
    requested: Option<&NodeId>,
) -> Result<(), String> {
    let nodes = choose_nodes(scene, volumes, requested)?;
    let is_recovery = super::recovery::has_run(scene.plan.view(), &run.name);
    for ((name, Restoration { from, snapshot, folder, loader, private_files, .. }), node) in volumes.iter().zip(nodes) {
        let is_known =
            match folder.as_ref().map_or(Ok(false), |folder| shares_folder(scene, name, folder, snapshot, &node)) {
                // A recovery has only folders of one host at each path.
                Err(_) if is_recovery => true,
                found => found?,
            };
        let mut volume = scene.records.get(name).cloned().unwrap_or_else(|| {
            let (id, mut labels) = (VolumeId::from_bits(scene.ids.next_id()), snapshot.details.labels.clone());
            labels.remove(FOLDER_LABEL);
            // A copy beside the original, as for a preview, needs no backups until somebody uses it.
            if name != from {
                Protection::default().write_into(&mut labels);
            }
            // A claim binds only to a volume of its own namespace.
            if name != from
                && let Some((namespace, _)) = split_volume_name(name)
            {
                labels.insert(STACK_LABEL.to_owned(), namespace.to_owned());
            }
            Record { name: name.clone(), spec: Volume { id, labels, move_to: None }, status: VolumeStatus::default() }
        });
        let (marker, labels) = (volume.spec.marker(volume.status.next_epoch()), volume.spec.labels.clone());
        let job = Job::Restore {
            from: from.clone(),
            snapshot: snapshot.id.clone(),
            marker,
            labels,
            folder: folder.clone(),
            spares_folder: folder.is_some() && !is_known && (scene.view.is_rehearsal() || is_recovery),
            load: loader.as_ref().map(|loader| loader.load.clone()),
            private_files: private_files.clone(),
        };
        run.status.parts.insert(name.clone(), Part { node, job, has_begun: false });
        scene.records.replace(vec![volume]);
    }
    Ok(())
}

/// The revision of a preview that waits for a copy in this volume.
fn preview_awaiting<'a>(view: &'a View, name: &str) -> Option<&'a Revision> {
    let mut coming = view.all::<Preview>().filter_map(|preview| view.coming_revision(preview.name));
    coming.find(|revision| matches!(&revision.data_step, DataStep::Restore(volumes) if volumes.contains_key(name)))
}

/// The name that a job on this volume reserves for its repository. The copies for previews only wait for one another,
/// so they never hold up a backup or a restore of production.
pub(super) fn lock_of<'a>(view: &View, name: &str, repository: &'a str) -> &'a str {
    if name != repository && preview_awaiting(view, name).is_some() { "/previews" } else { repository }
}

/// Returns the nodes that can run the preview's users of a volume. The one with production's data comes last.
fn nodes_for_preview(scene: &Scene<'_>, name: &str, from: &str) -> Vec<NodeId> {
    let Some(revision) = preview_awaiting(scene.view, name) else { return Vec::new() };
    // They do not exist yet.
    let specs = revision.content.services.values().map(|entry| &entry.spec);
    let mut users = Vec::from_iter(specs.map(|spec| Service::new(ServiceId::from_bits(0), spec.clone())));
    users.retain(|service| of_slot(service, 1).iter().any(|mount| mount.name == name));
    let mut nodes =
        Destinations::new(scene.view).ranked(&Vec::from_iter(users.iter().map(|service| (service, Some(1)))));
    let original = scene.records.get(from).and_then(|volume| volume.status.home.node());
    nodes.sort_by_key(|node| Some(node) == original);
    nodes
}

/// Whether another volume stands for the folder on this node. Fails if that one has the files of another host.
fn shares_folder(
    scene: &Scene<'_>,
    name: &str,
    folder: &str,
    snapshot: &Snapshot,
    node: &NodeId,
) -> Result<bool, String> {
    let is_here = |name: &str| scene.records.get(name).is_some_and(|volume| volume.status.home.node() == Some(node));
    let Some(other) = scene.view.volumes_of_folder(folder).find(|other| *other != name && is_here(other)) else {
        return Ok(false);
    };
    let last_good = scene.histories.get(other).and_then(|history| history.last_good.as_ref());
    if is_here(name) || last_good.is_some_and(|last| last.host == snapshot.host) {
        return Ok(true);
    }
    Err(format!("{folder} on {} has the data of {other}; choose another node with --node", scene.view.node_name(node)))
}

/// Returns a node for each volume. The volumes of a group get the same.
fn choose_nodes(
    scene: &Scene<'_>,
    volumes: &BTreeMap<String, Restoration>,
    requested: Option<&NodeId>,
) -> Result<Vec<NodeId>, String> {
    let view = scene.view;
    let can_restore = |node: &NodeId| is_ready(view, node) && report(view, node).is_some();
    if let Some(node) = requested.filter(|node| !can_restore(node)) {
        return Err(format!("{} is down, or runs a release of skep that cannot restore", view.node_name(node)));
    }
    let mut destinations = Destinations::new(view);
    let mut chosen: BTreeMap<&String, NodeId> = BTreeMap::new();
    for (name, restoration) in volumes {
        if is_homeless_somewhere(view, name) {
            return Err(format!("a host has a volume {name} that can have no home; restore under another name"));
        }
        if let Some(keeper) = restoration.kept_on.as_ref().filter(|node| !can_restore(node)) {
            return Err(format!("{} has the snapshot of {name}, and is down", view.node_name(keeper)));
        }
        let requested = restoration.kept_on.as_ref().or(requested);
        let group = scene.uses.group(view, name);
        let of_group = || [name].into_iter().chain(&*group.names);
        let companions = of_group().chain(&restoration.snapshot.details.companions);
        let of_group_member = companions.filter_map(|other| chosen.get(other)).next();
        let homes =
            of_group().chain([&restoration.from]).filter_map(|name| scene.records.get(name)?.status.home.node());
        let mut for_preview = nodes_for_preview(scene, name, &restoration.from);
        // A service may use several of the copies.
        for_preview.sort_by_key(|node| !chosen.values().any(|other| other == node));
        let mut homes = for_preview.iter().chain(homes);
        let node = match requested.or(of_group_member).or_else(|| homes.find(|home| can_restore(home))) {
            Some(node) => node.clone(),
            None => {
                let fitting = destinations.ranked(&group.slots()).into_iter().find(can_restore);
                let node = fitting.ok_or_else(|| {
                    format!("no node can run all services that use the volume {name}; name one with --node")
                })?;
                destinations.take(&group.slots(), &node);
                node
            }
        };
        chosen.insert(name, node);
    }
    Ok(chosen.into_values().collect())
}

fn marker_of(part: &Part) -> Option<&Marker> {
    match &part.job {
        Job::Restore { marker, .. } => Some(marker),
        _ => None,
    }
}

/// Whether the node has the restored copy. That outlasts a restart of its daemon, unlike the job's report.
pub(super) fn has_copy(view: &View, part: &Part) -> bool {
    let report = report(view, &part.node).filter(|_| is_ready(view, &part.node));
    report.zip(marker_of(part)).is_some_and(|(report, marker)| report.set_aside.contains_key(&marker.key()))
}

/// Whether a user has asked the node to delete the restored copy.
pub(super) fn is_doomed(scene: &Scene<'_>, name: &str, part: &Part) -> bool {
    let Some((volume, marker)) = scene.records.get(name).zip(marker_of(part)) else { return false };
    volume.status.spent.iter().any(|copy| copy.node == part.node && copy.key == marker.key())
}

/// Makes the restored copies the volumes' data. The tasks are stopped for it by `stop_tasks_without_their_data`. The
/// run has no parts afterwards.
pub(super) fn swap(scene: &mut Scene<'_>, run: &mut Run) {
    let now = scene.plan.now();
    for (name, part) in std::mem::take(&mut run.status.parts) {
        let Some((mut volume, marker)) = scene.records.get(&name).cloned().zip(marker_of(&part)) else {
            run.status.failures.insert(name, "the swarm has no record of the volume any more".to_owned());
            continue;
        };
        match run.spec.work.restorations().and_then(|all| all.get(&name)) {
            Some(source) if source.from == name => note_source(scene, &name, &source.snapshot),
            _ => volume.status.has_foreign_data = scene.view.format() >= Format::FIFTH,
        }
        moves::cancel(&mut volume);
        volume.retire_standby(now);
        // Data that is out of reach was not given up knowingly, so it stays until a user deletes it.
        if volume.is_at_hand(scene.view) {
            let replaced = scene.view.given_up_copies(&volume.spec, &volume.status, now);
            volume.status.spent.extend(replaced);
        }
        (volume.spec.move_to, volume.status.failure) = (None, None);
        volume.status.settle(part.node.clone(), Origin::SetAside(marker.key()));
        scene.records.replace(vec![volume]);
    }
}

/// A restored swarm's history is older than the snapshot that it has just restored.
fn note_source(scene: &mut Scene<'_>, name: &str, snapshot: &Snapshot) {
    let (view, now) = (scene.view, scene.plan.now());
    let history = scene.histories.edit(name);
    let is_newer = history.last_good.as_ref().is_none_or(|last| last.moment < snapshot.moment);
    if is_newer && view.recovery().is_some() && view.lineage().includes(snapshot) && !snapshot.is_from_future(now) {
        history.last_good = Some(snapshot.clone());
        history.trial = Some(Trial { at: now, snapshot: snapshot.id.clone() });
    }
    if snapshot.is_dump() && view.has_full_backups() {
        history.dump_bytes = Some(snapshot.bytes);
    }
}

/// Ends a run after its swap, when the homes have the restored data in place. It cannot be cancelled any more.
pub(super) fn await_homes(scene: &mut Scene<'_>, run: &mut Run) {
    let mut is_waiting = false;
    for name in run.spec.work.volumes() {
        if run.status.results.contains_key(name) || run.status.failures.contains_key(name) {
            continue;
        }
        if scene.records.get(name).is_some_and(|volume| volume.is_at_hand(scene.view)) {
            run.status.results.insert(name.to_owned(), JobResult::Restored);
        } else if let Some(reason) = swap_failure(scene, name) {
            run.status.failures.insert(name.to_owned(), reason);
        } else {
            is_waiting = true;
        }
    }
    if !is_waiting {
        run.end_if_done(scene.plan.now());
    }
}

/// The reason why the home will not put the restored copy in place soon.
fn swap_failure(scene: &mut Scene<'_>, name: &str) -> Option<String> {
    let view = scene.view;
    let home = scene.records.get(name).and_then(|volume| volume.status.home.node());
    let Some(node) = home.and_then(|home| view.node(home)) else {
        return Some(format!("the volume {name} was given up meanwhile, or its node was removed"));
    };
    let host = &node.description.hostname;
    if view.is_node_lost(&node.id) {
        let awaited_until = scene.plan.at_the_latest(node.status.since).plus(HOST_AWAITED);
        let reason = format!("{host} went down; it puts the restored copy in place when it returns");
        return scene.plan.has_come(awaited_until).then_some(reason);
    }
    let problem = report(view, &node.id)?.problems.get(name)?;
    let stopped = || tasks_on(view, &node.id, name).filter(|task| !task.is_wanted());
    let last_stop = stopped().map(|task| scene.plan.at_the_latest(task.status.at)).max();
    let is_report_due = last_stop.is_some_and(|at| !scene.plan.has_come(at.plus(REPORT_AWAITED)));
    if is_report_due || stopped().any(|task| task.may_be_running()) {
        return None;
    }
    Some(format!("{host} cannot put the restored copy in place yet: {problem:.1000}"))
}

/// Has the copy of a restore that failed removed, in case its node has made or completes one.
pub(super) fn discard(scene: &mut Scene<'_>, name: &str, part: &Part) {
    if let Some((mut volume, marker)) = scene.records.get(name).cloned().zip(marker_of(part)) {
        volume.status.discard(part.node.clone(), marker.key());
        scene.records.replace(vec![volume]);
    }
}

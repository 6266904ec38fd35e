//! Creates the swarm's record of a volume when a service first uses the volume.
//!
//! If a node already has data in that volume, the record names this node as the volume's *home*, the node that holds
//! the data.

use std::collections::BTreeSet;

use skep_model::data::volume::claims::VolumeClaim;
use skep_model::data::volume::mounts::HomedMount;
use skep_model::data::volume::{Home, Origin, Volume, VolumeStatus};
use skep_model::services::task::{Task, TaskState};
use skep_model::{NodeId, VolumeId};
use skep_store::View;

use super::holders::{candidates, holders};
use super::record::{Record, is_homeless_somewhere, report};
use super::task_mounts::TaskMounts;
use super::uses::{Use, Uses};
use super::{claims, search};
use crate::ctx::IdSource;
use crate::dirty::Dirty;
use crate::plan::Plan;

/// Runs between the orchestrators and the scheduler: every slot has its task by then, and none is placed without the
/// records of its volumes.
pub(crate) fn register(plan: &mut Plan, dirty: &Dirty, ids: &mut dyn IdSource) {
    if !super::is_due(plan.view(), dirty) {
        return;
    }
    let view = plan.view().clone();
    let uses = Uses::of(&view);
    for name in uses.names().filter(|name| view.get::<Volume>(name).is_none()) {
        plan.part(uses.part(name), |plan| {
            if let Some(record) = new_record(&view, &uses, name, ids) {
                plan.push(plan.view().put(record.into_resource()));
            }
        });
    }
    // The searches depend on the new records.
    let view = plan.view().clone();
    let uses = Uses::of(&view);
    for volume in uses.names().filter_map(|name| view.get::<Volume>(name)) {
        plan.part(uses.part(volume.name), |plan| {
            if volume.status.home == Home::Unused
                && let Some((node, origin)) = existing_data(&view, &uses, volume.name)
            {
                let mut status = volume.status.clone();
                status.settle(node, origin);
                plan.push(plan.view().put(volume.with_status(status)));
            }
        });
    }
}

/// The only node that has the volume's data, once all have answered.
fn existing_data(view: &View, uses: &Uses, name: &str) -> Option<(NodeId, Origin)> {
    if let Some(folder) = mounts_of(uses, name).find_map(|mount| mount.folder.as_ref()) {
        if !search::is_open(view, folder) || !search::is_answered(view, folder) || claims::names_its_nodes(view, name) {
            return None;
        }
        // A folder cannot move, so a node that its services may not use would be a home that only a user can undo.
        let fits = uses.group(view, name).fits();
        let fitting = holders(view, folder).into_keys().filter(|node| view.node(node).is_some_and(|node| fits(node)));
        let [node] = Vec::from_iter(fitting).try_into().ok()?;
        return Some((node, Origin::Existing));
    }
    if !search::is_answered(view, name) {
        return None;
    }
    let [node] = filled_copies(view, uses, name).try_into().ok()?;
    if report(view, &node)?.volumes.contains_key(name) {
        return Some((node, Origin::Existing));
    }
    // The host makes the volume of the one that Compose left, and its task is held back until then.
    (!view.is_node_lost(&node)).then_some((node, Origin::FirstUse))
}

/// The mounts of the volume in slots that have a task.
fn mounts_of<'a>(uses: &'a Uses, name: &'a str) -> impl Iterator<Item = &'a HomedMount> {
    uses.of_volume(name).filter(|used| used.slot.is_some()).flat_map(move |used| used.mounts_of(name))
}

/// Whether a volume that needs no home by its mounts gets one, because a user has filled it on a single node.
fn is_filled_once(view: &View, uses: &Uses, name: &str) -> bool {
    if !search::is_open(view, name) || !search::is_answered(view, name) {
        return false;
    }
    let [holder] = &Vec::from_iter(holders(view, name).into_keys())[..] else { return false };
    let is_of_tasks =
        view.tasks_of_node(holder).any(|task| task.is_wanted() && task.spec.mounts().any(|mount| mount.source == name))
            || uses.of_volume(name).any(|used| last_used_on(view, used, name).is_some());
    // Writers that can run nowhere else share the files, as they would a new volume.
    let fits = uses.group(view, name).fits();
    let is_needless = mounts_of(uses, name).any(|mount| mount.is_written)
        && view.nodes().all(|node| node.id == *holder || !fits(node));
    !is_of_tasks && !is_needless && !is_barred_on(view, uses, holder, name)
}

/// Whether only operators mount the volume, and the node's copy is not theirs.
fn is_barred_on(view: &View, uses: &Uses, node: &NodeId, name: &str) -> bool {
    let copy = report(view, node).and_then(|report| report.volumes.get(name));
    mounts_of(uses, name).all(|mount| mount.is_barred_from(copy.map_or("", |copy| &copy.stack)))
}

/// Returns `None` if the volume needs no home: each node may have its own, or its data is outside the engine.
fn new_record(view: &View, uses: &Uses, name: &str, ids: &mut dyn IdSource) -> Option<Record> {
    // A claim's reader may come before its writer, and must be on the same node.
    let is_claim = view.get::<VolumeClaim>(name).is_some();
    let first = match mounts_of(uses, name).find(|mount| (mount.is_written && !mount.is_common) || is_claim) {
        Some(writer) => writer,
        None if is_filled_once(view, uses, name) => mounts_of(uses, name).next()?,
        None => return None,
    };
    if is_homeless_somewhere(view, name) {
        return None;
    }
    let mut status = VolumeStatus::default();
    // The volume is in use already after an upgrade, and when a service is scaled down to one replica.
    let bound = uses.of_volume(name).filter(|used| used.mounts_of(name).iter().any(|mount| !mount.is_common));
    let in_use_on: BTreeSet<&NodeId> = bound.filter_map(|used| last_used_on(view, used, name)).collect();
    match Vec::from_iter(in_use_on)[..] {
        [] => {}
        // Those tasks had an earlier claim of this name.
        _ if is_claim => {}
        [node] => status.settle(node.clone(), Origin::Existing),
        [..] => status.home = Home::EveryHost,
    }
    let spec = Volume { id: VolumeId::from_bits(ids.next_id()), labels: first.labels.clone(), move_to: None };
    Some(Record { name: name.to_owned(), spec, status })
}

/// The node of the slot's task that has the volume: the one that runs, otherwise the last that ran or may be running.
fn last_used_on<'a>(view: &'a View, used: &Use, name: &str) -> Option<&'a NodeId> {
    let mounts_it = |task: &Task| TaskMounts::of(view, &used.service, task).names(name);
    let may_run = |task: &Task| task.is_live() && task.status.state >= TaskState::Assigned;
    let tasks = used.tasks.iter().filter(|task| (may_run(task) || task.has_run()) && mounts_it(task));
    let rank = |task: &Task| {
        let runs = task.is_live() && task.status.state == TaskState::Running;
        (runs, task.ran_since.is_some(), task.meta.created_at)
    };
    let node = tasks.max_by_key(|task| rank(task))?.node_id.as_ref()?;
    view.node(node).map(|node| &node.id)
}

/// The nodes whose files under the volume's name may be its data. If its services cannot run there, it moves.
pub(super) fn filled_copies(view: &View, uses: &Uses, name: &str) -> Vec<NodeId> {
    let holders = holders(view, name);
    if holders.is_empty() {
        return Vec::new();
    }
    let fits = uses.group(view, name).fits();
    let users = Vec::from_iter(uses.of_volume(name).map(|used| &used.service.id));
    let found = candidates(view, name, holders, &fits, &users).into_keys();
    found
        .filter(|node| view.node(node).is_some_and(|node| fits(node)) || !is_barred_on(view, uses, node, name))
        .collect()
}

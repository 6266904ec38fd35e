//! Makes the record of a volume that a service uses, and takes data that exists already as its home.

use std::collections::BTreeSet;

use skep_model::task::{Task, TaskState};
use skep_model::volume::claims::VolumeClaim;
use skep_model::volume::mounts;
use skep_model::volume::{Home, Origin, Volume, VolumeStatus};
use skep_model::{NodeId, VolumeId};
use skep_store::{SlotKey, View};

use super::record::{Record, is_homeless_somewhere, reports};
use super::uses::{Use, Uses};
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
    for name in uses.names() {
        let record = match view.get::<Volume>(name) {
            None => new_record(&view, &uses, name, ids),
            Some(stored) => (stored.status.home == Home::Unused).then(|| Record::of(&stored)),
        };
        let Some(mut record) = record else { continue };
        if record.status.home == Home::Unused
            && let [node] = &filled_copies(&view, &uses, &record)[..]
        {
            record.status.settle(node.clone(), Origin::Existing);
        }
        plan.push(plan.view().put(record.into_resource()));
    }
}

/// Returns `None` if the volume needs no home: no task writes to it, or its data is not in a folder of the engine.
fn new_record(view: &View, uses: &Uses, name: &str, ids: &mut dyn IdSource) -> Option<Record> {
    let mut of_tasks = uses.of_volume(name).filter(|used| used.slot.is_some()).flat_map(|used| &used.mounts);
    // A claim's reader may come before its writer, and must be on the same node.
    let is_claim = view.get::<VolumeClaim>(name).is_some();
    let writer = of_tasks.find(|mount| mount.name == name && (mount.is_written || is_claim))?;
    if is_homeless_somewhere(view, name) {
        return None;
    }
    let mut status = VolumeStatus::default();
    // The volume is in use already after an upgrade, and when a service is scaled down to one replica.
    let in_use_on: BTreeSet<&NodeId> = uses.of_volume(name).filter_map(|used| last_used_on(view, used, name)).collect();
    match Vec::from_iter(in_use_on)[..] {
        [] => {}
        // Those tasks had an earlier claim of this name.
        _ if is_claim => {}
        [node] => status.settle(node.clone(), Origin::Existing),
        [..] => status.home = Home::EveryHost,
    }
    let spec = Volume { id: VolumeId::from_bits(ids.next_id()), labels: writer.labels.clone(), move_to: None };
    Some(Record { name: name.to_owned(), spec, status })
}

/// The node of the slot's task that has the volume: the one that runs, otherwise the last that ran or may be running.
fn last_used_on<'a>(view: &'a View, used: &Use, name: &str) -> Option<&'a NodeId> {
    let mounts_it = |task: &Task| mounts::of_task(&used.service, task).iter().any(|mount| mount.name == name);
    let may_run = |task: &Task| task.is_live() && task.status.state >= TaskState::Assigned;
    let has_run = |task: &Task| task.ran_since.is_some() || task.status.container.is_some();
    let slot = SlotKey::Slot(used.slot?);
    let tasks = view.tasks_of_slot(&used.service.id, &slot);
    let tasks = tasks.filter(|task| (may_run(task) || has_run(task)) && mounts_it(task));
    let rank = |task: &Task| {
        let runs = task.is_live() && task.status.state == TaskState::Running;
        (runs, task.ran_since.is_some(), task.meta.created_at)
    };
    let node = tasks.max_by_key(|task| rank(task))?.node_id.as_ref()?;
    view.node(node).map(|node| &node.id)
}

/// The nodes that have files under the volume's name, and on which its services may run. Copies from an earlier epoch
/// of this very volume are outdated, and do not count.
pub(super) fn filled_copies(view: &View, uses: &Uses, record: &Record) -> Vec<NodeId> {
    let fits = uses.group(view, &record.name).fits();
    let filled = reports(view).filter(|(_, report)| {
        report
            .volumes
            .get(&record.name)
            .is_some_and(|copy| !copy.is_empty && copy.marker.as_ref().is_none_or(|marker| marker.id != record.spec.id))
    });
    filled.map(|(node, _)| node).filter(|node| view.node(node).is_some_and(|node| fits(node))).cloned().collect()
}

//! Folders of the host that have no home: where each was last written, and whether a task could follow its volumes to
//! another node in spite of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_model::NodeId;
use skep_model::resource::Resource;
use skep_model::service::Service;
use skep_model::storage::data_folder;
use skep_model::task::{Task, TaskState};
use skep_model::volume::Volume;
use skep_model::volume::mounts::{self, may_have_homes};
use skep_model::volume::search::WrittenFolders;
use skep_store::{SlotKey, View};

use super::copies::Copies;
use super::moves::can_keep;
use super::uses::{Group, Uses};
use super::{policies, search};
use crate::dirty::Dirty;
use crate::plan::Plan;

/// Limit of the folders in a service's record. Beyond it, those are forgotten that no task has.
const MAX_FOLDERS: usize = 256;
/// Limit of the records of removed services. Beyond it, the oldest are forgotten.
const MAX_OF_REMOVED: usize = 1_000;

fn has_data_folder(service: &Service) -> bool {
    service.spec.task.mounts().any(|mount| data_folder(mount).is_some())
}

/// Records the nodes on which tasks have run with their folders. It runs before the orchestrators remove tasks.
pub(crate) fn remember_folders(plan: &mut Plan, dirty: &Dirty) {
    let view = plan.view().clone();
    if !search::is_on(&view) {
        return;
    }
    if dirty.everything {
        view.services().for_each(|service| remember(plan, &view, service));
        forget_removed(plan, &view);
    } else {
        dirty.services.iter().filter_map(|id| view.service(id)).for_each(|service| remember(plan, &view, service));
    }
}

fn remember(plan: &mut Plan, view: &View, service: &Service) {
    if service.spec.mode.is_job() || !has_data_folder(service) {
        return;
    }
    let tasks = view.tasks_of_service(&service.id);
    let mut tasks = Vec::from_iter(tasks.filter(|task| task.has_run() && task.desired_state != TaskState::Remove));
    tasks.sort_by_key(|task| task.meta.created_at);
    let mut newest = BTreeMap::new();
    for task in tasks {
        let own = mounts::folders_of(service, task).into_iter().filter(|folder| folder.is_written && !folder.is_common);
        newest.extend(own.filter_map(|folder| Some((folder.path, task.node_id.clone()?))));
    }
    let name = &service.spec.name;
    let stored = view.get::<WrittenFolders>(name).map(|stored| stored.spec.nodes.clone()).unwrap_or_default();
    let mut nodes = stored.clone();
    nodes.extend(newest.clone());
    if nodes.len() > MAX_FOLDERS {
        nodes = newest;
    }
    if nodes != stored {
        plan.push(view.put(Resource::new(name, WrittenFolders { nodes })));
    }
}

/// A removed service keeps its record for as long as one of its nodes is in the swarm.
fn forget_removed(plan: &mut Plan, view: &View) {
    let mut records = Vec::from_iter(view.all::<WrittenFolders>());
    records.retain(|record| view.service_named(record.name).is_none());
    records.sort_by_key(|record| std::cmp::Reverse(record.meta.updated_at));
    for (position, record) in records.iter().enumerate() {
        let has_node = record.spec.nodes.values().any(|node| view.node(node).is_some());
        if (!has_node || position >= MAX_OF_REMOVED)
            && let Some(removal) = view.delete::<WrittenFolders>(record.name)
        {
            plan.push(removal);
        }
    }
}

pub(super) fn last_writer<'a>(view: &'a View, task: &Task, path: &str) -> Option<&'a NodeId> {
    let service = view.service(&task.service_id)?;
    view.get::<WrittenFolders>(&service.spec.name)?.spec.nodes.get(path)
}

/// The tasks with a folder that would start after a group's volumes have gone to another node.
fn successors(view: &View, group: &Group<'_>) -> Vec<Task> {
    let with_folders = group.uses.iter().filter(|used| has_data_folder(&used.service));
    let successors = with_folders.filter_map(|used| {
        let slot = SlotKey::Slot(used.slot?);
        let present = view.tasks_of_slot(&used.service.id, &slot).find(|task| task.is_wanted())?;
        Some(Task { spec: Arc::new(used.service.spec.task.clone()), ..Task::clone(present) })
    });
    successors.collect()
}

/// The [`successors`] of all groups that are to move, or that have a standby. The nodes are asked for their folders.
pub(super) fn all_successors(view: &View) -> Vec<Task> {
    if !view.services().any(|service| has_data_folder(service) && may_have_homes(&service.spec, &service.spec.task)) {
        return Vec::new();
    }
    let uses = Uses::of(view);
    let may_leave = |group: &&Group<'_>| {
        let volumes = Vec::from_iter(group.names.iter().filter_map(|name| view.get::<Volume>(name)));
        let homes = Vec::from_iter(volumes.iter().filter_map(|volume| view.node(volume.status.home.node()?)));
        volumes.iter().any(|volume| volume.spec.move_to.is_some() || volume.status.moving.is_some())
            || homes.iter().any(|home| home.id != homes[0].id || !can_keep(group)(home))
            || policies::for_standby(&uses, group).is_some()
    };
    uses.groups(view).iter().filter(may_leave).flat_map(|group| successors(view, group)).collect()
}

/// The nodes that the folders of a group's tasks allow.
pub(super) struct Folders {
    /// One for each task about whose folders all nodes have answered.
    copies: Vec<Copies>,
    pub(super) is_answered: bool,
}

impl Folders {
    /// `failed` is a node that counts as down, as the home will when its standby is needed.
    pub(super) fn of(view: &View, group: &Group<'_>, failed: Option<&NodeId>) -> Self {
        let tasks = successors(view, group);
        let answered = tasks.iter().filter(|task| search::has_answers(view, task));
        let copies = Vec::from_iter(answered.map(|task| Copies::without(view, task, failed)));
        Self { is_answered: copies.len() == tasks.len(), copies }
    }

    /// Says where the files are, if that keeps a task off the node.
    pub(super) fn refusal(&self, node: &NodeId) -> Option<String> {
        let bars = |copies: &&Copies| copies.allowed.as_ref().is_some_and(|allowed| !allowed.contains(node));
        self.copies.iter().find(bars).and_then(Copies::reason)
    }
}

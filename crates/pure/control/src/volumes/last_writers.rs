//! Remembers the node on which each service last wrote to a folder of the host.

use std::collections::BTreeMap;

use skep_model::resource::Resource;
use skep_model::service::Service;
use skep_model::task::{Task, TaskState};
use skep_model::volume::mounts;
use skep_model::volume::search::WrittenFolders;
use skep_store::View;

use super::search;
use super::successors::has_data_folder;
use super::written_folder::LastWrite;
use crate::dirty::Dirty;
use crate::plan::Plan;

/// Limit of the folders in a service's record. Beyond it, those are forgotten that no task has.
const MAX_FOLDERS: usize = 256;
/// Limit of the records of removed services. Beyond it, the oldest are forgotten.
const MAX_OF_REMOVED: usize = 1_000;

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

pub(super) fn last_writer<'a>(view: &'a View, task: &Task, path: &str) -> Option<LastWrite<'a>> {
    let service = view.service(&task.service_id)?;
    let record = view.get::<WrittenFolders>(&service.spec.name)?;
    Some(LastWrite { node: record.spec.nodes.get(path)?, since: record.meta.updated_at })
}

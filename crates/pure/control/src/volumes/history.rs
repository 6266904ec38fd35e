//! Records the volumes that each service has written to, and the nodes on which it has used its bind mounts.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_model::data::volume::Volume;
use skep_model::data::volume::claims::ORDINAL;
use skep_model::data::volume::history::DataHistory;
use skep_model::data::volume::mounts;
use skep_model::resource::Resource;
use skep_model::services::service::Service;
use skep_model::services::storage::{holds_data, written_by};
use skep_model::services::task::{ContainerSpec, MountKind, Task, TaskState};
use skep_store::View;

use super::search;
use super::written_folder::LastWrite;
use crate::dirty::Dirty;
use crate::faults::Part;
use crate::plan::Plan;

/// Limit of the folders in a service's record. Beyond it, those are forgotten that no task has.
const MAX_FOLDERS: usize = 256;
/// Limit of the former volumes in a record. Beyond it, the oldest are forgotten.
const MAX_FORMER_VOLUMES: usize = 32;
/// Limit of the records of removed services. Beyond it, the oldest are forgotten.
const MAX_OF_REMOVED: usize = 1_000;

/// Records the data with which tasks have run. It runs before the orchestrators remove tasks.
pub(crate) fn remember_data(plan: &mut Plan, dirty: &Dirty) {
    let view = plan.view().clone();
    if !search::is_on(&view) {
        return;
    }
    let visit =
        |service: &Arc<Service>| plan.part(Part::Service(service.id.clone()), |plan| remember(plan, &view, service));
    if dirty.everything {
        view.services().for_each(visit);
    } else {
        dirty.services.iter().filter_map(|id| view.service(id)).for_each(visit);
    }
    if dirty.everything || dirty.volumes {
        forget_removed(plan, &view);
    }
}

fn remember(plan: &mut Plan, view: &View, service: &Service) {
    let name = &service.spec.name;
    let stored = view.get::<DataHistory>(name).map(|stored| stored.spec);
    if service.spec.mode.is_job() || (stored.is_none() && written_by(&service.spec.task).next().is_none()) {
        return;
    }
    let tasks = view.tasks_of_service(&service.id);
    let mut tasks = Vec::from_iter(tasks.filter(|task| task.has_run() && task.desired_state != TaskState::Remove));
    tasks.sort_by_key(|task| task.meta.created_at);
    let Some(newest) = tasks.last() else { return };
    let stored = stored.cloned().unwrap_or_default();
    let mut history = stored.clone();
    add_folders(&mut history, service, &tasks);
    super::continuity::remember(view, service, &tasks, &mut history);
    // An update may have failed, and left a task of each template.
    if service.is_current(newest) {
        set_mounts(&mut history, &newest.spec.container);
    }
    if history != stored {
        plan.push(view.put(Resource::new(name, history)));
    }
}

/// `tasks` has the newest last.
fn add_folders(history: &mut DataHistory, service: &Service, tasks: &[&Arc<Task>]) {
    let mut newest = BTreeMap::new();
    for task in tasks {
        let own = mounts::folders_of(service, task).into_iter().filter(|folder| folder.is_written && !folder.is_common);
        newest.extend(own.filter_map(|folder| Some((folder.path, task.node_id.clone()?))));
    }
    history.nodes.extend(newest.clone());
    if history.nodes.len() > MAX_FOLDERS {
        history.nodes = newest;
    }
}

fn set_mounts(history: &mut DataHistory, container: &ContainerSpec) {
    let written = container.mounts.iter().filter(|mount| !mount.read_only && holds_data(mount));
    let earlier = std::mem::replace(&mut history.mounts, written.cloned().collect());
    let former = &mut history.former_volumes;
    former.extend(earlier.into_iter().filter(|mount| mount.kind == MountKind::Volume).map(|mount| mount.source));
    former.retain(|volume| container.mounts.iter().all(|mount| mount.source != *volume));
    former.drain(..former.len().saturating_sub(MAX_FORMER_VOLUMES));
}

/// A removed service keeps its record for as long as one of its nodes or volumes is in the swarm.
fn forget_removed(plan: &mut Plan, view: &View) {
    let mut records = Vec::from_iter(view.all::<DataHistory>());
    records.retain(|record| view.service_named(record.name).is_none());
    records.sort_by_key(|record| std::cmp::Reverse(record.meta.updated_at));
    for (position, record) in records.iter().enumerate() {
        let has_node = record.spec.nodes.values().any(|node| view.node(node).is_some());
        let mut volumes = record.spec.mounts.iter().map(|mount| mount.source.replace(ORDINAL, "1"));
        let has_data = has_node || volumes.any(|name| view.get::<Volume>(&name).is_some());
        if (!has_data || position >= MAX_OF_REMOVED)
            && let Some(removal) = view.delete::<DataHistory>(record.name)
        {
            plan.push(removal);
        }
    }
}

pub(super) fn last_writer<'a>(view: &'a View, task: &Task, path: &str) -> Option<LastWrite<'a>> {
    let service = view.service(&task.service_id)?;
    let record = view.get::<DataHistory>(&service.spec.name)?;
    Some(LastWrite { node: record.spec.nodes.get(path)?, since: record.meta.updated_at })
}

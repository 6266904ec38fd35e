//! A cache of the volumes that each task mounts. Without the cache, the list would be built again for each of the
//! task's volumes, which takes quadratic time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use skep_model::TaskId;
use skep_model::data::volume::mounts;
use skep_model::services::service::Service;
use skep_model::services::task::Task;
use skep_store::View;

/// For each volume's name, whether the task writes to it under a name that the other replicas have, too.
pub(super) struct TaskMounts(BTreeMap<String, bool>);

#[derive(Default)]
struct Known(Mutex<BTreeMap<TaskId, Arc<TaskMounts>>>);

impl TaskMounts {
    pub(super) fn of(view: &View, service: &Service, task: &Task) -> Arc<Self> {
        let find = || {
            let mut volumes = BTreeMap::new();
            for mount in mounts::of_task(service, task) {
                *volumes.entry(mount.name).or_default() |= mount.is_common && mount.is_written;
            }
            Arc::new(Self(volumes))
        };
        // A task that is only foreseen has the id of the one that it would replace, and another template.
        if !view.task(&task.id).is_some_and(|stored| Arc::ptr_eq(&stored.spec, &task.spec)) {
            return find();
        }
        let known = view.derived(|_| Known::default());
        let mut known = known.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.entry(task.id.clone()).or_insert_with(find).clone()
    }

    pub(super) fn names(&self, volume: &str) -> bool {
        self.0.contains_key(volume)
    }

    pub(super) fn writes_in_common(&self, volume: &str) -> bool {
        self.0.get(volume) == Some(&true)
    }
}

//! Finds out which of this host's images are needed by services or containers, so that the clean-up of a full disk
//! keeps those images.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_engine::container::{ContainerRecord, ListOptions};
use skep_image::{Demand, ImageId};
use skep_model::Timestamp;

use super::DiskKeeper;
use crate::member::Member;
use crate::sharing::used_by_services;

/// The tasks that this node should run, their images, and the images that it is ordered to keep.
#[derive(Default)]
pub(super) struct Wanted {
    tasks: BTreeSet<String>,
    images: BTreeSet<ImageId>,
}

impl DiskKeeper {
    /// Returns the demand for each of these images, or `None` if the swarm's services are not known.
    pub(super) async fn demands(&self, images: &BTreeMap<ImageId, Vec<String>>) -> Option<BTreeMap<ImageId, Demand>> {
        let node = self.node.get()?.upgrade()?;
        let of_services = match node.current_member() {
            Some(member) => {
                let names = images.iter().map(|(id, names)| (id.to_string(), names.clone()));
                used_by_services(&member, names.collect()).await?
            }
            None if node.is_outside_swarm() => Vec::new(),
            None => return None,
        };
        let wanted = self.wanted();
        let containers = self.engine.list(ListOptions { all: true });
        let demand = |id| if of_services.contains(id) { Demand::Needed } else { wanted.demand(id, &containers) };
        Some(images.keys().map(|id| (id.clone(), demand(id))).collect())
    }

    /// The assignments may be newer than the view of the manager that answered.
    pub(super) fn wanted(&self) -> Wanted {
        let member: Option<Arc<Member>> = self.node.get().and_then(|node| node.upgrade()?.current_member());
        let Some(assignments) = member.and_then(|member| member.assignments().borrow().clone()) else {
            return Wanted::default();
        };
        let tasks = || assignments.set.tasks.values().filter(|task| task.is_wanted());
        let ordered = assignments.set.images.keys().map(String::as_str);
        let images = tasks().flat_map(|task| task.spec.images()).chain(ordered);
        Wanted {
            tasks: tasks().map(|task| task.id.to_string()).collect(),
            images: images.flat_map(|image| self.engine.images().resolve(image)).collect(),
        }
    }
}

impl Wanted {
    /// Returns the demand of this node's tasks and of these containers for an image.
    pub(super) fn demand(&self, image: &ImageId, containers: &[Arc<ContainerRecord>]) -> Demand {
        if self.images.contains(image) {
            return Demand::Needed;
        }
        let mut last_end: Option<Timestamp> = None;
        for container in containers {
            if container.mounts.iter().any(|mount| mount.kind == "image" && mount.source == image.as_str()) {
                return Demand::Needed;
            }
            if container.image_id != image.as_str() {
                continue;
            }
            let is_of_old_task = container.task.as_ref().is_some_and(|task| !self.tasks.contains(&task.task_id));
            if !is_of_old_task || container.state.status.is_alive() {
                return Demand::Needed;
            }
            last_end = last_end.max(Some(container.state.finished_at.max(container.created_at)));
        }
        last_end.map_or(Demand::Unused, Demand::OldTasks)
    }
}

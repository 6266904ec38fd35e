//! Chooses a node for a task when other services must run on the same node because of an affinity.
//!
//! These other services are the task's *followers*. A node with room for the task and its followers together is
//! preferred. Among nodes that are equal in this respect, the scheduler prefers a node that already runs followers but
//! no task of this service.

use std::cmp::Reverse;

use skep_model::ServiceId;
use skep_model::services::task::Task;
use skep_store::View;

use super::{Outcome, Placer};
use crate::fit::{Load, Relations, Requirements, ServicePlacement};

impl Placer {
    /// Returns `None` if the task has no followers, or if they make no node better than another.
    pub(super) fn with_followers(
        &mut self,
        view: &View,
        placement: &mut ServicePlacement,
        requirements: &Requirements,
        task: &Task,
    ) -> Option<Outcome> {
        let relation = requirements.relation.as_ref().filter(|relation| !relation.followers.is_empty())?;
        let followers = share_of_followers(view, &relation.service);
        let takes_group = |load: &Load| {
            let mut load = load.clone();
            load.reserve(requirements);
            followers.iter().all(|(id, follower, share)| {
                let present = load.tenants.iter().filter(|tenant| *tenant == id).count();
                (present..*share).all(|own| {
                    let fits = follower.refusal(&load, own as u32).is_none();
                    load.reserve(follower);
                    fits
                })
            })
        };
        // In a start-first update, the old task of the slot is about to leave its followers.
        let old = view.tasks_of_service(&task.service_id).filter(|other| other.slot == task.slot && other.is_live());
        let leaving = Vec::from_iter(old.filter_map(|old| self.nodes.position(old.node_id.as_ref()?)));
        let loads = self.nodes.loads().iter().enumerate();
        let fitting = loads.filter(|(node, load)| requirements.refusal(load, placement.own[*node]).is_none());
        let merits = Vec::from_iter(fitting.map(|(node, load)| {
            let keeps_task = placement.own[node] > u32::from(leaving.contains(&node));
            let is_missed = !keeps_task && load.tenants.iter().any(|id| relation.followers.contains(id));
            ((takes_group(load), is_missed), node)
        }));
        let rank = |node: usize| (placement.own[node], self.nodes.loads()[node].total);
        let (merit, node) =
            *merits.iter().min_by_key(|(merit, node)| (placement.failing[*node], Reverse(*merit), rank(*node)))?;
        let makes_a_difference = merits.iter().any(|(other, _)| *other != merit);
        makes_a_difference.then(|| Outcome::Placed(node, self.nodes.place(node, placement, requirements)))
    }
}

/// Returns each follower's requirements, and the number of its tasks for one task of the service. A follower comes
/// before its own followers.
fn share_of_followers(view: &View, service: &ServiceId) -> Vec<(ServiceId, Requirements, usize)> {
    let relations = Relations::of(view);
    let live = |id| view.tasks_of_service(id).filter(|task| task.is_live());
    let own = live(service).count().max(1);
    let mut group = Vec::from_iter(relations.group_of(service));
    group.sort_by_cached_key(|id| Reverse(relations.group_of(id).len()));
    let shares = group.into_iter().filter_map(|id| {
        Some((id.clone(), Requirements::of_task(view, live(id).next()?).ok()?, live(id).count().div_ceil(own)))
    });
    shares.collect()
}

//! Finds the fewest tasks of a lower priority that must be stopped to make room for a waiting task.

use std::cmp::Reverse;
use std::sync::Arc;

use skep_model::nodes::generic::{GenericResource, GenericStock};
use skep_model::nodes::node::NodeState;
use skep_model::services::storage::written_by;
use skep_model::services::task::{Task, TaskState};
use skep_model::{NodeId, ServiceId};
use skep_store::View;

use super::node_loads::{Load, NodeLoads, ServicePlacement};
use super::relations::Relations;
use super::requirements::Requirements;

/// Limit of the sets of one size that the search keeps. Beyond it, the result may have a task too many.
const MAX_ALTERNATIVES: usize = 64;

/// A pod that asks for more kinds of extended resources evicts only for CPU and memory.
const MAX_EXTENDED: usize = 2;

/// Billionths of a core, bytes, and the extended resources that the winner asks for.
type Amount = [i64; 2 + MAX_EXTENDED];

pub(crate) struct Eviction {
    /// Position of the node in [`NodeLoads`].
    pub(crate) node: usize,
    /// Empty if enough tasks are stopping already.
    pub(crate) victims: Vec<Arc<Task>>,
}

impl NodeLoads {
    /// Chooses a node, and keeps the room there for the task. So the victims' replacements cannot take it back.
    pub(crate) fn make_room(
        &mut self,
        view: &View,
        service: &ServiceId,
        placement: &mut ServicePlacement,
        requirements: &Requirements,
        only_on: Option<&NodeId>,
    ) -> Option<Eviction> {
        let relations = Relations::of(view);
        if !relations.may_evict(service) {
            return None;
        }
        let possible = self.loads().iter().enumerate().filter(|(node, load)| {
            let mut emptied = Load { free_nano_cpus: i64::MAX, free_memory_bytes: i64::MAX, ..(*load).clone() };
            if !extended(requirements).is_empty() {
                emptied.generic = Load::empty(&load.node).generic;
            }
            only_on.is_none_or(|only| *only == load.node.id)
                && requirements.refusal(&emptied, placement.own[*node]).is_none()
        });
        let evictions = possible.filter_map(|(node, load)| {
            Some(Eviction { node, victims: self.victims(view, service, requirements, load)? })
        });
        let best = evictions.min_by_key(|Eviction { node, victims }| {
            let highest = victims.iter().map(|task| relations.priority(&task.service_id)).max();
            // For a Kubernetes pod, the victims' priority counts before their number.
            let for_pod = if requirements.pod.is_some() { highest } else { None };
            (for_pod, victims.len(), highest, placement.own[*node])
        })?;
        // A node that a new leader has not heard from may have room, or tasks that are stopping for this one already.
        if !best.victims.is_empty() && view.nodes().any(|node| node.status.state == NodeState::Unknown) {
            return None;
        }
        self.evicted.extend(best.victims.iter().map(|task| task.id.clone()));
        self.place(best.node, placement, requirements);
        Some(best)
    }

    fn victims(
        &self,
        view: &View,
        service: &ServiceId,
        requirements: &Requirements,
        load: &Load,
    ) -> Option<Vec<Arc<Task>>> {
        let relations = Relations::of(view);
        let kinds = extended(requirements);
        let reserved = |task: &Task| {
            let own = task.spec.reserved();
            amount(own.nano_cpus, own.memory_bytes, &GenericStock::of(&task.generic), kinds)
        };
        let wanted = requirements.reserved;
        let wanted = amount(wanted.nano_cpus, wanted.memory_bytes, &GenericStock::of(kinds), kinds);
        let mut lacking = less(wanted, amount(load.free_nano_cpus, load.free_memory_bytes, &load.generic, kinds));
        let mut lower = Vec::new();
        let is_present = |task: &&Arc<Task>| (TaskState::Assigned..=TaskState::Running).contains(&task.status.state);
        for task in view.tasks_of_node(&load.node.id).filter(is_present) {
            if !task.is_wanted() || self.evicted.contains(&task.id) {
                lacking = less(lacking, reserved(task));
            } else if relations.priority(&task.service_id) < relations.priority(service)
                && can_start_elsewhere(task)
                && !relations.group_of(&task.service_id).contains(service)
            {
                lower.push(task);
            }
        }
        lower.sort_by_key(|task| (relations.priority(&task.service_id), Reverse(task.meta.created_at)));
        let amounts = Vec::from_iter(lower.iter().map(|task| reserved(task)));
        let priority_at = |position: usize| lower.get(position).map(|task| relations.priority(&task.service_id));
        // A Kubernetes pod takes from a higher priority only if all lower ones do not make enough room.
        let ends_priority = |count: &usize| requirements.pod.is_some() && priority_at(count - 1) != priority_at(*count);
        let mut counts = (1..lower.len()).filter(ends_priority).chain([lower.len()]);
        let chosen = counts.find_map(|count| fewest(&amounts[..count], lacking))?;
        Some(chosen.into_iter().map(|position| lower[position].clone()).collect())
    }
}

/// A global task has no other node, a job would run twice, and a task with data would wait for its node.
fn can_start_elsewhere(task: &Task) -> bool {
    task.slot.is_some() && task.job_iteration.is_none() && written_by(&task.spec).next().is_none()
}

/// The generic resources for which a task may evict. Docker's tasks have none.
fn extended(requirements: &Requirements) -> &[GenericResource] {
    if requirements.pod.is_some() && requirements.generic.len() <= MAX_EXTENDED { &requirements.generic } else { &[] }
}

fn amount(nano_cpus: i64, memory_bytes: i64, stock: &GenericStock, kinds: &[GenericResource]) -> Amount {
    let of_kind = |position: usize| kinds.get(position).map_or(0, |resource| stock.free(resource.kind()));
    [nano_cpus, memory_bytes, of_kind(0), of_kind(1)]
}

fn less<const N: usize>(lacking: [i64; N], freed: [i64; N]) -> [i64; N] {
    std::array::from_fn(|part| lacking[part].saturating_sub(freed[part]).max(0))
}

/// Returns the positions of the fewest amounts that cover `lacking`. Among equally few, earlier ones are preferred.
fn fewest<const N: usize>(amounts: &[[i64; N]], lacking: [i64; N]) -> Option<Vec<usize>> {
    let nothing = [0; N];
    let is_as_good = |one: [i64; N], other: [i64; N]| less(one, other) == nothing;
    // For each size, the sets that no other set of that size beats, each with what it leaves lacking.
    let mut by_size = vec![vec![(less(lacking, nothing), Vec::new())]];
    let is_solved = |sets: &Vec<([i64; N], Vec<usize>)>| sets.iter().any(|(left, _)| *left == nothing);
    for (position, amount) in amounts.iter().enumerate().filter(|(_, amount)| **amount != nothing) {
        if !by_size.iter().any(is_solved) {
            by_size.push(Vec::new());
        }
        for size in (1..by_size.len()).rev() {
            let (smaller, larger) = by_size.split_at_mut(size);
            let sets = &mut larger[0];
            for (left, chosen) in &smaller[size - 1] {
                let left = less(*left, *amount);
                if !sets.iter().any(|(other, _)| is_as_good(*other, left)) {
                    sets.retain(|(other, _)| !is_as_good(left, *other));
                    sets.push((left, [chosen, &[position][..]].concat()));
                    sets.truncate(MAX_ALTERNATIVES);
                }
            }
        }
    }
    by_size.into_iter().flatten().find(|(left, _)| *left == nothing).map(|(_, chosen)| chosen)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn no_smaller_set_of_victims_makes_room(
            amounts in prop::collection::vec([0..9_i64, 0..9_i64], 0..8),
            lacking in [-3..25_i64, -3..25_i64],
        ) {
            let covers = |set: &Vec<usize>| (0..2).all(|part| set.iter().map(|one| amounts[*one][part]).sum::<i64>() >= lacking[part]);
            let subset = |bits: u32| Vec::from_iter((0..amounts.len()).filter(|one| bits & (1 << one) != 0));
            let smallest = (0..1 << amounts.len()).map(subset).filter(covers).map(|set| set.len()).min();
            let found = fewest(&amounts, lacking);
            prop_assert!(found.iter().all(covers));
            prop_assert_eq!(found.map(|set| set.len()), smallest);
        }
    }
}

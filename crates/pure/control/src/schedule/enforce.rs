//! Removes tasks from nodes that no longer meet the tasks' requirements, like swarmkit's constraint enforcer.
//!
//! This happens when a node's labels, role or address have changed, or when the node has fewer resources than its tasks
//! have reserved. The tasks are rejected, and the restart policy may create replacements on other nodes.
//!
//! The tasks of a global service cannot move, so this module checks only their reservations. `orchestrate` removes such
//! tasks from nodes that no longer meet the constraints.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::nodes::node::{Availability, NodeState};
use skep_model::services::task::{Task, TaskState, TaskStatus};
use skep_model::{NodeId, ServiceId, TaskId};
use skep_store::{Change, View};

use crate::dirty::Dirty;
use crate::fit::{Load, Requirements};
use crate::only_writer::OnlyWriter;
use crate::plan::Plan;
use crate::volumes::stays_for_its_move;

pub(crate) fn enforce_requirements(plan: &mut Plan, dirty: &Dirty) {
    if dirty.everything {
        super::taints::enforce(plan);
        enforce_on(plan, |_| true);
    } else if dirty.volumes {
        // A task may have stayed against its constraints while its data was copied.
        let view = plan.view().clone();
        let tasks = dirty.services.iter().flat_map(|id| view.tasks_of_service(id));
        let has_constraints = |task: &Task| task.spec.placement.as_ref().is_some_and(|it| !it.constraints.is_empty());
        let constrained = tasks.filter(|task| task.is_live() && has_constraints(task));
        let nodes = BTreeSet::from_iter(constrained.filter_map(|task| task.node_id.as_ref()));
        enforce_on(plan, |node| nodes.contains(node));
    }
}

/// Checks only active nodes. A drained one loses its tasks anyway, and a paused one keeps them.
fn enforce_on(plan: &mut Plan, is_concerned: impl Fn(&NodeId) -> bool) {
    let mut known: BTreeMap<(ServiceId, u64), Option<Requirements>> = BTreeMap::new();
    let mut violations: Vec<TaskId> = Vec::new();
    let view = plan.view();
    let active = view.nodes().filter(|node| node.spec.availability == Availability::Active);
    for node in active.filter(|node| node.status.state != NodeState::Down && is_concerned(&node.id)) {
        let mut load = Load::empty(node);
        let mut tasks: Vec<_> =
            view.tasks_of_node(&node.id).filter(|t| t.is_live() && t.status.state >= TaskState::Assigned).collect();
        // The oldest tasks keep their reservations.
        tasks.sort_by_key(|t| (t.meta.created_at, &t.id));
        for task in tasks {
            let key = (task.service_id.clone(), task.spec_version);
            let requirements = known.entry(key).or_insert_with(|| Requirements::of(&task.spec, &[]).ok());
            let fits = requirements.as_ref().is_none_or(|requirements| {
                let may_stay =
                    task.slot.is_none() || requirements.constraints_hold(node) || stays_for_its_move(view, task);
                may_stay && has_room(&load, task, requirements)
            });
            if fits {
                load.add(task);
            } else {
                violations.push(task.id.clone());
            }
        }
    }
    for task_id in violations {
        // For other code a rejected task has ended. A task that must not run twice has only ended when its host says
        // so, so this one is asked to stop.
        if plan.view().task(&task_id).is_some_and(|task| must_not_run_twice(plan.view(), task)) {
            plan.push(Change::SetTaskDesired { task_id, desired_state: TaskState::Shutdown });
            continue;
        }
        let status = TaskStatus {
            state: TaskState::Rejected,
            at: plan.now(),
            message: "task rejected by constraint enforcer".into(),
            error: skep_model::services::task_error::NODE_CHANGED.into(),
            ..plan.view().task(&task_id).map(|t| t.status.clone()).unwrap_or_default()
        };
        plan.push(Change::SetTaskState { task_id, status });
    }
}

fn must_not_run_twice(view: &View, task: &Task) -> bool {
    let writer = view.service(&task.service_id).and_then(|service| OnlyWriter::of(view, service, task));
    task.stop_after().is_some() || writer.is_some()
}

fn has_room(load: &Load, task: &Task, requirements: &Requirements) -> bool {
    requirements.reserved.nano_cpus <= load.free_nano_cpus
        && requirements.reserved.memory_bytes <= load.free_memory_bytes
        && load.generic.clone().take(&task.generic)
}

//! Finds the nodes on which a global service or job should have a task.

use std::collections::BTreeSet;
use std::sync::Arc;

use skep_model::NodeId;
use skep_model::kubernetes::scheduling::TaintEffect;
use skep_model::nodes::node::{Availability, Node, NodeState};
use skep_model::services::service::Service;
use skep_model::services::task::TaskState;
use skep_store::View;

use super::is_barred_migration;
use crate::fit::fits_service;

/// What a node is to a global service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeSlot {
    /// It should have a task of the present template.
    Open,
    /// It keeps the task that it has, and gets no new one: it is paused, or has not reported to this leader yet.
    Frozen,
    /// It is down or drained, has joined after the job began, or was away while a migration ran.
    Closed,
    /// It does not meet the service's constraints, or lacks a device or the address of a published port.
    Unfit,
}

pub(crate) struct NodeSlots<'a> {
    service: &'a Service,
    fits: Box<dyn Fn(&Node) -> bool>,
    /// The nodes that have a task already.
    placed: BTreeSet<&'a NodeId>,
    /// If it is a migration whose deploy is over: the nodes that had a task of it. No other one gets any.
    migrated: Option<BTreeSet<&'a NodeId>>,
}

impl<'a> NodeSlots<'a> {
    pub(crate) fn of(view: &'a View, service: &'a Service) -> Self {
        let tasks = view.tasks_of_service(&service.id);
        let placed = tasks.filter(|task| task.is_live() && task.status.state >= TaskState::Assigned);
        let placed = placed.filter_map(|task| task.node_id.as_ref()).collect();
        let run = || view.tasks_of_service(&service.id).filter(|task| service.is_current(task));
        let is_over = is_barred_migration(view, service) && run().any(|task| task.status.state == TaskState::Complete);
        let migrated = is_over.then(|| run().filter_map(|task| task.node_id.as_ref()).collect());
        Self { service, fits: Box::new(fits_service(&service.spec)), placed, migrated }
    }

    pub(crate) fn on(&self, node: &Arc<Node>) -> NodeSlot {
        // A taint keeps a new pod off the node, and leaves the one that runs there.
        let is_tolerated =
            self.service.spec.task.tolerates(node, TaintEffect::NoSchedule) || self.placed.contains(&node.id);
        let is_too_young = self.service.job_status.is_some_and(|job| node.meta.created_at >= job.last_execution);
        let was_away = self.migrated.as_ref().is_some_and(|nodes| !nodes.contains(&node.id));
        if !is_tolerated || !(self.fits)(node) {
            NodeSlot::Unfit
        } else if is_too_young || was_away || !may_keep(Some(node)) {
            NodeSlot::Closed
        } else if takes_new_tasks(node) {
            NodeSlot::Open
        } else {
            NodeSlot::Frozen
        }
    }
}

/// Whether a node may keep its tasks (the opposite of swarmkit's `InvalidNode`).
pub(crate) fn may_keep(node: Option<&Arc<Node>>) -> bool {
    node.is_some_and(|node| node.status.state != NodeState::Down && node.spec.availability != Availability::Drain)
}

/// Whether a node takes new tasks. A paused one only keeps its own.
pub(crate) fn takes_new_tasks(node: &Arc<Node>) -> bool {
    node.status.state == NodeState::Ready && node.spec.availability == Availability::Active
}

//! Keeps a service on the node where the service last wrote to a bind mount, if its task was the only writer of that
//! folder.
//!
//! On another node, the same path holds an older copy, unless both nodes mount the folder from the same file server.

use std::collections::BTreeSet;

use skep_model::data::volume::mounts::REPLICAS_LABEL;
use skep_model::data::volume::search::SearchOutcome;
use skep_model::services::task::{Task, TaskState};
use skep_model::{NodeId, Timestamp};
use skep_store::View;

use super::holders::{Holders, are_one, names, search_outcome};

/// The node on which a service last wrote to a folder.
#[derive(Clone, Copy)]
pub(super) struct LastWrite<'a> {
    pub(super) node: &'a NodeId,
    /// A time at which the node was in the swarm.
    pub(super) since: Timestamp,
}

/// The nodes that have the files of a folder's last writer, and those that have others at the same path.
pub(super) struct WrittenFolder<'a> {
    view: &'a View,
    path: &'a str,
    writer: &'a NodeId,
    pub(super) current: BTreeSet<NodeId>,
    older: BTreeSet<NodeId>,
}

impl<'a> WrittenFolder<'a> {
    /// `holders` must have the writer's node.
    pub(super) fn of(view: &'a View, path: &'a str, last: LastWrite<'a>, holders: &Holders) -> Self {
        let writer = last.node;
        let own = holders.get(writer).copied().flatten();
        let is_shared = |node: &NodeId, identity: Option<u64>| match own {
            Some(_) => identity == own,
            // Without the writer's answer, only the others can show that the folder comes from a server.
            None => {
                let has_it_too = |(other, found): (&NodeId, &Option<u64>)| other != node && *found == identity;
                matches!(search_outcome(view, node, path), Some(SearchOutcome::FilesOnServer(_)))
                    || (identity.is_some() && holders.iter().any(has_it_too))
            }
        };
        let mut rejoined = holders.clone();
        rejoined.retain(|node, _| {
            is_gone(view, writer)
                && node != writer
                && view.node(node).is_some_and(|new| new.meta.created_at > last.since)
        });
        let has_rejoined = |node: &NodeId| rejoined.contains_key(node) && are_one(&rejoined);
        let is_current = |node: &NodeId| node == writer || is_shared(node, holders[node]) || has_rejoined(node);
        let (current, older) = holders.keys().cloned().partition(is_current);
        Self { view, path, writer, current, older }
    }

    /// Says where the files are, and why another copy does not count.
    pub(super) fn reason(&self) -> String {
        let (view, path) = (self.view, self.path);
        let place = format!("the folder {path} has its files on {}", names(view, self.current.iter()));
        if self.older.is_empty() {
            return place;
        }
        format!("{place} (those on {} may be older)", names(view, self.older.iter()))
    }

    /// The reason why a replica may not join the one that has had the folder to itself.
    pub(super) fn other_writer(&self, task: &Task) -> Option<String> {
        let view = self.view;
        let service = view.service(&task.service_id)?;
        let is_shared = self.current.iter().filter(|node| !is_gone(view, node)).count() > 1;
        if is_shared || service.spec.labels.contains_key(REPLICAS_LABEL) {
            return None;
        }
        let tasks = || view.tasks_of_service(&service.id).filter(|other| other.desired_state != TaskState::Remove);
        let is_there = |other: &Task| other.node_id.as_ref().is_some_and(|node| self.current.contains(node));
        let slots_there = BTreeSet::from_iter(tasks().filter(|other| is_there(other)).map(|other| other.slot));
        let first = tasks().filter(|other| other.is_wanted()).min_by_key(|other| {
            let is_placed = is_there(other);
            (!is_placed, !slots_there.contains(&other.slot), other.slot)
        })?;
        (first.slot != task.slot).then(|| {
            let host = names(view, [self.writer].into_iter());
            format!(
                "{} writes to the folder {} on {host}; set the label {REPLICAS_LABEL}=together if the replicas may \
                 share its files, or =apart for each node's own folder",
                first.slot_name(),
                self.path
            )
        })
    }
}

/// Whether the node cannot return, so that its host would have another id.
fn is_gone(view: &View, node: &NodeId) -> bool {
    view.node(node).is_none_or(|node| node.status.has_left())
}

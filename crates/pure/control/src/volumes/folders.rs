//! Decides whether the bind mounts of tasks allow the tasks' volumes to move to another node. The tasks move with their
//! volumes, but the files in a bind mount stay behind.

use skep_model::NodeId;
use skep_store::View;

use super::copies::Copies;
use super::search;
use super::successors::successors;
use super::uses::Group;

/// The nodes that the folders of a group's tasks allow.
pub(super) struct Folders {
    /// The allowed nodes of each task for whose folders all nodes have answered.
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

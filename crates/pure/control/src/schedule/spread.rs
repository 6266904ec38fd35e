//! The spread strategy: chooses the best of the nodes on which a task fits.
//!
//! Placement preferences (`--placement-pref`) divide the nodes into groups. The strategy first takes the group that has
//! the fewest tasks of the service. In that group it takes the best node, judged first by recent failures and then by
//! the number of tasks.
//!
//! A choice takes logarithmic time in the number of nodes. A pass over all nodes is needed only for a service with
//! preferences, or with more tasks than there are nodes.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ops::Bound;

use skep_model::nodes::generic::GenericResource;
use skep_model::nodes::node::Node;

use crate::fit::{NodeLoads, Requirements, ServicePlacement};

/// Rank of a node; lower is better. It compares recent failures, the service's tasks, all tasks, then the position in
/// `NodeLoads`. All four are packed into one number, 32 bits each, because ranks are computed for many nodes and
/// templates.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank(u128);

impl Rank {
    /// `None` if the node does not fit.
    fn of(nodes: &NodeLoads, placement: &ServicePlacement, requirements: &Requirements, node: usize) -> Option<Self> {
        let (load, own) = (&nodes.loads()[node], placement.own[node]);
        let parts = || [u32::from(placement.failing[node]), own, load.total, u32::try_from(node).unwrap_or(u32::MAX)];
        let fits = requirements.refusal(load, own).is_none();
        fits.then(|| Self(parts().into_iter().fold(0, |rank, part| (rank << 32) | u128::from(part))))
    }

    fn node(self) -> usize {
        (self.0 & u128::from(u32::MAX)) as usize
    }
}

pub(super) enum Candidates {
    /// Nodes without a task of the service rank before all others, so they are taken in the order of `NodeLoads`. Those
    /// up to this bound are taken or do not fit.
    Fresh(Bound<(u32, usize)>),
    Ranked(Branch),
    /// The preferences of one pod decide before the ranks.
    Scored,
}

/// A tree of the nodes by their values of the preferences.
#[derive(Default)]
pub(super) struct Branch {
    /// Number of the service's tasks in this branch, including those on nodes that do not fit.
    tasks: u32,
    children: BTreeMap<String, Branch>,
    /// Children with a node that fits, by number of tasks.
    open: BTreeSet<(u32, String)>,
    /// Nodes that fit: a list while the tree is built, then a heap.
    fitting: Vec<Reverse<Rank>>,
    nodes: BinaryHeap<Reverse<Rank>>,
}

impl Branch {
    /// Builds the tree of all nodes.
    fn root(nodes: &NodeLoads, placement: &ServicePlacement, requirements: &Requirements) -> Self {
        let mut root = Self::default();
        for (node, load) in nodes.loads().iter().enumerate() {
            let values = requirements.preferences.iter().map(|preference| value(preference, &load.node));
            if let Some(leaf) = root.leaf(values, placement.own[node]) {
                leaf.fitting.extend(Rank::of(nodes, placement, requirements, node).map(Reverse));
            }
        }
        root.open();
        root
    }

    /// Returns the branch for these values and adds `tasks` to all branches on the way.
    fn leaf<'a>(&mut self, values: impl Iterator<Item = &'a str>, tasks: u32) -> Option<&mut Self> {
        let mut branch = self;
        branch.tasks += tasks;
        for value in values {
            if !branch.children.contains_key(value) {
                branch.children.insert(value.to_owned(), Self::default());
            }
            branch = branch.children.get_mut(value)?;
            branch.tasks += tasks;
        }
        Some(branch)
    }

    /// Builds the heaps. Called once all nodes are inserted.
    fn open(&mut self) {
        self.nodes = BinaryHeap::from(std::mem::take(&mut self.fitting));
        for (value, child) in &mut self.children {
            child.open();
            if child.has_room() {
                self.open.insert((child.tasks, value.clone()));
            }
        }
    }

    fn has_room(&self) -> bool {
        !self.nodes.is_empty() || !self.open.is_empty()
    }

    /// Takes the best node. `place` enters the task there, and returns the node's new rank if another one fits.
    fn take<T>(&mut self, place: &mut impl FnMut(usize) -> (T, Option<Rank>)) -> Option<T> {
        let placed = if let Some((_, value)) = self.open.pop_first() {
            let child = self.children.get_mut(&value)?;
            let placed = child.take(place)?;
            if child.has_room() {
                self.open.insert((child.tasks, value));
            }
            placed
        } else {
            let mut best = self.nodes.peek_mut()?;
            let (placed, rank) = place(best.0.node());
            match rank {
                Some(rank) => *best = Reverse(rank),
                None => drop(PeekMut::pop(best)),
            }
            placed
        };
        self.tasks += 1;
        Some(placed)
    }
}

impl Candidates {
    pub(super) fn new(nodes: &NodeLoads, placement: &ServicePlacement, requirements: &Requirements) -> Self {
        if requirements.verdicts.as_ref().is_some_and(|verdicts| !verdicts.scores.is_empty()) {
            Self::Scored
        } else if requirements.preferences.is_empty() {
            Self::Fresh(Bound::Unbounded)
        } else {
            Self::Ranked(Branch::root(nodes, placement, requirements))
        }
    }

    /// Chooses a node and adds the task to it. Returns the node's position and the generic resources that the task
    /// gets.
    pub(super) fn next(
        &mut self,
        nodes: &mut NodeLoads,
        placement: &mut ServicePlacement,
        requirements: &Requirements,
    ) -> Option<(usize, Vec<GenericResource>)> {
        if let Self::Scored = self {
            let ranks = (0..nodes.loads().len()).filter_map(|node| Rank::of(nodes, placement, requirements, node));
            let merit = |rank: &Rank| (placement.failing[rank.node()], Reverse(requirements.score(rank.node())), *rank);
            let node = ranks.min_by_key(merit)?.node();
            return Some((node, nodes.place(node, placement, requirements)));
        }
        if let Self::Fresh(after) = self {
            let fits = |node: usize| {
                placement.own[node] == 0
                    && !placement.failing[node]
                    && requirements.refusal(&nodes.loads()[node], 0).is_none()
            };
            if let Some(place) = nodes.order().range((*after, Bound::Unbounded)).copied().find(|(_, node)| fits(*node))
            {
                *after = Bound::Excluded(place);
                return Some((place.1, nodes.place(place.1, placement, requirements)));
            }
            *self = Self::Ranked(Branch::root(nodes, placement, requirements));
        }
        let Self::Ranked(root) = self else { return None };
        root.take(&mut |node| {
            let given = nodes.place(node, placement, requirements);
            ((node, given), Rank::of(nodes, placement, requirements, node))
        })
    }
}

/// Value of a preference on a node: empty if the node lacks the label, or if the preference names no label.
pub(super) fn value<'a>(preference: &str, node: &'a Node) -> &'a str {
    let labels = [("node.labels.", &node.spec.labels), ("engine.labels.", &node.description.engine_labels)];
    let named = |prefix: &str| match preference.get(..prefix.len()) {
        Some(head) if head.eq_ignore_ascii_case(prefix) => Some(&preference[prefix.len()..]),
        _ => None,
    };
    labels.iter().find_map(|(prefix, labels)| labels.get(named(prefix)?)).map_or("", String::as_str)
}

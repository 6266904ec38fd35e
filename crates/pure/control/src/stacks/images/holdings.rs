//! Finds out from the hosts' reports which nodes have an image, and which nodes must get a copy because the image is in
//! no registry.

use std::collections::BTreeMap;

use skep_model::NodeId;
use skep_model::nodes::disk::is_nearly_full;
use skep_model::nodes::node::{Availability, Node, NodeState, Role};
use skep_model::worker::images::{HostImages, ImageState, is_bare_id};
use skep_store::View;

/// Number of nodes that keep an image which no registry has.
const COPIES: usize = 2;

pub(super) struct Holdings<'a> {
    view: &'a View,
    /// The reports of all nodes, by the image's name.
    states: BTreeMap<&'a str, BTreeMap<&'a NodeId, (&'a Node, &'a ImageState)>>,
}

pub(super) fn is_up(node: &Node) -> bool {
    node.status.state != NodeState::Down
}

impl<'a> Holdings<'a> {
    pub(super) fn of(view: &'a View) -> Self {
        let mut states: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for report in view.all::<HostImages>() {
            let Some(node) = report.name.parse().ok().and_then(|id| view.node(&id)) else { continue };
            for (image, state) in &report.spec.images {
                states.entry(image.as_str()).or_default().insert(&node.id, (&**node, state));
            }
        }
        Self { view, states }
    }

    fn reports(&self, image: &str) -> impl Iterator<Item = (&'a Node, &'a ImageState)> + use<'a, '_> {
        self.states.get(image).into_iter().flat_map(|by_node| by_node.values().copied())
    }

    fn state(&self, node: &Node, image: &str) -> Option<&'a ImageState> {
        Some(self.states.get(image)?.get(&node.id)?.1)
    }

    /// The nodes that have reported the image, also those that are down.
    pub(super) fn holders(&self, image: &str) -> impl Iterator<Item = &'a Node> + use<'a, '_> {
        self.reports(image).filter(|(_, state)| state.is_held()).map(|(node, _)| node)
    }

    pub(super) fn has(&self, node: &Node, image: &str) -> bool {
        self.state(node, image).is_some_and(ImageState::is_held)
    }

    /// Returns the reason why the node could not get the image, in this attempt or a later one.
    pub(super) fn failure(&self, node: &Node, image: &str, since_attempt: u64) -> Option<&'a str> {
        match self.state(node, image)? {
            ImageState::Failed { attempt, reason } => (*attempt >= since_attempt).then_some(reason.as_str()),
            ImageState::Present | ImageState::Unpublished => None,
        }
    }

    /// Whether the image is known to exist only on nodes.
    pub(super) fn is_unpublished(&self, image: &str) -> bool {
        is_bare_id(image) || self.reports(image).any(|(_, state)| *state == ImageState::Unpublished)
    }

    /// Returns the nodes that must fetch an unpublished image, so that [`COPIES`] nodes that are up have it.
    ///
    /// A node that has failed keeps its order, or it would forget the failure and be chosen again. The next node is
    /// asked, too, unless there is no known copy to fetch.
    pub(super) fn copiers(&self, image: &str) -> Vec<&'a Node> {
        let held = self.holders(image).filter(|node| is_up(node)).count();
        if held >= COPIES || !self.is_unpublished(image) {
            return Vec::new();
        }
        let nodes = self.view.nodes().map(|node| &**node);
        let mut candidates = Vec::from_iter(nodes.filter(|node| is_up(node) && !is_nearly_full(node)));
        candidates.retain(|node| !self.has(node, image));
        // Managers come first, because they take the builds and files of a deploy, and so often have the image.
        candidates
            .sort_by_key(|node| (node.spec.role != Role::Manager, node.spec.availability != Availability::Active));
        let mut copiers = Vec::new();
        let mut expected = held;
        for node in candidates {
            if expected == COPIES {
                break;
            }
            copiers.push(node);
            expected += usize::from(held == 0 || self.failure(node, image, 0).is_none());
        }
        copiers
    }
}

//! Plans image builds for a swarm whose nodes have different CPU architectures.
//!
//! Nothing is emulated: one node of each architecture builds, and each node is sent only the image for its own
//! architecture.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_model::NodeId;
use skep_model::nodes::disk::is_nearly_full;
use skep_model::nodes::node::{Availability, BUILDER_LABEL, Node, NodeState, Role, normal_architecture};
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::{Placement, Task, TaskSpec};
use skep_model::worker::images::BuildHost;
use skep_store::View;

use crate::fit::fits_service;

/// Another node builds only if it has this much more free memory. The asked one needs no transfer of the sources, and
/// has the cache mounts of its last build.
const WORTHWHILE_BYTES: u64 = 1 << 30;

/// Chooses a node for each architecture on which these services may run. `asked` is the manager that has the request.
/// It builds what no ready node may run. `free_memory` has the nodes that have been measured.
pub fn build_hosts(
    view: &View,
    asked: &NodeId,
    free_memory: &BTreeMap<NodeId, u64>,
    services: &BTreeMap<String, Placement>,
) -> Vec<BuildHost> {
    let architecture = |node: &Node| normal_architecture(&node.description.architecture);
    let nodes = Vec::from_iter(
        view.nodes().map(|node| &**node).filter(|node| node.id == *asked || node.status.state == NodeState::Ready),
    );
    let mut runners = BTreeSet::new();
    let mut by_architecture = BTreeMap::<String, BTreeSet<String>>::new();
    for (name, placement) in services {
        let mut spec = ServiceSpec::default();
        spec.task.placement = Some(placement.clone());
        let fits = fits_service(&spec);
        let mut fitting = Vec::from_iter(nodes.iter().filter(|node| fits(node)));
        if fitting.is_empty() {
            fitting.extend(nodes.iter().find(|node| node.id == *asked));
        }
        for node in fitting {
            runners.insert(&node.id);
            by_architecture.entry(architecture(node)).or_default().insert(name.clone());
        }
    }
    // A builder sees the sources and decides what the others run, so trust counts before room.
    let rank = |node: &&&Node| {
        let is_builder = node.spec.labels.get(BUILDER_LABEL).is_some_and(|value| value == "true");
        let is_asked = node.id == *asked;
        let is_trusted = is_builder || is_asked || node.role == Role::Manager;
        let is_in_service = is_asked || is_builder || node.spec.availability == Availability::Active;
        // Without the asked node's own figure, no other is known to have more.
        let measured = free_memory.get(&node.id).filter(|_| free_memory.contains_key(asked));
        let room = measured.map_or(0, |bytes| *bytes) + if is_asked { WORTHWHILE_BYTES } else { 0 };
        (is_trusted, is_in_service, !is_nearly_full(node), is_builder, room, runners.contains(&node.id))
    };
    let may_build =
        |node: &&&Node| node.id == *asked || node.spec.labels.get(BUILDER_LABEL).is_none_or(|value| value != "false");
    let hosts = by_architecture.into_iter().filter_map(|(wanted, services)| {
        let builder = nodes.iter().filter(|node| architecture(node) == wanted).filter(may_build).max_by_key(rank)?;
        let node = (builder.id != *asked).then(|| builder.id.to_string());
        Some(BuildHost { architecture: wanted, node, hostname: builder.description.hostname.clone(), services })
    });
    hosts.collect()
}

/// The task as its node gets it.
pub(crate) fn for_its_node(view: &View, task: &Arc<Task>) -> Arc<Task> {
    let mut task = task.clone();
    if task.spec.containers().any(|container| container.extras.as_ref().is_some_and(|extras| !extras.builds.is_empty()))
        && let Some(node) = task.node_id.as_ref().and_then(|id| view.node(id))
    {
        let spec = Arc::make_mut(&mut Arc::make_mut(&mut task).spec);
        for (_, container) in spec.containers_mut() {
            container.image = container.image_for(&node.description.architecture).to_owned();
            container.extras.iter_mut().for_each(|extras| extras.builds.clear());
        }
    }
    task
}

/// Whether `image` is the build of one of the containers for another architecture than the node's.
pub(crate) fn is_for_others(spec: &TaskSpec, image: &str, node: &Node) -> bool {
    spec.containers().any(|container| {
        container.builds().any(|(_, build)| build == image)
            && container.image_for(&node.description.architecture) != image
    })
}

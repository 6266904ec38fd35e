//! Decides from which other nodes a host fetches an image or a cached build step (ADR 0019).

use skep_model::containers::reference::Reference;
use skep_model::nodes::node::{BUILDER_LABEL, Node, Role};
use skep_model::{NodeId, Timestamp};
use skep_store::View;

/// Digests prove the content of an image. They prove neither what a name means nor what a step results in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trust {
    Nothing,
    /// Names without a registry's host, unless a node with more trust has the name.
    PlainNames,
    Everything,
}

pub fn trust(node: &Node) -> Trust {
    match (node.spec.labels.get(BUILDER_LABEL).map(String::as_str), node.spec.role) {
        (Some("true"), _) | (None, Role::Manager) => Trust::Everything,
        (None, Role::Worker) => Trust::PlainNames,
        (Some(_), _) => Trust::Nothing,
    }
}

/// Chooses among the images that nodes have by one name, each with the time at which it got that name.
pub fn choose_image<T>(name: &Reference, offers: impl Iterator<Item = (Trust, Timestamp, T)>) -> Option<T> {
    let needed = if name.domain == "docker.io" { Trust::PlainNames } else { Trust::Everything };
    offers.filter(|offer| offer.0 >= needed).max_by_key(|offer| (offer.0, offer.1)).map(|offer| offer.2)
}

/// Returns the digest to which the node's newest task with this tag is pinned. The node knows it already.
pub fn pin_of_own_task(view: &View, node_id: &NodeId, name: &Reference) -> Option<String> {
    let tasks = view.tasks_of_node(node_id);
    let pins = tasks.flat_map(|task| {
        let images = task.spec.named_images().filter_map(|image| image.parse::<Reference>().ok());
        let same = images.filter(|image| image.name() == name.name() && image.tag_or_latest() == name.tag_or_latest());
        same.filter_map(move |image| Some((task.meta.created_at, image.digest?)))
    });
    pins.max().map(|(_, digest)| digest)
}

/// Returns the hosts to ask for an image, best first.
///
/// Hosts that have the image rank first, then those that are getting it, by the time at which they began. They form a
/// binary tree whose root has one child, so no host sends the image more than twice. A host waits only for lower
/// ranks, so none waits for itself.
pub fn sources(own: &(Timestamp, NodeId), mut others: Vec<(Timestamp, NodeId)>) -> Vec<NodeId> {
    others.retain(|other| other < own);
    others.sort();
    // After the parent come the ranks below it, which are further along.
    let parent = others.len() / 2;
    others.get_mut(..=parent).unwrap_or_default().reverse();
    others.into_iter().map(|(_, node)| node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_origin_sends_an_image_once_and_no_host_more_than_twice() {
        let all: Vec<_> = (0..50).map(|rank| (Timestamp(rank), NodeId::from_bits(rank as u128))).collect();
        let lists: Vec<_> = all.iter().map(|own| sources(own, all.clone())).collect();
        for (rank, (_, node)) in all.iter().enumerate() {
            assert_eq!(lists[rank].len(), rank, "every lower rank is a fallback, and no other");
            assert!(lists.iter().filter(|list| list.first() == Some(node)).count() <= 2.min(rank + 1));
        }
    }

    #[test]
    fn a_worker_cannot_replace_a_managers_image_or_speak_for_a_registry() {
        let choose = |name: &str, offers: &[(Trust, i64)]| {
            choose_image(&name.parse().unwrap(), offers.iter().map(|&(trust, time)| (trust, Timestamp(time), time)))
        };
        assert_eq!(choose("app", &[(Trust::PlainNames, 9), (Trust::Everything, 2), (Trust::Everything, 1)]), Some(2));
        assert_eq!(choose("app", &[(Trust::PlainNames, 1), (Trust::Nothing, 2)]), Some(1));
        assert_eq!(choose("example.com/app", &[(Trust::PlainNames, 1)]), None);
    }
}

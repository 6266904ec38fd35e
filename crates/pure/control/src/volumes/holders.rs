//! Reads from the hosts' reports which nodes have files in a volume or in the host folder of a bind mount.

use std::collections::BTreeMap;

use skep_model::data::volume::mounts::is_within;
use skep_model::data::volume::search::SearchOutcome;
use skep_model::data::volume::{LocalVolume, Volume};
use skep_model::nodes::node::Node;
use skep_model::services::storage::data_folder;
use skep_model::services::task::Mount;
use skep_model::{NodeId, ServiceId};
use skep_store::View;

use super::record::{report, reports};

/// Nodes that have files, each with a number that those have in common that share one folder.
pub(super) type Holders = BTreeMap<NodeId, Option<u64>>;

/// The nodes that have files at the subject. Copies from an earlier epoch of a recorded volume are outdated, and do not
/// count.
pub(super) fn holders(view: &View, subject: &str) -> Holders {
    let own_id = view.get::<Volume>(subject).map(|volume| &volume.spec.id);
    let is_filled =
        |copy: &LocalVolume| !copy.is_empty && copy.marker.as_ref().is_none_or(|marker| Some(&marker.id) != own_id);
    let holders = reports(view).filter_map(|(node, report)| match search_outcome(view, node, subject) {
        Some(SearchOutcome::Files(identity) | SearchOutcome::FilesOnServer(identity)) => {
            Some((node.clone(), Some(identity)))
        }
        Some(SearchOutcome::LeftByCompose) => Some((node.clone(), None)),
        Some(SearchOutcome::Nothing | SearchOutcome::Unreadable) | None => {
            report.volumes.get(subject).is_some_and(is_filled).then(|| (node.clone(), None))
        }
    });
    holders.collect()
}

/// The holders whose files may be the data of the services `users`. Constraints choose among several. If they exclude
/// all, each copy counts that is not another service's own.
pub(super) fn candidates(
    view: &View,
    subject: &str,
    holders: Holders,
    fits: &impl Fn(&Node) -> bool,
    users: &[&ServiceId],
) -> Holders {
    let (fitting, mut others): (Holders, Holders) =
        holders.into_iter().partition(|(node, _)| view.node(node).is_some_and(|node| fits(node)));
    if !fitting.is_empty() {
        return fitting;
    }
    let shows_it =
        |mount: &Mount| mount.source == subject || data_folder(mount).is_some_and(|path| is_within(&path, subject));
    others.retain(|node, _| {
        let had_it = view.tasks_of_node(node).filter(|task| task.spec.mounts().any(shows_it));
        let (own, foreign): (Vec<_>, Vec<_>) = had_it.partition(|task| users.contains(&&task.service_id));
        !own.is_empty() || !foreign.iter().any(|task| task.is_wanted())
    });
    others
}

pub(super) fn search_outcome(view: &View, node: &NodeId, subject: &str) -> Option<SearchOutcome> {
    report(view, node)?.found.get(subject).map(|answer| answer.search_outcome)
}

/// Whether all holders have the very same files.
pub(super) fn are_one(holders: &Holders) -> bool {
    let mut identities = holders.values();
    let first = identities.next();
    identities.all(|identity| identity.is_some() && Some(identity) == first)
}

pub(super) fn names<'a>(view: &View, nodes: impl Iterator<Item = &'a NodeId>) -> String {
    let mut names = Vec::from_iter(nodes.map(|node| match view.node(node) {
        Some(_) => view.node_name(node),
        None => format!("the removed node {node}"),
    }));
    names.sort();
    names.join(" and ")
}

//! Safety checks for commands that could lose writes to a replicated volume, which has a copy on each of two nodes
//! (ADR 0054).
//!
//! The commands are: making one of the two copies the live copy, removing a node that holds a copy, and demoting a
//! manager that the failover depends on.

use skep_model::NodeId;
use skep_model::data::volume::replication::labels::COPIES_LABEL;
use skep_model::data::volume::replication::{BlockCopy, CopyContent, DiskState, Pair, PairPhase, PairSide, PeerLink};
use skep_model::data::volume::{HostVolumes, Volume};
use skep_model::nodes::node::{Node, Role};
use skep_model::resource::Stored;
use skep_store::View;

use super::volume_facts::list;
use crate::block_copies::{MANAGERS_NEEDED, advice_on_mute_home, copy_of, goes_on_by_itself, report};

/// The host's newest block copy of the volume that is not set aside, or the one with `key`.
pub(in crate::kinds) fn live_copy<'a>(
    report: &'a HostVolumes,
    name: &'a str,
    key: Option<&str>,
) -> Option<(&'a String, &'a BlockCopy)> {
    let live = report
        .block_copies_of(name)
        .filter(|(_, copy)| copy.note.set_aside_at.is_none() && copy.note.content == CopyContent::Data);
    live.filter(|(own, _)| key.is_none_or(|key| key == *own)).max_by_key(|(_, copy)| copy.note.epoch)
}

/// The reason why a copy is no state of the volume, as the rest of a sentence.
pub(in crate::kinds) fn flaw(copy: &BlockCopy) -> Option<&'static str> {
    match copy.device?.disk {
        DiskState::Behind => Some("has not caught up, so it is no state of the volume"),
        DiskState::Failed => Some("is on a disk that has failed"),
        DiskState::Consistent | DiskState::UpToDate => None,
    }
}

/// Returns the node of the pair that a promotion means. An empty `node` stands for either. A whole copy is newer than
/// the standby, and so goes before it.
pub(crate) fn meant_node<'a>(view: &'a View, name: &str, node: &str) -> Option<&'a NodeId> {
    let status = view.get::<Volume>(name)?.status;
    let is_named = |side: &PairSide| node.is_empty() || view.find_node(node).is_ok_and(|found| found.id == side.node);
    let is_whole = |side: &PairSide| copy_of(view, side).is_some_and(|copy| flaw(copy).is_none());
    let up = status.replication.pair.as_ref()?.sides().filter(|side| is_named(side) && !view.is_node_lost(&side.node));
    let best = up.min_by_key(|side| !is_whole(side))?;
    (is_whole(best) || status.standby.is_none()).then_some(&best.node)
}

/// Whether the home's copy completes no writes, although the host may still list the volume.
pub(in crate::kinds) fn is_home_stalled(view: &View, volume: &Stored<'_, Volume>) -> bool {
    let Some(report) = volume.status.home.node().and_then(|home| report(view, home)) else { return false };
    live_copy(report, volume.name, None)
        .is_some_and(|(_, copy)| !copy.device.is_some_and(|device| device.is_writable()))
}

/// Refuses a promotion while a copy may be written, or while the leader needs no help.
pub(in crate::kinds) fn check_is_stuck(view: &View, volume: &Stored<'_, Volume>) -> Result<(), String> {
    let (name, replication) = (volume.name, &volume.status.replication);
    let mut is_record_outdated = false;
    for node in view.nodes() {
        let Some((_, copy)) = report(view, &node.id).and_then(|report| live_copy(report, name, None)) else { continue };
        is_record_outdated |= copy.note.id == volume.spec.id && copy.note.epoch > replication.epoch;
        let is_written =
            copy.device.is_some_and(|device| matches!(device.link, PeerLink::Up { is_peer_primary: true, .. }));
        if is_written && !view.is_node_lost(&node.id) {
            return Err(format!(
                "the copy on {} is still connected to a host that may write to it; {}",
                node.description.hostname,
                advice_on_mute_home(copy.device.is_some_and(|device| device.disk.is_whole()))
            ));
        }
    }
    if !is_record_outdated && replication.pair.as_ref().is_some_and(|pair| goes_on_by_itself(view, pair)) {
        return Err(format!("it goes on by itself, with every write; see `skep volume inspect {name}`"));
    }
    Ok(())
}

fn names_of_pairs(view: &View, holds: impl Fn(&Pair) -> bool) -> Option<String> {
    let volumes = view.all::<Volume>().filter(|volume| volume.status.replication.pair.as_deref().is_some_and(&holds));
    Some(list(volumes.map(|volume| volume.name.to_owned()))).filter(|names| !names.is_empty())
}

/// Whether both nodes are up, and the second has every write.
pub(in crate::kinds) fn can_hand_over(view: &View, pair: &Pair) -> bool {
    pair.phase == PairPhase::InSync && pair.sides().all(|side| !view.is_node_lost(&side.node))
}

/// The reasons why a node with block copies is removed only with `--force`.
pub(in crate::kinds) fn objections_to_removal(view: &View, node: &Node) -> Vec<String> {
    objection_of_homes(view, node).into_iter().chain(objection_of_seconds(view, node)).collect()
}

fn objection_of_homes(view: &View, node: &Node) -> Option<String> {
    let names = names_of_pairs(view, |pair| pair.home.node == node.id && can_hand_over(view, pair))?;
    Some(format!(
        "{} is the home of {names}. Drain it first, so that the second copy takes over",
        node.description.hostname
    ))
}

/// The second copy may be the best that is left.
fn objection_of_seconds(view: &View, node: &Node) -> Option<String> {
    let is_in_doubt = |pair: &Pair| pair.phase.is_undecided() || view.is_node_lost(&pair.home.node);
    let names = names_of_pairs(view, |pair| pair.second_node() == Some(&node.id) && is_in_doubt(pair))?;
    Some(format!(
        "{} has the second copy of {names}, which may be needed to go on. See `skep volume inspect`, or use `--force`",
        node.description.hostname
    ))
}

/// The reason why a manager must stay one. One that is down is no help to the others, so it may go.
pub(in crate::kinds) fn objection_to_demotion(view: &View, node: &Node) -> Option<String> {
    let managers = view.nodes().filter(|node| node.spec.role == Role::Manager);
    let others = Vec::from_iter(managers.map(|manager| &manager.id).filter(|id| **id != node.id));
    if others.len() + 1 != MANAGERS_NEEDED || view.is_node_lost(&node.id) {
        return None;
    }
    let names = names_of_pairs(view, |pair| pair.sides().any(|side| others.contains(&&side.node)))?;
    Some(format!(
        "without the manager {}, the loss of a copy of {names} could also end the quorum, and the other copy could \
         not go on. Promote another node first, or set {COPIES_LABEL}=1",
        view.node_name(&node.id)
    ))
}

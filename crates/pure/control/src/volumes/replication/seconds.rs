//! Chooses the node for the second copy of a replicated volume.

use std::time::Duration;

use skep_access::block_copies::{address, unfit_for_copies};
use skep_model::data::volume::replication::{Pair, PairPhase, PairSide};
use skep_model::data::volume::{SPENT_KEPT, SpentCopy};
use skep_model::nodes::node::NodeState;
use skep_model::{NodeId, Timestamp};
use skep_store::View;

use crate::fit::Destinations;
use crate::plan::Plan;
use crate::volumes::folders::Folders;
use crate::volumes::pairs::host_problem;
use crate::volumes::record::{Record, Records};
use crate::volumes::standby;
use crate::volumes::uses::{Group, can_keep};

/// Time for which the second copy may be away before another node gets a new one. It is enough for a reboot.
const OUTAGE_AWAITED: Duration = Duration::from_mins(3);
/// Number of failed attempts to catch up after which the copy is made anew.
const MOST_FAILED_JOINS: u32 = 4;
/// Most copies on one host. Any two hosts then have a free port in common.
pub(super) const MOST_COPIES: usize = 60;

/// Returns the node that is to get a new second copy, in place of the present one.
pub(super) fn successor(
    plan: &mut Plan,
    records: &Records,
    group: &Group<'_>,
    volume: &Record,
    pair: &Pair,
) -> Option<NodeId> {
    let view = &plan.view().clone();
    if let Some(moving) = &volume.status.moving {
        return (Some(&moving.to) != pair.second_node()).then(|| moving.to.clone());
    }
    let requested = volume.status.replication.requested?;
    let best = || candidates(view, records, group, pair).into_iter().find(|node| Some(node) != pair.second_node());
    let Some((second, node)) = pair.second.as_ref().and_then(|second| Some((second, view.node(&second.node)?))) else {
        return best();
    };
    if pair.phase != PairPhase::Alone {
        // DRBD has only two copies, so one is left while another is made.
        return if can_keep(group)(node) || requested.needs_both { None } else { best() };
    }
    if pair.failed_joins >= MOST_FAILED_JOINS {
        // DRBD refuses a peer whose generations it no longer knows, so the same node may do with a new copy.
        // A copy that is new already gets more attempts, since the fault is more likely in the network.
        let is_hopeless = pair.replaced.is_empty() || pair.failed_joins >= 2 * MOST_FAILED_JOINS;
        return best().or_else(|| (is_hopeless && node.status.state == NodeState::Ready).then(|| node.id.clone()));
    }
    let is_away = view.is_node_lost(&node.id)
        || host_problem(view, &volume.name, second).is_some()
        || address(view, &node.id).is_err();
    let is_given_up = is_away && plan.has_come(plan.at_the_latest(pair.since).plus(OUTAGE_AWAITED));
    if is_given_up || node.status.has_left() || !can_keep(group)(node) { best() } else { None }
}

/// The nodes that could take over, the best first. The volumes of a group keep their second copies together.
fn candidates(view: &View, records: &Records, group: &Group<'_>, pair: &Pair) -> Vec<NodeId> {
    let members = group.names.iter().filter_map(|name| records.get(name)?.status.replication.pair.as_ref());
    let of_members = Vec::from_iter(members.filter_map(|member| member.second_node()));
    let folders = Folders::of(view, group, Some(&pair.home.node));
    let mut nodes = standby::ranked(view, group, &pair.home.node, &mut Destinations::new(view));
    nodes.retain(|node| unfit_for_copies(view, node).is_none() && copies_on(records, node) < MOST_COPIES);
    nodes.sort_by_cached_key(|node| {
        (!of_members.contains(&node), folders.refusal(node).is_some(), copies_on(records, node))
    });
    nodes
}

fn copies_on(records: &Records, node: &NodeId) -> usize {
    let pairs = records.iter().filter_map(|volume| volume.status.replication.pair.as_ref());
    pairs.filter(|pair| pair.sides().any(|side| side.node == *node)).count()
}

/// Orders a new second copy. The old one is kept until the new one is in sync, or for a day.
pub(super) fn replace(volume: &mut Record, pair: &mut Pair, node: NodeId, now: Timestamp) {
    let key = volume.spec.marker(volume.status.next_epoch()).key();
    let spent = &mut volume.status.spent;
    pair.replaced.retain(|old| spent.iter().any(|copy| copy.key == old.key));
    if let Some(old) = pair.second.replace(PairSide { node, key }) {
        spent.push(SpentCopy::new(old.node.clone(), old.key.clone(), Some(now.plus(SPENT_KEPT))));
        volume.status.replication.supersede([old.key.clone()]);
        pair.replaced.push(old);
    }
    pair.failed_joins = 0;
}

/// The reason why no node can get the second copy.
pub(super) fn reason_for_none(view: &View, records: &Records, group: &Group<'_>, pair: &Pair) -> Option<String> {
    if !candidates(view, records, group, pair).is_empty() {
        return None;
    }
    let home = &pair.home.node;
    let fits = can_keep(group);
    let others = || view.nodes().filter(|node| node.id != *home && fits(node) && !node.status.has_left());
    let down = others().find(|node| view.is_down(&node.id) && unfit_for_copies(view, &node.id).is_none());
    let reason = match down {
        Some(node) => Some(format!("{} is down; bring it back", node.description.hostname)),
        None => others().find_map(|node| unfit_for_copies(view, &node.id)),
    };
    let reason =
        reason.unwrap_or_else(|| "add one that is up, has room and meets the constraints of its services".to_owned());
    Some(format!("no node beside {} can keep a copy: {reason}", view.node_name(home)))
}

//! Decides whether a group of volumes has to move, and to which node.

use skep_access::block_copies::unfit_for_copies;
use skep_model::NodeId;
use skep_model::data::volume::MoveCause;
use skep_model::nodes::node::Availability;
use skep_store::View;

use crate::fit::Destinations;
use crate::volumes::folders::Folders;
use crate::volumes::record::{Record, is_ready, report, too_old};
use crate::volumes::uses::{Group, can_keep, reason_to_stay_apart};

pub(in crate::volumes) enum Verdict {
    /// The group is on one node, and may stay there.
    Stay,
    /// A home has yet to report.
    Wait,
    /// The group should move, and cannot for this reason.
    Impossible(String),
    Move(NodeId, MoveCause),
}

/// `volumes` are those of the group that have a home.
pub(in crate::volumes) fn choose(
    view: &View,
    group: &Group<'_>,
    volumes: &[Record],
    destinations: &mut Destinations<'_>,
) -> Verdict {
    let requested = volumes.iter().find_map(|volume| volume.spec.move_to.as_ref());
    let gathering_place = requested.or_else(|| best_home(view, group, volumes));
    let leaving: Vec<&Record> = volumes.iter().filter(|volume| volume.status.home.node() != gathering_place).collect();
    if leaving.is_empty() {
        return Verdict::Stay;
    }
    if let Some(reason) = leaving.iter().find_map(|volume| volume.tie_to_host()) {
        return Verdict::Impossible(reason);
    }
    if let Some(verdict) = leaving.iter().find_map(|volume| source_problem(view, volume)) {
        return verdict;
    }
    if requested.is_none()
        && let Some(reason) = reason_to_stay_apart(group)
    {
        return Verdict::Impossible(reason.to_owned());
    }
    // The copying may begin before the nodes have answered. It stops no task until they have.
    let folders = Folders::of(view, group, None);
    let pairs = Vec::from_iter(leaving.iter().filter_map(|volume| volume.status.replication.pair.as_ref()));
    let lacks_a_copy = |node: &NodeId| pairs.iter().any(|pair| pair.second_node() != Some(node));
    let unfit = |node: &NodeId| if lacks_a_copy(node) { unfit_for_copies(view, node) } else { None };
    let Some(to) = gathering_place else {
        // A node that has failed may fail again, so each attempt tries the next.
        let attempts = volumes.iter().filter_map(|volume| Some(volume.status.failure.as_ref()?.attempts)).max();
        let mut nodes = destinations.ranked(&group.slots());
        nodes.retain(|node| report(view, node).is_some() && !would_strand(view, group, volumes, node));
        let refusal = |node: &NodeId| folders.refusal(node).or_else(|| unfit(node));
        let first_refusal = nodes.iter().find_map(refusal);
        nodes.retain(|node| refusal(node).is_none());
        // A node that has the second copies takes over without copying.
        if !nodes.iter().all(lacks_a_copy) {
            nodes.retain(|node| !lacks_a_copy(node));
        }
        // The standby would have to make way, and leave the volume without one during the move.
        nodes.sort_by_key(|node| volumes.iter().filter_map(Record::standby).any(|(standby, _)| standby == node));
        return match nodes.into_iter().cycle().nth(attempts.unwrap_or(0) as usize % 1024) {
            Some(to) => Verdict::Move(to, cause_of_leaving(view, volumes)),
            None => Verdict::Impossible(
                first_refusal.unwrap_or_else(|| "no other node can run all services that use it".to_owned()),
            ),
        };
    };
    let is_home_already = leaving.len() < volumes.len();
    let refusal = if is_home_already { None } else { destinations.refusal(&group.slots(), to) };
    let target = view.node_name(to);
    match refusal {
        _ if view.is_node_lost(to) => Verdict::Impossible(format!("{target} is down")),
        _ if !is_ready(view, to) => Verdict::Wait,
        _ if report(view, to).is_none() => Verdict::Impossible(too_old(&target)),
        _ if let Some(reason) = unfit(to) => Verdict::Impossible(reason),
        Some(refusal) => Verdict::Impossible(format!("{target} cannot run {refusal}")),
        // Such a move would count as outdated at once, and begin again.
        None if !view.node(to).is_some_and(|node| can_keep(group)(node)) => {
            Verdict::Impossible(format!("{target} is drained, or does not meet the constraints of its services"))
        }
        None if would_strand(view, group, volumes, to) => {
            Verdict::Impossible(format!("{target} is paused; make it active"))
        }
        None if let Some(reason) = folders.refusal(to) => {
            Verdict::Impossible(format!("its tasks could not start on {target}: {reason}, and folders do not move"))
        }
        None => Verdict::Move(to.clone(), if requested.is_some() { MoveCause::Request } else { MoveCause::Companion }),
    }
}

/// The home with the most data, among those that can keep the group; one with a folder of the host comes first, and
/// then one to which the others can hand over. Volumes that no service uses stay where they are.
pub(super) fn best_home<'a>(view: &View, group: &Group<'_>, volumes: &'a [Record]) -> Option<&'a NodeId> {
    let can_keep = can_keep(group);
    let has_all = |node: &NodeId| volumes.iter().all(|volume| has_valid_copy(volume, node));
    let weight = |volume: &Record| {
        (volume.tie_to_host().is_some(), volume.status.home.node().is_some_and(has_all), volume.bytes(view))
    };
    let homes = volumes.iter().filter_map(|volume| Some((weight(volume), volume.status.home.node()?)));
    let fitting = homes.filter(|(_, home)| group.uses.is_empty() || view.node(home).is_some_and(|node| can_keep(node)));
    fitting.max().map(|(_, home)| home)
}

fn has_valid_copy(volume: &Record, node: &NodeId) -> bool {
    let in_sync = volume.status.replication.pair.as_ref().filter(|pair| pair.phase.has_both());
    volume.status.home.node() == Some(node) || in_sync.is_some_and(|pair| pair.second_node() == Some(node))
}

/// Whether a move would stop the group's tasks for a paused node, which starts no others. A group that has data there
/// depends on that node anyway.
pub(super) fn would_strand(view: &View, group: &Group<'_>, volumes: &[Record], to: &NodeId) -> bool {
    let is_paused = view.node(to).is_some_and(|node| node.spec.availability == Availability::Pause);
    is_paused && !group.slots().is_empty() && volumes.iter().all(|volume| volume.status.home.node() != Some(to))
}

/// Returns `None` if the volume's home can send it.
fn source_problem(view: &View, volume: &Record) -> Option<Verdict> {
    if volume.status.replication.is_finishing_conversion() {
        return Some(Verdict::Wait);
    }
    let reason = volume.out_of_hand(view)?;
    let is_silent = volume.status.home.node().is_some_and(|home| !view.is_node_lost(home) && !is_ready(view, home));
    Some(if is_silent { Verdict::Wait } else { Verdict::Impossible(reason) })
}

fn cause_of_leaving(view: &View, volumes: &[Record]) -> MoveCause {
    let mut homes = volumes.iter().filter_map(|volume| view.node(volume.status.home.node()?));
    let is_drained = homes.any(|home| home.spec.availability == Availability::Drain);
    if is_drained { MoveCause::Drain } else { MoveCause::Constraint }
}

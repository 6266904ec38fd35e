//! Queries about replicated volumes (ADR 0054): which nodes can keep a copy, and what the nodes report about their
//! copies. Admission, the leader and the list commands all use them.

use std::net::Ipv4Addr;

use skep_model::NodeId;
use skep_model::data::volume::HostVolumes;
use skep_model::data::volume::replication::labels::SIZE_LABEL;
use skep_model::data::volume::replication::{BlockCopy, DiskState, DrbdDevice, DrbdSupport, Pair, PairPhase, PairSide};
use skep_model::nodes::node::Node;
use skep_model::size::format_bytes;
use skep_store::View;

/// With fewer managers, the loss of one leaves no quorum that could name the copy that goes on.
pub(crate) const MANAGERS_NEEDED: usize = 3;
/// Number of failed attempts to connect from which the user is told.
pub const JOINS_TOLERATED: u32 = 2;
/// Most nodes whose reasons a refusal gives.
const MAX_REASONS: usize = 2;
/// A device is nearly full from this percentage.
const FULL_PERCENT: u64 = 90;

/// Checks that two of the nodes that `fits` accepts can keep a copy. One that is down counts by its last report.
///
/// # Errors
///
/// Says what the nodes lack.
pub fn check_hosts_for_copies(view: &View, fits: impl Fn(&Node) -> bool) -> Result<(), String> {
    let nodes = Vec::from_iter(view.nodes().filter(|node| fits(node)));
    let mut reasons = Vec::from_iter(nodes.iter().filter_map(|node| unfit_for_copies(view, &node.id)));
    if nodes.len() - reasons.len() >= 2 {
        return Ok(());
    }
    reasons.sort();
    reasons.truncate(MAX_REASONS);
    if view.nodes().count() < 2 {
        reasons.insert(0, "the swarm has one node; join more".to_owned());
    } else if nodes.len() < 2 {
        reasons.insert(0, "fewer than two nodes meet the service's constraints; widen them".to_owned());
    }
    Err(reasons.join(". Also, "))
}

/// Returns the reason why a node cannot keep a copy of a replicated volume, with the way out.
pub fn unfit_for_copies(view: &View, node: &NodeId) -> Option<String> {
    if let Err(reason) = address(view, node) {
        return Some(reason);
    }
    view.node(node)?.manager.as_ref()?;
    let managers = view.nodes().filter(|node| node.manager.is_some()).count();
    (managers < MANAGERS_NEEDED).then(|| {
        format!(
            "{} is a manager without which the swarm cannot decide which copy goes on; have three managers, with \
             `docker node promote`",
            view.node_name(node)
        )
    })
}

/// Returns the address at which the node's copies connect.
///
/// # Errors
///
/// Says why it has none, with the way out.
pub fn address(view: &View, node: &NodeId) -> Result<Ipv4Addr, String> {
    let host = view.node_name(node);
    match report(view, node).and_then(|report| report.drbd.as_ref()) {
        Some(DrbdSupport::Ready { address }) if is_private(*address) => Ok(*address),
        Some(DrbdSupport::Ready { address }) => Err(format!(
            "{host} has the public address {address}, and DRBD does not encrypt; join it with `--advertise-addr` on a \
             private network or a VPN, or keep a standby with the label skep.volume.standby"
        )),
        Some(DrbdSupport::Lacking(reason)) => Err(format!("{host} {reason:.1000}")),
        None if view.node(node).is_none() => Err(format!("the node {node} was removed")),
        None => Err(format!(
            "{host} has not said that it can replicate volumes; wait a moment if it has just joined, or else upgrade \
             skep on all hosts"
        )),
    }
}

/// VPNs also use 100.64.0.0/10, which the internet does not route.
fn is_private(address: Ipv4Addr) -> bool {
    address.is_private() || matches!(address.octets(), [100, 64..=127, _, _])
}

/// The last report of one side's copy, however old.
pub fn copy_of<'a>(view: &'a View, side: &PairSide) -> Option<&'a BlockCopy> {
    report(view, &side.node)?.block_copies.get(&side.key)
}

/// The kernel's state of one side's copy, unless its node is down.
pub fn device_of(view: &View, side: &PairSide) -> Option<DrbdDevice> {
    if view.is_node_lost(&side.node) { None } else { copy_of(view, side)?.device }
}

/// Returns a sentence on the used space and one with advice, if the device is nearly full.
pub fn nearly_full(view: &View, pair: &Pair) -> Option<(String, String)> {
    let used = copy_of(view, &pair.home)?.used_bytes?.min(pair.bytes);
    let share = used.saturating_mul(100).checked_div(pair.bytes).filter(|share| *share >= FULL_PERCENT)?;
    let advice = if pair.wanted_bytes > pair.bytes {
        "It has yet to grow.".to_owned()
    } else {
        format!("Raise the label {SIZE_LABEL}, or the request of its claim.")
    };
    Some((format!("{share}% of its {} are used.", format_bytes(pair.bytes)), advice))
}

/// Advice for a home whose daemon is silent while its kernel still replicates.
pub fn advice_on_mute_home(is_other_copy_whole: bool) -> &'static str {
    if is_other_copy_whole {
        "start skep there, or switch that host off"
    } else {
        "start skep there, and keep that host on, because the other copy cannot take over yet"
    }
}

pub fn is_frozen(view: &View, pair: &Pair) -> bool {
    device_of(view, &pair.home).is_some_and(|device| device.is_frozen)
}

/// Whether the nodes that are up have what the leader needs to go on with every write. This only foresees its choice.
pub fn goes_on_by_itself(view: &View, pair: &Pair) -> bool {
    let disk = |side: &PairSide| device_of(view, side).map_or(DiskState::Failed, |device| device.disk);
    let is_unbroken = |side: &PairSide| {
        disk(side) == DiskState::UpToDate
            && copy_of(view, side).is_some_and(|copy| copy.note.attached_in < pair.trusted_before)
    };
    if pair.phase == PairPhase::Alone {
        return disk(&pair.home).is_whole() && copy_of(view, &pair.home).is_some_and(|copy| copy.problem.is_none());
    }
    let was_in_sync = pair.phase.has_both() && pair.phase != PairPhase::Growing;
    let can_compare = pair.sides().all(|side| disk(side) != DiskState::Failed)
        && pair.sides().any(|side| disk(side).is_whole())
        && pair.failed_joins < JOINS_TOLERATED;
    is_unbroken(&pair.home) || (was_in_sync && pair.second.as_ref().is_some_and(is_unbroken)) || can_compare
}

pub(crate) fn report<'a>(view: &'a View, node: &NodeId) -> Option<&'a HostVolumes> {
    view.get::<HostVolumes>(node.as_str()).map(|stored| stored.spec)
}

//! Describes the two copies of a replicated volume for status output. The last report of a node that is down is
//! ignored.

use std::time::Duration;

use skep_access::block_copies::{copy_of, device_of, goes_on_by_itself, is_frozen, nearly_full};
use skep_control::volumes::reason_to_wait;
use skep_model::Timestamp;
use skep_model::data::volume::replication::{Conversion, DiskState, Pair, PairPhase, PairSide, PeerLink};
use skep_model::data::volume::{ArrivalState, Volume};
use skep_model::monitoring::overview::{BlockCopyRow, BlockCopyState, ReplicationRow, ReplicationState, TakeoverRow};
use skep_model::nodes::node::NodeState;
use skep_model::resource::Stored;
use skep_store::View;

use crate::rows::{hostname, report};

const TAKEOVER_SHOWN: Duration = Duration::from_hours(24);

const OUTLOOK: &str = "If it stays away for some minutes, any other node that fits gets a new copy.";

/// A state, whether it needs attention, and its sentence.
type State = (ReplicationState, bool, String);

pub(super) fn row(view: &View, volume: &Stored<'_, Volume>, now: Timestamp) -> Option<ReplicationRow> {
    let replication = &volume.status.replication;
    let pair = replication.pair.as_deref();
    if replication.requested.is_none() && pair.is_none() {
        return None;
    }
    let mut row = pair.map(|pair| facts(view, pair, now)).unwrap_or_default();
    if pair.is_none() {
        row.valid_copies = volume.status.home.node().is_some_and(|home| !view.is_node_lost(home)).into();
    }
    let (state, failing, mut summary) = match (pair, &replication.conversion) {
        (Some(pair), _) if is_stalled(view, pair) => stalled(view, volume, pair),
        (_, Some(conversion)) => {
            row.copies.extend(new_copy(view, volume, conversion));
            let goal = if pair.is_some() { "one copy" } else { "two copies" };
            let tasks = match conversion.finishing_since {
                Some(_) => "are stopped for the final copy",
                None => "restart once, when its files are copied and no deploy is under way",
            };
            (ReplicationState::Converting, false, format!("It is being converted to {goal}. Its tasks {tasks}."))
        }
        (Some(pair), None) => working(view, pair),
        (None, None) => (ReplicationState::Pending, false, "It has no second copy yet.".to_owned()),
    };
    if let Some(problem) = replication.problem.as_ref().filter(|problem| !summary.contains(*problem)) {
        summary += &format!(" Problem: {}.", problem.trim_end_matches('.'));
    }
    Some(ReplicationRow { state, summary, failing: failing || replication.problem.is_some(), ..row })
}

pub(super) fn taken_over_at(volume: &Stored<'_, Volume>) -> Option<Timestamp> {
    Some(volume.status.replication.pair.as_ref()?.takeover.as_ref()?.at)
}

/// Whether the home is not known to complete writes.
pub(crate) fn is_stalled(view: &View, pair: &Pair) -> bool {
    pair.phase.is_undecided()
        || is_frozen(view, pair)
        || !device_of(view, &pair.home).is_some_and(|device| device.disk.is_whole())
}

fn stalled(view: &View, volume: &Stored<'_, Volume>, pair: &Pair) -> State {
    let is_connected =
        pair.sides().any(|side| device_of(view, side).is_some_and(|device| device.peer_disk().is_some()));
    let is_home_mute = is_connected && view.is_node_lost(&pair.home.node);
    if goes_on_by_itself(view, pair) && !is_home_mute {
        return (
            ReplicationState::Deciding,
            true,
            "Its writes wait while the managers choose the copy that goes on.".to_owned(),
        );
    }
    let state = if pair.sides().all(|side| view.is_node_lost(&side.node)) {
        ReplicationState::Unknown
    } else {
        ReplicationState::Waiting
    };
    let reason = reason_to_wait(view, volume).unwrap_or_else(|| "its home has no whole copy".to_owned());
    (state, true, format!("It waits: {reason}."))
}

fn working(view: &View, pair: &Pair) -> State {
    let home = hostname(view, &pair.home.node);
    let only = format!("Its only valid copy is on {home}.");
    let Some(node) = pair.second_node() else { return (ReplicationState::Alone, true, only) };
    let (second, is_down) = (hostname(view, node), view.is_node_lost(node));
    let is_unheard =
        |side: &&PairSide| view.node(&side.node).is_some_and(|node| node.status.state == NodeState::Unknown);
    if let Some(side) = pair.sides().find(is_unheard).filter(|_| !is_down && is_in_sync(view, pair)) {
        let silent = hostname(view, &side.node);
        return (
            ReplicationState::Unknown,
            false,
            format!("Its copies were in sync, but {silent} has yet to report to the leader."),
        );
    }
    match pair.phase {
        _ if is_down && is_in_sync(view, pair) => (
            ReplicationState::InSync,
            true,
            format!("{home} reports both copies as in sync, but {second} is down and could not take over."),
        ),
        _ if is_down => {
            (ReplicationState::Alone, true, format!("{only} The other is on {second}, which is down. {OUTLOOK}"))
        }
        PairPhase::Growing => {
            (ReplicationState::Growing, false, format!("Its copies on {home} and {second} are growing."))
        }
        _ if is_in_sync(view, pair) => {
            (ReplicationState::InSync, false, format!("Every synced write is on {home} and {second}."))
        }
        PairPhase::CatchingUp if copied_bytes(view, pair).is_none() => {
            (ReplicationState::Alone, pair.failed_joins > 0, format!("{only} It is trying to reach {second}."))
        }
        PairPhase::CatchingUp => {
            (ReplicationState::CatchingUp, false, format!("{only} The copy on {second} is catching up."))
        }
        _ if is_second_new(view, pair) => {
            (ReplicationState::CatchingUp, false, format!("{only} A new copy is being made on {second}."))
        }
        _ => (ReplicationState::Alone, true, format!("{only} The copy on {second} is not connected yet.")),
    }
}

/// Whether the second copy has yet to connect for the first time.
fn is_second_new(view: &View, pair: &Pair) -> bool {
    let copy = pair.second.as_ref().and_then(|second| copy_of(view, second));
    pair.phase == PairPhase::Alone && copy.is_none_or(|copy| copy.note.connected_in == 0)
}

fn is_in_sync(view: &View, pair: &Pair) -> bool {
    pair.phase.has_both()
        && pair.sides().find_map(|side| device_of(view, side)).is_some_and(|device| device.is_in_sync())
}

/// Returns the bytes of the device that are equal on both hosts, while they are connected.
pub(super) fn copied_bytes(view: &View, pair: &Pair) -> Option<u64> {
    match device_of(view, &pair.home)?.link {
        PeerLink::Up { behind_bytes, .. } => Some(pair.bytes.saturating_sub(behind_bytes)),
        PeerLink::Off | PeerLink::Connecting => None,
    }
}

fn percent(part: u64, whole: u64) -> Option<u8> {
    u8::try_from(part.min(whole).saturating_mul(100).checked_div(whole)?).ok()
}

/// Returns a row without the state.
fn facts(view: &View, pair: &Pair, now: Timestamp) -> ReplicationRow {
    let copies = Vec::from_iter(pair.sides().map(|side| copy(view, pair, side)));
    let has_valid_one =
        copies.iter().any(|copy| matches!(copy.state, BlockCopyState::UpToDate | BlockCopyState::Frozen));
    let used_bytes = copy_of(view, &pair.home).and_then(|copy| copy.used_bytes);
    let takeover = pair.takeover.as_ref().filter(|takeover| now.since(takeover.at.believed(now)) < TAKEOVER_SHOWN).map(
        |takeover| {
            let from = hostname(view, &takeover.from);
            let summary = format!(
                "Its second copy took over from {from} at {}, with every synced write.",
                takeover.at.whole_seconds()
            );
            TakeoverRow { at: takeover.at.to_string(), from, summary }
        },
    );
    ReplicationRow {
        valid_copies: if is_in_sync(view, pair) { 2 } else { has_valid_one.into() },
        bytes: Some(pair.bytes),
        used_bytes,
        filling: nearly_full(view, pair).map(|(fact, advice)| format!("{fact} {advice}")).unwrap_or_default(),
        copies,
        takeover,
        ..ReplicationRow::default()
    }
}

fn copy(view: &View, pair: &Pair, side: &PairSide) -> BlockCopyRow {
    let is_home = *side == pair.home;
    let state = match device_of(view, side) {
        None if view.is_node_lost(&side.node) => BlockCopyState::Unreachable,
        None => BlockCopyState::Absent,
        Some(device) if device.disk == DiskState::Failed => BlockCopyState::Failed,
        Some(device) if device.is_frozen => BlockCopyState::Frozen,
        Some(_) if is_in_sync(view, pair) => BlockCopyState::UpToDate,
        Some(_) if !is_home && pair.phase == PairPhase::CatchingUp && !is_stalled(view, pair) => {
            BlockCopyState::CatchingUp
        }
        // DRBD calls a disconnected copy up to date, whatever its peer has written since.
        Some(device) if device.disk == DiskState::Behind || (!is_home && pair.phase == PairPhase::Alone) => {
            BlockCopyState::Behind
        }
        Some(_) if is_home && !pair.phase.is_undecided() => BlockCopyState::UpToDate,
        Some(_) => BlockCopyState::Unconfirmed,
    };
    let copied = if state == BlockCopyState::CatchingUp { copied_bytes(view, pair) } else { None };
    copy_row(view, side, is_home, state, copied.and_then(|copied| percent(copied, pair.bytes)))
}

/// The copy that a conversion makes on the home.
fn new_copy(view: &View, volume: &Stored<'_, Volume>, conversion: &Conversion) -> Option<BlockCopyRow> {
    let side = PairSide { node: volume.status.home.node()?.clone(), key: volume.spec.marker(conversion.epoch).key() };
    let share = match report(view, &side.node)?.arrival(volume.name, conversion.epoch) {
        Some(ArrivalState::Copying { done_bytes, total_bytes, .. }) => percent(*done_bytes, *total_bytes),
        Some(ArrivalState::CaughtUp { .. }) => Some(100),
        Some(ArrivalState::Failed(_)) | None => None,
    };
    Some(copy_row(view, &side, true, BlockCopyState::Converting, share))
}

fn copy_row(view: &View, side: &PairSide, is_home: bool, state: BlockCopyState, percent: Option<u8>) -> BlockCopyRow {
    BlockCopyRow {
        node: hostname(view, &side.node),
        node_id: side.node.to_string(),
        key: side.key.clone(),
        role: if is_home { "home" } else { "second" }.to_owned(),
        state,
        percent,
    }
}

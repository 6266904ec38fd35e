//! Read-only queries about replicated volumes (ADR 0054), such as why a volume's tasks cannot start. The answers come
//! from the swarm's stored records of the volumes, and from the hosts' reports.

use std::collections::BTreeSet;

use skep_access::block_copies::{JOINS_TOLERATED, advice_on_mute_home, copy_of, goes_on_by_itself, is_frozen};
use skep_model::data::volume::Volume;
use skep_model::data::volume::replication::labels::{Asked, MIN_COPIES_LABEL};
use skep_model::data::volume::replication::{BlockCopy, DiskState, PORTS, Pair, PairPhase, PairSide};
use skep_model::resource::Stored;

use skep_store::View;

use super::record::{Record, node_reference, report, reports};
use super::uses::Uses;

/// The request of all mounts that write to the volume. The store has no service with an invalid label.
pub(super) fn asked(uses: &Uses, name: &str) -> Asked {
    let written = uses.mounts(name).filter(|(_, mount)| mount.is_written && mount.folder.is_none());
    written
        .filter_map(|(service, mount)| Asked::of(&mount.labels, &service.spec.labels).ok())
        .fold(Asked::Nothing, Asked::or_more)
}

/// The report of one side's copy, if its host has followed the order of this epoch.
pub(super) fn answer_of<'a>(view: &'a View, side: &PairSide, epoch: u64) -> Option<&'a BlockCopy> {
    copy_of(view, side).filter(|copy| copy.note.epoch == epoch)
}

pub(super) fn names_with_copies(view: &View) -> BTreeSet<&str> {
    reports(view).flat_map(|(_, report)| report.block_copies.values()).map(|copy| copy.note.name.as_str()).collect()
}

/// All block copies under a volume's name, also on nodes that are down.
pub(super) fn all_copies<'a>(view: &'a View, name: &'a str) -> impl Iterator<Item = (PairSide, &'a BlockCopy)> {
    reports(view).flat_map(move |(node, report)| {
        report.block_copies_of(name).map(|(key, copy)| (PairSide { node: node.clone(), key: key.clone() }, copy))
    })
}

/// The copy with the latest order that this record has not given. The swarm's state is then from a backup.
pub(super) fn unforeseen_copy<'a>(view: &'a View, volume: &'a Record) -> Option<(PairSide, &'a BlockCopy)> {
    let is_unforeseen = |BlockCopy { note, .. }: &BlockCopy| {
        note.id == volume.spec.id && note.set_aside_at.is_none() && note.epoch > volume.status.replication.epoch
    };
    let copies = all_copies(view, &volume.name).filter(|(_, copy)| is_unforeseen(copy));
    copies.max_by_key(|(_, copy)| (copy.note.epoch, copy.note.was_home))
}

/// The reason why nothing is decided about a volume, if its record is older than its copies.
pub(super) fn outdated_record(view: &View, volume: &Record) -> Option<String> {
    let (name, host) = (&volume.name, view.node_name(&unforeseen_copy(view, volume)?.0.node));
    Some(format!(
        "the copy of the volume {name} on {host} is newer than the swarm's record of it; choose the data with `skep \
         volume promote {name} NODE`"
    ))
}

/// The reason why a volume without a home does not start empty, if a host has a block copy from another swarm.
pub(super) fn unknown_copy(view: &View, volume: &Record) -> Option<String> {
    let name = &volume.name;
    let foreign = all_copies(view, name).filter(|(_, copy)| copy.note.id != volume.spec.id);
    let Some((newest, copy)) = foreign.max_by_key(|(_, copy)| (copy.note.epoch, copy.note.was_home)) else {
        return outdated_record(view, volume);
    };
    let (host, node) = (view.node_name(&newest.node), node_reference(view, &newest.node));
    let role = if copy.note.was_home { "the home's copy" } else { "the second copy, which may lack writes," };
    Some(format!(
        "{host} has {role} of an earlier replicated volume {name}; take it with `skep volume promote {name} {node}`, \
         or start empty with `skep volume forget {name}`"
    ))
}

/// The failure that one side's host reports.
pub(super) fn host_problem(view: &View, name: &str, side: &PairSide) -> Option<String> {
    let host = view.node_name(&side.node);
    let problem = match copy_of(view, side) {
        Some(BlockCopy { problem: Some(problem), .. }) => problem,
        Some(copy) => {
            return (copy.device?.disk == DiskState::Failed).then(|| format!("the disk of {host} has failed"));
        }
        None => report(view, &side.node)?.problems.get(name)?,
    };
    Some(format!("{host}: {problem:.1000}"))
}

/// The reason why two nodes that are up do not connect their copies.
pub(super) fn link_problem(view: &View, pair: &Pair) -> Option<String> {
    let is_connected = copy_of(view, &pair.home)?.device?.peer_disk().is_some();
    if is_connected || pair.failed_joins < JOINS_TOLERATED {
        return None;
    }
    Some(format!(
        "the copies on {} and {} do not stay connected; allow the TCP ports {} to {} between them, and read `dmesg` there",
        view.node_name(&pair.home.node),
        view.node_name(pair.second_node()?),
        PORTS.start(),
        PORTS.end()
    ))
}

/// The reason why no task can start on a volume because of its replication.
pub fn reason_to_wait(view: &View, volume: &Stored<'_, Volume>) -> Option<String> {
    if volume.status.replication.is_empty() || volume.status.home.node().is_none() {
        return None;
    }
    let volume = &Record::of(volume);
    let (name, replication) = (&volume.name, &volume.status.replication);
    if replication.problem.is_some()
        && let Some(reason) = outdated_record(view, volume)
    {
        return Some(reason);
    }
    if replication.is_finishing_conversion() {
        let copies = if replication.pair.is_some() { "one copy" } else { "two copies" };
        return Some(format!("the volume {name} is being converted to {copies}"));
    }
    if let Some(reason) = replication.pair.as_ref().and_then(|pair| reason_of_pair(view, volume, pair)) {
        return Some(reason);
    }
    let outlook = replication.problem.as_deref().unwrap_or("the second is not in sync yet");
    replication
        .awaits_second_copy()
        .then(|| format!("the volume {name} has one valid copy, and {MIN_COPIES_LABEL} asks for two: {outlook}"))
}

fn reason_of_pair(view: &View, volume: &Record, pair: &Pair) -> Option<String> {
    let name = &volume.name;
    let (home, is_home_lost) = (view.node_name(&pair.home.node), view.is_node_lost(&pair.home.node));
    let of_second =
        pair.second.as_ref().filter(|second| !view.is_node_lost(&second.node)).and_then(|second| copy_of(view, second));
    let is_still_connected =
        of_second.is_some_and(|copy| copy.device.is_some_and(|device| device.peer_disk().is_some()));
    if is_home_lost && is_still_connected {
        let advice = advice_on_mute_home(goes_on_by_itself(view, pair));
        return Some(format!(
            "{home}, the home of the volume {name}, does not answer, but its copy is still connected and may be \
             written; {advice}"
        ));
    }
    if is_home_lost || pair.phase.is_undecided() {
        return Some(doubt(view, name, pair));
    }
    if is_frozen(view, pair) {
        return Some(format!("the volume {name} is frozen on {home}, because the link to its second copy has broken"));
    }
    let is_mounted = report(view, &pair.home.node)?.has(name, &volume.home()?.1);
    if is_mounted || pair.phase == PairPhase::HandingOver {
        return None;
    }
    let disk = copy_of(view, &pair.home).map(|copy| copy.device.map(|device| device.disk));
    Some(match (host_problem(view, name, &pair.home), disk) {
        (Some(problem), _) => format!("the volume {name} cannot be mounted: {problem}"),
        (None, None) => {
            format!("the copy of the volume {name} is missing on {home}; mount its disk, or restore a backup")
        }
        (None, Some(Some(DiskState::Behind))) => {
            format!("the copy of the volume {name} on {home} is incomplete; promote another, or restore a backup")
        }
        // Every new home takes a moment, for which its tasks are held back.
        (None, Some(_)) if volume.awaits_report(view) => return None,
        (None, Some(_)) => format!("{home} is mounting the volume {name}"),
    })
}

/// Says which copy is out of reach, and why the other does not go on without it.
fn doubt(view: &View, name: &str, pair: &Pair) -> String {
    let is_elsewhere = |side: &PairSide| {
        all_copies(view, name).any(|(other, _)| other.key == side.key && !view.is_node_lost(&other.node))
    };
    if let Some(PairSide { node, .. }) = pair.sides().find(|side| view.is_down(&side.node) && is_elsewhere(side)) {
        return format!(
            "the copy of the volume {name} that {} had is on a new node; if that is the same host and no clone, remove \
             the old node with `docker node rm --force {node}`",
            view.node_name(node)
        );
    }
    let absence = |side: &PairSide| {
        let host = view.node_name(&side.node);
        if view.is_node_lost(&side.node) {
            return Some(format!("{host} is down"));
        }
        let is_missing = copy_of(view, side).is_none();
        host_problem(view, name, side).or_else(|| is_missing.then(|| format!("the copy on {host} is missing")))
    };
    let absences = Vec::from_iter(pair.sides().filter_map(absence)).join(", and ");
    if absences.is_empty() {
        return link_problem(view, pair)
            .unwrap_or_else(|| format!("the hosts of the volume {name} are finding its newest copy"));
    }
    let is_behind = |side: &PairSide| {
        copy_of(view, side).and_then(|copy| copy.device).is_some_and(|device| device.disk == DiskState::Behind)
    };
    match pair.sides().find(|side| absence(side).is_none() && !is_behind(side)) {
        Some(side) => format!(
            "{absences}, and the copy of the volume {name} on {0} may lack writes; bring the other copy back, or give \
             those writes up with `skep volume promote {name} {1}`",
            view.node_name(&side.node),
            node_reference(view, &side.node)
        ),
        None => {
            let is_home_enough = matches!(pair.phase, PairPhase::Alone) || pair.second.as_ref().is_some_and(is_behind);
            let needed = if is_home_enough {
                format!("the copy on {}", view.node_name(&pair.home.node))
            } else {
                "both copies".to_owned()
            };
            format!(
                "no whole copy of the volume {name} is at hand: {absences}; bring {needed} back, or restore a backup. \
                 `skep volume inspect {name}` lists any older copies"
            )
        }
    }
}

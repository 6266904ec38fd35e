//! Handles copies of a volume that appear on an unexpected node, one that is not recorded as holding the volume's data.
//!
//! Each copy has a *marker*: the volume's id, and an epoch number that is higher for a later copy. From the markers,
//! the module decides which copy is the real data, and which copy may be on a cloned disk.

use skep_model::NodeId;
use skep_model::data::volume::Home;
use skep_store::View;

use super::record::{Record, is_ready, report, reports};

/// Finds the data on another node. The old home sets its copy aside, and keeps it.
pub(super) fn follow_marker(view: &View, record: &mut Record) {
    let Some((epoch, node)) = newer_copy(view, record).or_else(|| rejoined_home(view, record)) else { return };
    let status = &mut record.status;
    status.standby.take_if(|standby| standby.node == node);
    status.last_epoch = epoch.max(status.last_epoch);
    status.moving = None;
    status.is_provisional = false;
    status.home = Home::Node { node, epoch, origin: None };
}

/// The epochs of the volume on the nodes that are up.
fn marked_copies<'a>(view: &'a View, record: &'a Record) -> impl Iterator<Item = (u64, NodeId)> {
    reports(view).filter_map(move |(node, report)| {
        let found = report.marker(&record.name).filter(|found| found.id == record.spec.id && is_ready(view, node))?;
        // `replication` judges block copies.
        (!report.volumes.get(&record.name)?.is_replicated).then(|| (found.epoch, node.clone()))
    })
}

/// Finds a volume that no order of this record has made. Then the swarm's state was restored from a backup, and the
/// volume had got another home since.
fn newer_copy(view: &View, record: &Record) -> Option<(u64, NodeId)> {
    let (_, marker) = record.home()?;
    let status = &record.status;
    let is_unforeseen = |epoch: u64| match &status.moving {
        Some(moving) if moving.epoch == epoch => !moving.is_finishing(),
        Some(_) | None => {
            // A standby becomes a volume only under a later epoch.
            let is_of_standby = status.standby.as_ref().is_some_and(|standby| standby.epoch == epoch);
            epoch > status.last_epoch || is_of_standby || is_superseded(view, record)
        }
    };
    marked_copies(view, record).filter(|(epoch, _)| *epoch > marker.epoch && is_unforeseen(*epoch)).max()
}

/// Whether the home has set its data aside, which it does only when a leader has named a later home.
pub(super) fn is_superseded(view: &View, record: &Record) -> bool {
    let Some((home, marker)) = record.home() else { return false };
    report(view, home)
        .is_some_and(|report| !report.has(&record.name, &marker) && report.set_aside.contains_key(&marker.key()))
}

/// The other nodes that are up and have the home's own marker. Each is the home under a new id, or a clone of its disk.
pub(super) fn twins(view: &View, record: &Record) -> Vec<NodeId> {
    let Some((home, marker)) = record.home() else { return Vec::new() };
    let equal = marked_copies(view, record).filter(|(epoch, node)| *epoch == marker.epoch && node != home);
    equal.map(|(_, node)| node).collect()
}

/// A twin counts only if the old node cannot return, and there is no second.
fn rejoined_home(view: &View, record: &Record) -> Option<(u64, NodeId)> {
    let (home, marker) = record.home()?;
    if view.node(home).is_some_and(|home| !home.status.has_left()) {
        return None;
    }
    let [twin] = twins(view, record).try_into().ok()?;
    Some((marker.epoch, twin))
}

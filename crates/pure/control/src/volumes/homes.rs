//! Updates the swarm's record of a volume from the hosts' reports, including which node holds the data (the volume's
//! *home*).
//!
//! The module also expires old copies of the volume, and removes the record when no copy is left.

use std::time::Duration;

use skep_model::Timestamp;
use skep_model::data::volume::{Home, HostVolumes, LostHome, Origin, SPENT_KEPT, SpentCopy, Volume};
use skep_model::nodes::node::NodeState;
use skep_store::{Format, View};

use super::backups::is_being_restored;
use super::markers::follow_marker;
use super::record::{Record, is_homeless_somewhere, is_ready, report, reports};
use super::uses::Uses;
use crate::plan::Plan;

/// Time for which the failure of a requested move is shown.
const FAILURE_SHOWN: Duration = Duration::from_hours(24);

pub(super) fn follow_reports(view: &View, record: &mut Record, now: Timestamp) {
    let was_unconfirmed = matches!(record.status.home, Home::Node { origin: Some(_), .. });
    follow_home(view, record);
    if was_unconfirmed && record.is_at_hand(view) {
        // The day for which replaced data is kept begins when its replacement is in use.
        record.status.spent.iter_mut().for_each(|copy| copy.keep_a_day_longer(now));
    }
    follow_marker(view, record);
    note_lost_home(view, record);
    make_way_for_homeless(view, record);
    if record.home().is_none() {
        (record.spec.move_to, record.status.moving, record.status.failure) = (None, None, None);
        (record.status.standby, record.status.lacks_standby, record.status.failover) = (None, None, None);
    }
}

/// Dates the copy that a home which is down will set aside, if the volume gets other data meanwhile.
fn note_lost_home(view: &View, record: &mut Record) {
    let Home::Node { node, epoch, origin: None } = &record.status.home else { return };
    let Some(node) = view.node(node).filter(|_| view.format() >= Format::FOURTH) else { return };
    if node.status.state == NodeState::Down {
        record.status.lost_home = Some(LostHome { epoch: *epoch, down_since: node.status.since });
    } else {
        record.status.lost_home.take_if(|lost| lost.epoch == *epoch);
    }
}

/// While a volume with a driver or options has the name, tasks must not follow the record. It stays all the same, until
/// the copies that it lists are gone.
fn make_way_for_homeless(view: &View, record: &mut Record) {
    let is_homeless = || is_homeless_somewhere(view, &record.name);
    match record.status.home {
        Home::Unused if is_homeless() => record.status.home = Home::EveryHost,
        // A volume that has been on every host from the start has no epoch.
        Home::EveryHost if record.status.last_epoch > 0 && !is_homeless() => record.status.home = Home::Unused,
        Home::Unused | Home::EveryHost | Home::Forgotten | Home::Node { .. } => {}
    }
}

fn follow_home(view: &View, record: &mut Record) {
    let Home::Node { node, epoch, origin } = &mut record.status.home else { return };
    let (marker, report) = (record.spec.marker(*epoch), report(view, node));
    let is_given_up = |report: &HostVolumes| {
        let is_homeless = report.volumes.get(&record.name).is_some_and(|volume| volume.is_homeless);
        report.removed.contains(&marker) || (origin.is_some() && is_homeless)
    };
    if report.is_some_and(|report| report.has(&record.name, &marker)) {
        *origin = None;
    } else if report.is_some_and(is_given_up) {
        record.status.home = Home::Unused;
    } else if view.is_node_lost(node) {
        // A host gets no task before it has reported a new volume. So nothing was written, and another node will do.
        match origin {
            Some(Origin::FirstUse) => record.status.home = Home::Unused,
            Some(Origin::Empty) => record.status.home = Home::Forgotten,
            Some(Origin::Existing | Origin::SetAside(_)) | None => {}
        }
    }
}

/// Has spent copies removed when their time is over, but never while the home's data is out of reach. An only copy
/// waits for its backup, unless the volume's backups are off.
pub(super) fn expire(plan: &mut Plan, record: &mut Record) {
    let (view, now) = (plan.view().clone(), plan.now());
    // Corrects deadlines that a wrong clock wrote, or that passed unseen. They are stored, so a restart of the leader
    // does not begin the wait again.
    for until in record.status.spent.iter_mut().filter_map(|copy| copy.kept_until.as_mut()) {
        if until.is_ahead_of(now.plus(SPENT_KEPT)) {
            *until = now.plus(SPENT_KEPT);
        } else if *until != SpentCopy::AT_ONCE {
            *until = plan.removal_time(*until, SPENT_KEPT);
        }
    }
    if record.home().is_none() || record.is_at_hand(&view) {
        let is_off = view.protection(&record.name).is_some_and(|policy| policy.off.is_some());
        for copy in record.status.spent.iter_mut().filter(|copy| is_off || !copy.is_only_copy) {
            copy.kept_until.take_if(|until| *until <= now);
        }
    }
    let (name, spec) = (&record.name, &record.spec);
    record.status.spent.retain(|copy| !is_gone(&view, name, spec, copy));
    let failure = &mut record.status.failure;
    failure.take_if(|failure| failure.retry_at.is_none() && failure.at.believed(now).plus(FAILURE_SHOWN) <= now);
    if let Some(failure) = failure.as_mut().filter(|failure| failure.at.is_ahead_of(now)) {
        (failure.at, failure.retry_at) = (now, Some(now));
    }
    for until in record.status.spent.iter().filter_map(|copy| copy.kept_until).filter(|until| *until > now) {
        plan.wake(until);
    }
}

fn is_gone(view: &View, name: &str, spec: &Volume, copy: &SpentCopy) -> bool {
    let Some(report) = report(view, &copy.node) else { return true };
    let is_volume = report.marker(name).is_some_and(|marker| marker.key() == copy.key);
    let is_arriving = report.arriving.get(name).is_some_and(|arrival| spec.marker(arrival.epoch).key() == copy.key);
    let is_standby = report.standbys.get(name).is_some_and(|standby| standby.marker.key() == copy.key);
    let may_be_restored = report.jobs.values().any(|jobs| jobs.contains_key(name));
    let may_come =
        is_volume || is_arriving || is_standby || may_be_restored || report.block_copies.contains_key(&copy.key);
    is_ready(view, &copy.node) && !may_come && !report.set_aside.contains_key(&copy.key)
}

/// Whether a record can go, because it has no home and nothing is left to list or to decide.
pub(super) fn is_obsolete(view: &View, uses: &Uses, record: &Record) -> bool {
    let name = &record.name;
    let has_no_copy = |report: &HostVolumes| {
        let is_listed = match record.status.home {
            Home::Unused => report.marker(name).is_some_and(|marker| marker.id == record.spec.id),
            Home::Forgotten | Home::EveryHost | Home::Node { .. } => report.volumes.contains_key(name),
        };
        !is_listed
            && report.set_aside_of(name).next().is_none()
            && !report.standbys.contains_key(name)
            && report.block_copies_of(name).next().is_none()
    };
    let is_unneeded = || uses.of_volume(name).next().is_none() && reports(view).all(|(_, report)| has_no_copy(report));
    match record.status.home {
        Home::Node { .. } => false,
        _ if is_being_restored(view, name) => false,
        Home::EveryHost if is_homeless_somewhere(view, name) => {
            reports(view).all(|(_, report)| report.set_aside_of(name).next().is_none())
        }
        Home::Unused | Home::Forgotten | Home::EveryHost => is_unneeded(),
    }
}

//! Trims this host's report about its volumes to the report's size limits. This module also says when to read the
//! volumes from disk again, because some changes on disk trigger no event.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_agent::backups::JobStates;
use skep_model::data::backup::JobState;
use skep_model::data::volume::{ArrivalState, HostVolumes, MAX_REPORTED, OrderKind};

use super::orders::Orders;

/// Limit of an error's text or a label's value in a report.
const MAX_TEXT_BYTES: usize = 1_000;
/// Limit of the plain containers in a report, and of the replaced files, as JSON.
const MAX_LIST_BYTES: usize = 64 << 10;
/// Period while the data of a home is missing: somebody may mount its disk, or bring its folder back.
const MISSING_PERIOD: Duration = Duration::from_secs(2);
/// Period while a volume without a marker is empty: a program on the host may fill it.
const EMPTY_PERIOD: Duration = Duration::from_secs(30);

/// Keeps the [`MAX_REPORTED`] entries with the lowest rank.
fn keep_first<T, R: Ord>(table: &mut BTreeMap<String, T>, rank: impl Fn(&str, &T) -> R) {
    if table.len() > MAX_REPORTED {
        let mut entries: Vec<_> = std::mem::take(table).into_iter().collect();
        entries.sort_by_key(|(key, value)| rank(key, value));
        table.extend(entries.into_iter().take(MAX_REPORTED));
    }
}

/// Takes the entry's size from `room`. Returns false if it does not fit.
fn take_room(room: &mut usize, entry: &impl serde::Serialize) -> bool {
    let rest = serde_json::to_vec(entry).ok().and_then(|text| room.checked_sub(text.len()));
    *room = rest.unwrap_or(*room);
    rest.is_some()
}

fn shorten(text: &mut String) {
    text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
}

/// Leaves out first what the leader has given no order about, and what has no marker or no data.
pub(super) fn limit(report: &mut HostVolumes, orders: &Orders) {
    keep_first(&mut report.volumes, |name, volume| {
        (volume.marker.is_none(), !orders.contains_key(name), volume.is_empty)
    });
    keep_first(&mut report.set_aside, |_, copy| (!orders.contains_key(&copy.name), std::cmp::Reverse(copy.since)));
    keep_first(&mut report.arriving, |name, _| name.to_owned());
    keep_first(&mut report.problems, |name, _| name.to_owned());
    keep_first(&mut report.block_copies, |_, copy| (copy.device.is_none(), copy.note.set_aside_at.is_some()));
    keep_first(&mut report.standbys, |name, _| !orders.contains_key(name));
    report.removed = std::mem::take(&mut report.removed).into_iter().take(MAX_REPORTED).collect();
    let (mut for_servers, mut for_files) = (MAX_LIST_BYTES, MAX_LIST_BYTES);
    report.servers.retain(|server| take_room(&mut for_servers, server));
    report.compose_folders.retain(|folder| take_room(&mut for_servers, folder));
    report.replaced.retain(|name, files| take_room(&mut for_files, &(name, files)));
    report.problems.values_mut().for_each(shorten);
    report.block_copies.values_mut().filter_map(|copy| copy.problem.as_mut()).for_each(shorten);
    report.standbys.values_mut().filter_map(|copy| copy.problem.as_mut()).for_each(shorten);
    report.volumes.values_mut().for_each(|volume| shorten(&mut volume.stack));
    for arrival in report.arriving.values_mut() {
        if let ArrivalState::Failed(text) = &mut arrival.state {
            shorten(text);
        }
    }
}

/// Keeps [`MAX_REPORTED`] jobs of all runs together.
pub(super) fn limit_jobs(states: &mut JobStates) {
    let mut room = MAX_REPORTED;
    states.retain(|_, jobs| {
        *jobs = std::mem::take(jobs).into_iter().take(room).collect();
        room -= jobs.len();
        !jobs.is_empty()
    });
    for state in states.values_mut().flat_map(BTreeMap::values_mut) {
        if let JobState::Failed(text) = state {
            shorten(text);
        }
    }
}

/// Returns the time after which the disk may have changed in a way that matters and that the engine does not see.
pub(super) fn look_again_after(disk: &HostVolumes, orders: &Orders) -> Option<Duration> {
    let is_missing = orders.iter().any(
        |(name, order)| matches!(order.kind, OrderKind::Keep { epoch, .. } if !disk.has(name, &order.marker(epoch))),
    );
    let has_empty = disk.volumes.values().any(|volume| volume.is_empty && volume.marker.is_none());
    is_missing.then_some(MISSING_PERIOD).or(has_empty.then_some(EMPTY_PERIOD))
}

#[cfg(test)]
mod tests {
    use skep_model::data::volume::{LocalVolume, StandbyCopy, VolumeOrder};
    use skep_model::{Labels, VolumeId};

    use super::*;

    fn keep() -> VolumeOrder {
        let kind = OrderKind::Keep { epoch: 1, origin: None, labels: Labels::new(), grant: None, standby: None };
        VolumeOrder::new(VolumeId::from_bits(1), kind)
    }

    #[test]
    fn a_host_with_too_many_volumes_still_reports_those_with_a_marker_or_an_order() {
        let mut report = HostVolumes::default();
        report.volumes.extend((0..MAX_REPORTED).map(|number| (format!("cache-{number}"), LocalVolume::default())));
        report.volumes.insert("marked".into(), LocalVolume { marker: Some(keep().marker(1)), ..Default::default() });
        report.volumes.insert("ordered".into(), LocalVolume::default());
        report.problems.insert("ordered".into(), "€".repeat(MAX_TEXT_BYTES));
        limit(&mut report, &Orders::from([("ordered".to_owned(), keep())]));
        assert_eq!(report.volumes.len(), MAX_REPORTED);
        assert!(report.volumes.contains_key("marked") && report.volumes.contains_key("ordered"));
        assert_eq!(report.problems["ordered"].len(), 999);
    }

    #[test]
    fn standbys_and_jobs_are_limited_too() {
        let long = "x".repeat(2 * MAX_TEXT_BYTES);
        let names = || (0..MAX_REPORTED).map(|number| format!("data-{number}")).chain(["ordered".to_owned()]);
        let problem = Some(long.clone());
        let copy =
            StandbyCopy { marker: keep().marker(1), moment: None, bytes: None, done_bytes: None, pause: None, problem };
        let mut report =
            HostVolumes { standbys: names().map(|name| (name, copy.clone())).collect(), ..Default::default() };
        limit(&mut report, &Orders::from([("ordered".to_owned(), keep())]));
        assert_eq!(report.standbys.len(), MAX_REPORTED);
        assert_eq!(report.standbys["ordered"].problem.as_deref(), Some(&long[..MAX_TEXT_BYTES]));

        let jobs: BTreeMap<_, _> = names().map(|name| (name, JobState::Failed(long.clone()))).collect();
        let mut states = JobStates::from([("first".to_owned(), jobs.clone()), ("second".to_owned(), jobs)]);
        limit_jobs(&mut states);
        assert_eq!(Vec::from_iter(states.values().map(BTreeMap::len)), [MAX_REPORTED]);
        assert_eq!(states["first"]["data-0"], JobState::Failed(long[..MAX_TEXT_BYTES].to_owned()));
    }

    #[test]
    fn the_disk_is_polled_only_for_missing_data_and_empty_volumes() {
        let (mut disk, orders) = (HostVolumes::default(), Orders::from([("data".to_owned(), keep())]));
        assert_eq!(look_again_after(&disk, &Orders::new()), None);
        assert_eq!(look_again_after(&disk, &orders), Some(MISSING_PERIOD));
        let empty = LocalVolume { is_empty: true, ..LocalVolume::default() };
        disk.volumes.insert("data".into(), LocalVolume { marker: Some(keep().marker(1)), ..empty.clone() });
        assert_eq!(look_again_after(&disk, &orders), None);
        disk.volumes.insert("new".into(), empty);
        assert_eq!(look_again_after(&disk, &orders), Some(EMPTY_PERIOD));
    }
}

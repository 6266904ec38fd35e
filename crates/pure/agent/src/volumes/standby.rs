//! Decisions about warm standbys, which are spare copies of volumes on a second host (ADR 0031).
//!
//! This module decides which standbys a host updates together, and how often. It also decides which host may read a
//! volume in order to update the volume's standby.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_model::NodeId;
use skep_model::data::volume::{HostVolumes, Marker, OrderKind, StandbyGrant, VolumeOrder};

const FIRST_RETRY: Duration = Duration::from_secs(1);
/// Retries slow down to the time between updates, but that time counts as within these bounds.
const SLOWEST_RETRY_AT_LEAST: Duration = Duration::from_secs(10);
const SLOWEST_RETRY_AT_MOST: Duration = Duration::from_mins(15);
/// After a freeze the writers run for at least this multiple of its length.
const RUN_FACTOR: u32 = 4;

/// Volumes whose standbys are updated to one moment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group {
    pub home: NodeId,
    pub every: Duration,
    /// Markers of the standbys, by the volume's name.
    pub volumes: BTreeMap<String, Marker>,
}

/// An attempt to update a group, which has just ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attempt {
    pub took: Duration,
    /// Time for which it had the writers frozen.
    pub pause: Duration,
    /// Number of attempts in a row that failed, with this one.
    pub failures: u32,
}

/// Whether the host has a standby of the volume that the order does not ask for.
pub fn must_end(name: &str, order: &VolumeOrder, disk: &HostVolumes) -> bool {
    let is_ordered =
        |found: &Marker| matches!(order.kind, OrderKind::Standby { epoch, .. } if order.marker(epoch) == *found);
    disk.standbys.get(name).is_some_and(|standby| !is_ordered(&standby.marker))
}

/// Returns the groups that the host updates now. A group waits until the orders of all its volumes agree, because an
/// update of only some would leave copies of different moments.
pub fn groups(orders: &BTreeMap<String, VolumeOrder>, disk: &HostVolumes) -> BTreeSet<Group> {
    let mut seen = BTreeSet::new();
    let proposals = orders.iter().filter_map(|(name, order)| match &order.kind {
        OrderKind::Standby { from: Some(home), group, .. } if group.contains(name) => Some((home, group)),
        OrderKind::Standby { .. } | OrderKind::Keep { .. } | OrderKind::Fetch { .. } | OrderKind::Release { .. } => {
            None
        }
    });
    let distinct = proposals.filter(|proposal| seen.insert(*proposal));
    distinct.filter_map(|(home, names)| agreed_group(home, names, orders, disk)).collect()
}

fn agreed_group(
    home: &NodeId,
    names: &BTreeSet<String>,
    orders: &BTreeMap<String, VolumeOrder>,
    disk: &HostVolumes,
) -> Option<Group> {
    let mut agreed = Group { home: home.clone(), every: Duration::MAX, volumes: BTreeMap::new() };
    for name in names {
        let order = orders.get(name)?;
        let OrderKind::Standby { from, epoch, group, every, .. } = &order.kind else { return None };
        if from.as_ref() != Some(home) || group != names || must_end(name, order, disk) {
            return None;
        }
        agreed.every = agreed.every.min(*every);
        agreed.volumes.insert(name.clone(), order.marker(*epoch));
    }
    Some(agreed)
}

/// Returns the time until the next attempt. Slow updates come less often than `every`, so that the writers are frozen
/// for at most a fifth of the time.
pub fn rest_after(attempt: Attempt, every: Duration) -> Duration {
    let rest = match attempt.failures.checked_sub(1) {
        None => every.saturating_sub(attempt.took),
        Some(earlier) => {
            let slowest = every.clamp(SLOWEST_RETRY_AT_LEAST, SLOWEST_RETRY_AT_MOST);
            FIRST_RETRY.saturating_mul(2_u32.saturating_pow(earlier)).min(slowest)
        }
    };
    rest.max(attempt.pause.saturating_mul(RUN_FACTOR))
}

/// Returns the grant of a home's order if it is for this caller, and for the standby with this marker.
pub fn grant_for<'a>(order: &'a VolumeOrder, caller: &NodeId, marker: &Marker) -> Option<&'a StandbyGrant> {
    order.standby_grant().filter(|grant| grant.node == *caller && order.marker(grant.epoch) == *marker)
}

/// Returns the longest time for which a home freezes the writers of these volumes for `caller`. Returns `None` unless
/// the caller has the grant of each.
pub fn granted_pause(
    orders: &BTreeMap<String, VolumeOrder>,
    caller: &NodeId,
    volumes: &BTreeMap<String, Marker>,
) -> Option<Duration> {
    let pauses = volumes.iter().map(|(name, marker)| Some(grant_for(orders.get(name)?, caller, marker)?.max_pause));
    pauses.collect::<Option<Vec<_>>>()?.into_iter().min()
}

#[cfg(test)]
mod tests {
    use skep_model::data::volume::StandbyCopy;
    use skep_model::{Labels, VolumeId};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn node(number: u128) -> NodeId {
        NodeId::from_bits(number)
    }

    fn marker(epoch: u64) -> Marker {
        Marker { id: VolumeId::from_bits(1), epoch }
    }

    fn order(kind: OrderKind) -> VolumeOrder {
        VolumeOrder::new(VolumeId::from_bits(1), kind)
    }

    fn standby(from: Option<NodeId>, group: &[&str], every: Duration) -> VolumeOrder {
        let group = group.iter().map(|name| (*name).to_owned()).collect();
        order(OrderKind::Standby { from, epoch: 6, group, every, labels: Labels::new(), images: Vec::new(), up_to: 5 })
    }

    fn named<T, const N: usize>(entries: [(&str, T); N]) -> BTreeMap<String, T> {
        entries.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    #[test]
    fn a_group_is_updated_whole_or_not_at_all() {
        let pair = ["data", "wal"];
        let groups_with = |wal: VolumeOrder, disk: &HostVolumes| {
            let data = standby(Some(node(1)), &pair, 9 * SECOND);
            Vec::from_iter(groups(&named([("data", data), ("wal", wal)]), disk))
        };
        let mut disk = HostVolumes::default();
        let agreeing = standby(Some(node(1)), &pair, SECOND);
        let both = Group { home: node(1), every: SECOND, volumes: named([("data", marker(6)), ("wal", marker(6))]) };
        assert_eq!(groups_with(agreeing.clone(), &disk), [both]);

        let paused = standby(None, &pair, SECOND);
        let elsewhere = standby(Some(node(2)), &pair, SECOND);
        for wal in [paused, elsewhere, order(OrderKind::Release { up_to: 5 })] {
            assert_eq!(groups_with(wal, &disk), []);
        }
        let alone = Group { home: node(1), every: SECOND, volumes: named([("wal", marker(6))]) };
        assert_eq!(groups_with(standby(Some(node(1)), &["wal"], SECOND), &disk), [alone]);

        let earlier =
            StandbyCopy { marker: marker(4), moment: None, bytes: None, done_bytes: None, pause: None, problem: None };
        disk.standbys.insert("wal".into(), earlier);
        assert_eq!(groups_with(agreeing, &disk), [], "the earlier standby ends first");
    }

    #[test]
    fn updates_begin_at_their_period_unless_the_writers_would_hardly_run() {
        let rest = |took, pause| rest_after(Attempt { took, pause, failures: 0 }, 60 * SECOND).as_secs();
        assert_eq!(rest(10 * SECOND, SECOND), 50);
        assert_eq!(rest(90 * SECOND, Duration::ZERO), 0);
        assert_eq!(rest(40 * SECOND, 20 * SECOND), 80);
    }

    #[test]
    fn retries_slow_down_to_the_period() {
        let rest = |failures, every| rest_after(Attempt { failures, ..Attempt::default() }, every).as_secs();
        assert_eq!([1, 2, 3, 7, u32::MAX].map(|failures| rest(failures, 60 * SECOND)), [1, 2, 4, 60, 60]);
        assert_eq!([rest(99, SECOND), rest(99, 86_400 * SECOND)], [10, 900]);
        let too_long = Attempt { took: 31 * SECOND, pause: 30 * SECOND, failures: 1 };
        assert_eq!(rest_after(too_long, SECOND), 120 * SECOND);
    }

    #[test]
    fn a_home_freezes_only_for_the_node_and_the_epoch_of_every_grant() {
        let keep = |max_pause: Option<Duration>| {
            let standby = max_pause.map(|max_pause| StandbyGrant { node: node(2), epoch: 6, max_pause });
            order(OrderKind::Keep { epoch: 5, origin: None, labels: Labels::new(), grant: None, standby })
        };
        let orders = named([("data", keep(Some(9 * SECOND))), ("wal", keep(Some(SECOND))), ("other", keep(None))]);
        let with_data =
            |caller, name, second| granted_pause(&orders, &node(caller), &named([("data", marker(6)), (name, second)]));
        assert_eq!(with_data(2, "wal", marker(6)), Some(SECOND));
        assert_eq!(with_data(3, "wal", marker(6)), None);
        assert_eq!(with_data(2, "wal", marker(5)), None);
        assert_eq!(with_data(2, "wal", Marker { id: VolumeId::from_bits(2), epoch: 6 }), None);
        assert_eq!(with_data(2, "other", marker(6)), None);
        assert_eq!(with_data(2, "unknown", marker(6)), None);
        assert_eq!(granted_pause(&orders, &node(2), &BTreeMap::new()), None);
    }
}

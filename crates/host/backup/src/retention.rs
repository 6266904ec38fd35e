//! Retention: the pure decision which snapshots to remove.

use std::collections::BTreeSet;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use crate::snapshot::{Consistency, Snapshot};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// 1 January 1970 was a Thursday, and weeks begin on Monday.
const DAYS_SINCE_MONDAY: i64 = 3;

/// Counts of snapshots to keep, as in `restic forget`: `daily: 7` keeps the newest snapshot of each of the last seven
/// days that have one. Periods are in UTC, so that all hosts keep the same moments of a stack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Retention {
    pub last: u32,
    pub hourly: u32,
    pub daily: u32,
    pub weekly: u32,
    pub monthly: u32,
    pub yearly: u32,
}

/// Maps a moment to the number of its period.
type Period = fn(i64) -> i64;

impl Retention {
    /// Returns the snapshots to remove, newest first. These stay whatever the rule says:
    ///
    /// - the newest snapshot, and the newest one that is not `live`;
    /// - those whose ids are in `keep`;
    /// - those that skep did not make;
    /// - those dated after `now_ms`. They count for no rule, so a wrong clock cannot push out the real ones.
    pub fn expired<'a>(&self, snapshots: &'a [Snapshot], keep: &[String], now_ms: i64) -> Vec<&'a Snapshot> {
        let mut candidates: Vec<&Snapshot> = snapshots
            .iter()
            .filter(|snapshot| snapshot.consistency.is_some() && snapshot.moment_ms <= now_ms)
            .collect();
        candidates.sort_by(|a, b| (b.moment_ms, &b.id).cmp(&(a.moment_ms, &a.id)));

        let mut kept: BTreeSet<&String> = keep.iter().collect();
        kept.extend(candidates.iter().take(self.last.max(1) as usize).map(|snapshot| &snapshot.id));
        let consistent = candidates.iter().find(|snapshot| snapshot.consistency != Some(Consistency::Live));
        kept.extend(consistent.map(|snapshot| &snapshot.id));
        let rules: [(u32, Period); 5] = [
            (self.hourly, |moment| moment.div_euclid(HOUR_MS)),
            (self.daily, |moment| moment.div_euclid(DAY_MS)),
            (self.weekly, |moment| (moment.div_euclid(DAY_MS) + DAYS_SINCE_MONDAY).div_euclid(7)),
            (self.monthly, month),
            (self.yearly, |moment| month(moment).div_euclid(12)),
        ];
        for (count, period) in rules {
            let periods = candidates.chunk_by(|a, b| period(a.moment_ms) == period(b.moment_ms));
            kept.extend(periods.take(count as usize).map(|snapshots| &snapshots[0].id));
        }
        candidates.into_iter().filter(|snapshot| !kept.contains(&snapshot.id)).collect()
    }
}

fn month(moment_ms: i64) -> i64 {
    let date = TimeZone::UTC.to_datetime(Timestamp::from_millisecond(moment_ms).unwrap_or(Timestamp::MIN));
    i64::from(date.year()) * 12 + i64::from(date.month() - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moment(hour: &str) -> i64 {
        format!("{hour}:00Z").parse::<Timestamp>().unwrap().as_millisecond()
    }

    /// Returns paused snapshots whose ids are their hours.
    fn snapshots(hours: &[&str]) -> Vec<Snapshot> {
        let at = |hour: &&str| Snapshot {
            id: hour.to_string(),
            moment_ms: moment(hour),
            host: String::new(),
            consistency: Some(Consistency::Paused),
            details: Default::default(),
            files: 0,
            bytes: 0,
        };
        hours.iter().map(at).collect()
    }

    fn kept<'a>(rule: Retention, all: &'a [Snapshot], keep: &[String]) -> Vec<&'a str> {
        let expired = rule.expired(all, keep, moment("2026-06-01T00"));
        all.iter().filter(|snapshot| !expired.contains(snapshot)).map(|snapshot| snapshot.id.as_str()).collect()
    }

    #[test]
    fn each_rule_keeps_the_newest_snapshot_of_its_periods() {
        // 1 March 2026 is a Sunday.
        let hours =
            ["2025-12-31T23", "2026-01-01T00", "2026-02-28T09", "2026-03-01T23", "2026-03-02T00", "2026-03-02T05"];
        let all = snapshots(&hours);
        let none = Retention::default();
        assert_eq!(kept(Retention { last: 2, ..none }, &all, &[]), hours[4..]);
        assert_eq!(kept(Retention { hourly: 3, ..none }, &all, &[]), hours[3..]);
        assert_eq!(kept(Retention { daily: 3, ..none }, &all, &[]), [hours[2], hours[3], hours[5]]);
        assert_eq!(kept(Retention { weekly: 9, ..none }, &all, &[]), [hours[1], hours[3], hours[5]]);
        assert_eq!(kept(Retention { monthly: 3, ..none }, &all, &[]), [hours[1], hours[2], hours[5]]);
        assert_eq!(kept(Retention { yearly: 2, daily: 2, ..none }, &all, &[]), [hours[0], hours[3], hours[5]]);
    }

    #[test]
    fn the_last_good_snapshots_stay_under_a_rule_that_keeps_nothing() {
        let hours = ["2020-01-01T00", "2020-01-02T00", "2020-01-03T00", "2020-01-04T00", "2020-01-05T00"];
        let mut all = snapshots(&hours);
        assert_eq!(kept(Retention::default(), &all, &[]), [hours[4]]);
        all[3].consistency = Some(Consistency::Live);
        all[4].consistency = Some(Consistency::Live);
        assert_eq!(kept(Retention::default(), &all, &[hours[0].to_owned()]), [hours[0], hours[2], hours[4]]);
    }

    #[test]
    fn snapshots_of_the_future_and_of_other_programs_stay_and_push_out_none() {
        let hours = ["2026-01-01T00", "2026-01-02T00", "2026-01-03T00", "2031-01-01T00", "2031-01-02T00"];
        let mut all = snapshots(&hours);
        all[2].consistency = None;
        assert_eq!(kept(Retention { last: 1, ..Retention::default() }, &all, &[]), hours[1..]);
    }
}

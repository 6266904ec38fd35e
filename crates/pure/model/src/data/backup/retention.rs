//! The retention policy of backups: decides which snapshots to remove.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use super::{Consistency, Snapshot};
use crate::Timestamp;
use crate::clock::DOUBT;
use crate::error::{Invalid, invalid};

const HOUR_NANOS: i64 = 3_600_000_000_000;
const DAY_NANOS: i64 = 24 * HOUR_NANOS;
const MAX_COUNT: u32 = 10_000;
/// A longer time between two snapshots may be a jump of the clock.
const LONGEST_USUAL_GAP: Duration = Duration::from_hours(8 * 24);
/// Time for which a mistake can be undone.
const UNDO_TIME: Duration = Duration::from_hours(24);
/// Limit of the snapshots that stay only for that time. Each is a request in every listing.
const MAX_KEPT_FOR_UNDO: usize = 300;
/// 1 January 1970 was a Thursday, and weeks begin on Monday.
const DAYS_SINCE_MONDAY: i64 = 3;

/// Counts of snapshots to keep, as in `restic forget`: `daily: 7` keeps the newest snapshot of each of the last seven
/// days that have one. Periods are in UTC, so that all hosts keep the same moments of a stack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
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
    /// The retention of a target that names none.
    pub const USUAL: Self = Self { last: 10, hourly: 0, daily: 7, weekly: 4, monthly: 6, yearly: 0 };
    /// Keeps every snapshot.
    pub const EVERYTHING: Self = Self { last: u32::MAX, ..Self::USUAL };

    /// The retention that keeps what either keeps.
    #[must_use]
    pub fn or_more(mut self, mut other: Self) -> Self {
        for ((_, own), (_, others)) in self.counts().into_iter().zip(other.counts()) {
            *own = (*own).max(*others);
        }
        self
    }

    fn counts(&mut self) -> [(&'static str, &mut u32); 6] {
        let Self { last, hourly, daily, weekly, monthly, yearly } = self;
        [
            ("last", last),
            ("hourly", hourly),
            ("daily", daily),
            ("weekly", weekly),
            ("monthly", monthly),
            ("yearly", yearly),
        ]
    }

    /// Returns the snapshots to remove. These stay whatever the rule says:
    ///
    /// - the newest snapshot, the newest one that is not `live`, and the newest one that is not empty;
    /// - those whose ids are in `keep`, and those that prove the time of another wrong;
    /// - those of the last day, unless they are scheduled or requested, and the user has chosen the retention;
    /// - those of data that was set aside, as far as the rule keeps them among themselves. They push out no others;
    /// - those that skep did not make, or that have another [owner](super::Details::owner);
    /// - those dated after `now`. They count for no rule, so a wrong clock cannot push out the real ones;
    /// - those that the rule keeps without the last day's, if these follow a long gap. The clock may be ahead now.
    pub fn expired<'a>(
        &self,
        snapshots: &'a [Snapshot],
        owner: &str,
        keep: &[String],
        now: Timestamp,
    ) -> Vec<&'a Snapshot> {
        let mut candidates: Vec<&Snapshot> = snapshots
            .iter()
            .filter(|snapshot| {
                snapshot.consistency.is_some() && snapshot.details.owner() == owner && snapshot.moment <= now
            })
            .collect();
        candidates.sort_by(|a, b| (b.moment, &b.id).cmp(&(a.moment, &a.id)));

        let mut kept: BTreeSet<&String> = keep.iter().collect();
        let set_aside = Vec::from_iter(candidates.extract_if(.., |it| it.details.is_set_aside));
        kept.extend(self.kept_of(&set_aside));
        let own = Vec::from_iter(candidates.iter().copied().filter(|it| !it.details.is_extra && !it.is_hollow()));
        kept.extend(self.kept_of(&candidates).into_iter().chain(self.kept_of(&own)));
        kept.extend([&candidates, &own].into_iter().flat_map(|all| self.kept_of(before_a_jump(all, now))));
        kept.extend(candidates.iter().find(|snapshot| snapshot.bytes > 0).map(|snapshot| &snapshot.id));
        let recent = candidates.iter().filter(|it| now.since(it.moment) < UNDO_TIME);
        let for_undo = recent.filter(|it| it.details.is_extra || *self == Self::USUAL);
        kept.extend(for_undo.take(MAX_KEPT_FOR_UNDO).map(|snapshot| &snapshot.id));
        let exists = |id: &String| snapshots.iter().any(|snapshot| snapshot.id == *id);
        kept.extend(candidates.iter().filter(|it| it.details.supersedes.iter().any(exists)).map(|it| &it.id));
        let consistent = candidates.iter().find(|snapshot| snapshot.consistency != Some(Consistency::Live));
        kept.extend(consistent.map(|snapshot| &snapshot.id));
        candidates.into_iter().chain(set_aside).filter(|snapshot| !kept.contains(&snapshot.id)).collect()
    }

    /// Returns the ids that the counts keep. The newest candidate comes first.
    fn kept_of<'a>(&self, candidates: &[&'a Snapshot]) -> Vec<&'a String> {
        let mut kept = Vec::from_iter(candidates.iter().take(self.last.max(1) as usize).map(|snapshot| &snapshot.id));
        let rules: [(u32, Period); 5] = [
            (self.hourly, |moment| moment.div_euclid(HOUR_NANOS)),
            (self.daily, |moment| moment.div_euclid(DAY_NANOS)),
            (self.weekly, |moment| (moment.div_euclid(DAY_NANOS) + DAYS_SINCE_MONDAY).div_euclid(7)),
            (self.monthly, month),
            (self.yearly, |moment| month(moment).div_euclid(12)),
        ];
        for (count, period) in rules {
            let periods = candidates.chunk_by(|a, b| period(a.moment.0) == period(b.moment.0));
            kept.extend(periods.take(count as usize).map(|snapshots| &snapshots[0].id));
        }
        kept
    }
}

/// Returns the snapshots before a long gap that has ended within [`DOUBT`]. The newest comes first.
fn before_a_jump<'a, 'b>(snapshots: &'a [&'b Snapshot], now: Timestamp) -> &'a [&'b Snapshot] {
    let (recent, older) = snapshots.split_at(snapshots.partition_point(|it| now.since(it.moment) < DOUBT));
    match recent.last().zip(older.first()) {
        Some((after, before)) if after.moment.since(before.moment) > LONGEST_USUAL_GAP => older,
        Some(_) | None => &[],
    }
}

/// Reads `last=3,daily=7`.
impl FromStr for Retention {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let mut retention = Self::default();
        for rule in text.split(',') {
            let (name, count) = rule.trim().split_once('=').unwrap_or((rule, ""));
            let field = retention.counts().into_iter().find(|(known, _)| *known == name);
            let Some(((_, field), count @ 1..=MAX_COUNT)) = field.zip(count.parse().ok()) else {
                return invalid(format!(
                    "must be counts from 1 to {MAX_COUNT} for last, hourly, daily, weekly, monthly or yearly, such as \
                     daily=7,weekly=4"
                ));
            };
            *field = count;
        }
        Ok(retention)
    }
}

impl fmt::Display for Retention {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut retention = *self;
        let rules = retention.counts().into_iter().filter(|(_, count)| **count > 0);
        formatter.write_str(&Vec::from_iter(rules.map(|(name, count)| format!("{name}={count}"))).join(","))
    }
}

fn month(nanos: i64) -> i64 {
    let moment = jiff::Timestamp::from_nanosecond(nanos.into()).unwrap_or(jiff::Timestamp::MIN);
    let date = TimeZone::UTC.to_datetime(moment);
    i64::from(date.year()) * 12 + i64::from(date.month() - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moment(hour: &str) -> Timestamp {
        Timestamp::parse_rfc3339(&format!("{hour}:00Z")).unwrap()
    }

    /// Returns paused snapshots whose ids are their hours.
    fn snapshots(hours: &[&str]) -> Vec<Snapshot> {
        let at = |hour: &&str| Snapshot {
            id: hour.to_string(),
            moment: moment(hour),
            host: String::new(),
            consistency: Some(Consistency::Paused),
            details: Default::default(),
            files: 0,
            bytes: 0,
        };
        hours.iter().map(at).collect()
    }

    fn kept<'a>(rule: Retention, all: &'a [Snapshot], keep: &[String]) -> Vec<&'a str> {
        let expired = rule.expired(all, "", keep, moment("2026-06-01T00"));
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
    fn snapshots_of_the_future_and_of_other_programs_or_owners_stay_and_push_out_none() {
        let hours = ["2026-01-01T00", "2026-01-02T00", "2026-01-03T00", "2031-01-01T00", "2031-01-02T00"];
        let mut all = snapshots(&hours);
        all[2].consistency = None;
        assert_eq!(kept(Retention { last: 1, ..Retention::default() }, &all, &[]), hours[1..]);
        all[1].details.swarm = "another".to_owned();
        assert_eq!(kept(Retention { last: 1, ..Retention::default() }, &all, &[]), hours);
        all[1].details = super::super::Details { stack: Some("another".to_owned()), ..Default::default() };
        assert_eq!(kept(Retention { last: 1, ..Retention::default() }, &all, &[]), hours);
    }

    #[test]
    fn snapshots_for_deploys_and_for_neighbours_push_out_none_of_a_volumes_own() {
        let hours = ["2026-01-01T00", "2026-01-02T00", "2026-01-03T00", "2026-01-04T00"];
        let mut all = snapshots(&hours);
        all[2..].iter_mut().for_each(|snapshot| snapshot.details.is_extra = true);
        assert_eq!(kept(Retention { last: 1, ..Retention::default() }, &all, &[]), [hours[1], hours[3]]);
    }

    #[test]
    fn snapshots_of_set_aside_data_count_among_themselves_and_are_never_the_newest() {
        let hours = ["2026-01-01T00", "2026-01-02T00", "2026-01-03T00", "2026-01-04T00"];
        let mut all = snapshots(&hours);
        for index in [0, 3] {
            all[index].details.is_set_aside = true;
        }
        assert_eq!(kept(Retention { last: 2, ..Retention::default() }, &all, &[]), hours);
        assert_eq!(kept(Retention { last: 1, ..Retention::default() }, &all, &[]), hours[2..]);
        assert_eq!(super::super::dependable(&all, moment("2026-06-01T00"))[0].id, hours[2]);
    }

    #[test]
    fn a_snapshot_from_the_future_is_not_the_newest_even_when_its_date_has_come() {
        let hours = ["2026-01-01T00", "2026-01-02T00", "2026-05-01T00"];
        let mut all = snapshots(&hours);
        let newest = |all: &[Snapshot], now| super::super::dependable(all, moment(now))[0].id.clone();
        assert_eq!(newest(&all, "2026-02-01T00"), hours[1]);
        all[1].details.supersedes = vec![hours[2].to_owned()];
        assert_eq!(newest(&all, "2026-06-01T00"), hours[1]);
        assert_eq!(kept(Retention { last: 1, ..Retention::default() }, &all, &[]), hours[1..]);
    }

    #[test]
    fn snapshots_under_a_clock_that_is_months_ahead_push_out_none_for_a_day() {
        let hours = ["2025-11-29T00", "2025-11-30T00", "2025-12-01T00", "2026-05-31T22", "2026-05-31T23"];
        let (all, rule) = (snapshots(&hours), Retention { daily: 2, ..Retention::default() });
        assert_eq!(kept(rule, &all, &[]), [hours[1], hours[2], hours[4]]);
        assert!(rule.expired(&all, "", &[], moment("2026-06-02T00")).contains(&&all[1]));
    }

    #[test]
    fn no_snapshot_of_the_last_day_goes_unless_a_user_has_asked_for_that() {
        let hours = Vec::from_iter((1..24).map(|hour| format!("2026-05-31T{hour:02}")));
        let hours = Vec::from_iter(hours.iter().map(String::as_str));
        let mut all = snapshots(&hours);
        assert_eq!(kept(Retention::USUAL, &all, &[]), hours);
        all[0].details.is_extra = true;
        assert_eq!(kept(Retention { last: 1, ..Retention::default() }, &all, &[]), [hours[0], hours[22]]);
    }

    #[test]
    fn a_retention_is_read_as_it_is_printed() {
        assert_eq!(Retention::USUAL.to_string(), "last=10,daily=7,weekly=4,monthly=6");
        assert_eq!("last=10, daily=7,weekly=4,monthly=6".parse(), Ok(Retention::USUAL));
        for text in ["", "7", "daily", "daily=0", "daily=-1", "days=7", "last=10001"] {
            assert!(text.parse::<Retention>().is_err(), "{text}");
        }
    }
}

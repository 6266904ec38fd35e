//! Schedules: the times at which something is due, written as in cron or as `@every 6h`. All times are in UTC.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use croner::parser::{CronParser, Year};
use croner::{CivilDateTime, Cron, CronDateTime, CronError, Resolution, Weekday};
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use crate::Timestamp;
use crate::error::{Invalid, invalid};
use crate::time::duration_within;

const MAX_TEXT_BYTES: usize = 200;
const SHORTEST_PERIOD: Duration = Duration::from_secs(1);
const LONGEST_PERIOD: Duration = Duration::from_hours(366 * 24);
const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// A valid schedule, as the user wrote it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Schedule(String);

enum Rule {
    /// A period in seconds. It counts from 1970, so schedules with the same period are due together.
    Every(i64),
    Cron(Box<Cron>),
}

impl Schedule {
    /// The first due time after `moment`.
    pub fn next_after(&self, moment: Timestamp) -> Option<Timestamp> {
        let second = moment.0.div_euclid(NANOS_PER_SECOND);
        let next = match rule(&self.0).ok()? {
            Rule::Every(period) => (second.div_euclid(period) + 1) * period,
            Rule::Cron(cron) => cron.find_next_occurrence(&UtcSecond(second), false).ok()?.0,
        };
        Some(Timestamp::from_secs(next))
    }
}

impl FromStr for Schedule {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let schedule = Self(text.trim().to_owned());
        rule(&schedule.0)?;
        match schedule.next_after(Timestamp::ZERO) {
            Some(_) => Ok(schedule),
            None => invalid("it names a day that no year has"),
        }
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

fn rule(text: &str) -> Result<Rule, Invalid> {
    if text.len() > MAX_TEXT_BYTES {
        return invalid(format!("a schedule has at most {MAX_TEXT_BYTES} bytes"));
    }
    if let Some(period) = text.strip_prefix("@every") {
        let period = duration_within(period.trim(), SHORTEST_PERIOD..=LONGEST_PERIOD);
        return match period.filter(|period| period.subsec_nanos() == 0).map(|period| period.as_secs()) {
            Some(seconds) => Ok(Rule::Every(seconds.cast_signed())),
            None => invalid("@every needs whole seconds from 1s to 8784h, such as `@every 6h`"),
        };
    }
    match CronParser::builder().year(Year::Disallowed).sloppy_ranges(true).build().parse(text) {
        Ok(cron) => Ok(Rule::Cron(Box::new(cron))),
        Err(_) => invalid("must be a schedule such as `30 2 * * *` (02:30 UTC), `@daily` or `@every 6h`"),
    }
}

/// Seconds since 1970, with the calendar that croner needs.
#[derive(Clone)]
struct UtcSecond(i64);

impl UtcSecond {
    fn date_time(&self) -> jiff::civil::DateTime {
        TimeZone::UTC.to_datetime(jiff::Timestamp::from_second(self.0).unwrap_or(jiff::Timestamp::MAX))
    }
}

impl CronDateTime for UtcSecond {
    fn to_civil(&self) -> CivilDateTime {
        let time = self.date_time();
        let [month, day, hour, minute, second] = [time.month(), time.day(), time.hour(), time.minute(), time.second()]
            .map(|part| u32::from(part.unsigned_abs()));
        CivilDateTime::new(
            croner::CivilDate::from_parts_unchecked(time.year().into(), month, day),
            croner::CivilTime::from_parts_unchecked(hour, minute, second),
        )
    }

    fn civil_weekday(&self) -> Weekday {
        Weekday::Sunday.shift(self.date_time().weekday().to_sunday_zero_offset().into())
    }

    fn resolve_civil(&self, civil: CivilDateTime) -> Result<Resolution<Self>, CronError> {
        let [month, day, hour, minute, second] =
            [civil.month(), civil.day(), civil.hour(), civil.minute(), civil.second()]
                .map(|part| i8::try_from(part).unwrap_or(i8::MAX));
        let year = i16::try_from(civil.year()).unwrap_or(i16::MAX);
        let time = jiff::civil::DateTime::new(year, month, day, hour, minute, second, 0);
        let moment = time.and_then(|time| TimeZone::UTC.to_timestamp(time)).map_err(|_| CronError::InvalidTime)?;
        Ok(Resolution::Single(Self(moment.as_second())))
    }

    fn checked_add_seconds(&self, seconds: i64) -> Option<Self> {
        self.0.checked_add(seconds).map(Self)
    }

    fn cmp_instant(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(schedule: &str, after: &str) -> String {
        let schedule: Schedule = schedule.parse().unwrap();
        schedule.next_after(Timestamp::parse_rfc3339(after).unwrap()).unwrap().to_string()
    }

    #[test]
    fn the_next_time_is_later_than_the_given_one() {
        assert_eq!(next("30 2 * * *", "2026-12-31T02:29:59.9Z"), "2026-12-31T02:30:00Z");
        assert_eq!(next("30 2 * * *", "2026-12-31T02:30:00Z"), "2027-01-01T02:30:00Z");
        assert_eq!(next("0 4 * * SUN", "2026-03-02T00:00:00Z"), "2026-03-08T04:00:00Z");
        assert_eq!(next("0 0 29 2 *", "2026-01-01T00:00:00Z"), "2028-02-29T00:00:00Z");
        assert_eq!(next("5/20 * * * *", "2026-01-01T00:06:00Z"), "2026-01-01T00:25:00Z");
        assert_eq!(next("@daily", "2026-01-01T00:00:00.5Z"), "2026-01-02T00:00:00Z");
    }

    #[test]
    fn a_period_does_not_depend_on_when_it_was_set() {
        assert_eq!(next("@every 6h", "2026-01-01T00:00:00Z"), "2026-01-01T06:00:00Z");
        assert_eq!(next("@every 6h", "2026-01-01T05:59:00Z"), "2026-01-01T06:00:00Z");
    }

    #[test]
    fn a_schedule_that_is_never_due_or_cannot_be_read_is_refused() {
        let too_long = "1,".repeat(100) + "1 * * * *";
        for text in ["", "true", "0 0 30 2 *", "61 * * * *", "@reboot", "@every", "@every 0s", "@every 1.5s", &too_long]
        {
            assert!(text.parse::<Schedule>().is_err(), "{text}");
        }
    }
}

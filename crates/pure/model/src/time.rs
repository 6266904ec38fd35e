//! Points in time as plain numbers. Nothing here reads a clock.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Nanoseconds since 1970-01-01T00:00:00Z. Zero also stands for "never", as Go's zero time does in Docker's JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timestamp(pub i64);

impl Timestamp {
    pub const ZERO: Self = Self(0);

    pub const fn from_secs(secs: i64) -> Self {
        Self(secs.saturating_mul(1_000_000_000))
    }

    /// Drops the fraction of a second, for a time in a sentence.
    #[must_use]
    pub fn whole_seconds(self) -> Self {
        Self::from_secs(self.0.div_euclid(1_000_000_000))
    }

    /// RFC 3339 with nine fraction digits, which sorts as text.
    pub fn sortable(self) -> String {
        format!("{}.{:09}Z", self.whole_seconds().to_string().trim_end_matches('Z'), self.0.rem_euclid(1_000_000_000))
    }

    pub fn is_zero(self) -> bool {
        self.0 == 0
    }

    #[must_use]
    pub fn plus(self, delay: Duration) -> Self {
        Self(self.0.saturating_add(i64::try_from(delay.as_nanos()).unwrap_or(i64::MAX)))
    }

    #[must_use]
    pub fn minus(self, time: Duration) -> Self {
        Self(self.0.saturating_sub(Self::ZERO.plus(time).0))
    }

    /// Time since `earlier`; zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }

    /// Parses RFC 3339, with or without a fraction.
    pub fn parse_rfc3339(text: &str) -> Option<Self> {
        let parsed: jiff::Timestamp = text.parse().ok()?;
        i64::try_from(parsed.as_nanosecond()).ok().map(Self)
    }

    /// Parses a moment in a query or filter: Unix seconds, a date with any part of a time and a zone, or a duration
    /// before `now`. Without a zone it is UTC. Before 1678 it is the earliest timestamp, and after 2262 the latest.
    pub fn parse_moment(text: &str, now: Self) -> Option<Self> {
        let ago = || Some(i128::from(now.0) - i128::from(parse_go_duration(text)?));
        let nanos = unix_nanos(text).or_else(|| date_nanos(text)).or_else(ago)?;
        Some(Self(i64::try_from(nanos).unwrap_or(if nanos < 0 { i64::MIN } else { i64::MAX })))
    }
}

fn unix_nanos(text: &str) -> Option<i128> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let seconds: i64 = seconds.parse().ok()?;
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some(i128::from(seconds) * 1_000_000_000 + format!("{fraction:0<9.9}").parse::<i128>().ok()?)
}

fn date_nanos(text: &str) -> Option<i128> {
    let (date, rest) = text.split_at_checked("2006-01-02".len())?;
    let text = if rest.starts_with(['T', 't', ' ']) { text.to_owned() } else { format!("{date}T00{rest}") };
    let pieces = jiff::fmt::temporal::Pieces::parse(&text).ok()?;
    let epoch = jiff::civil::datetime(1970, 1, 1, 0, 0, 0, 0);
    let on_wall_clock = pieces.date().to_datetime(pieces.time()?).duration_since(epoch);
    let offset = pieces.to_numeric_offset().map_or(0, |offset| offset.seconds());
    Some(on_wall_clock.as_nanos() - i128::from(offset) * 1_000_000_000)
}

/// RFC 3339 in UTC with as many fraction digits as needed, as Go's `time.RFC3339Nano`. Zero prints as Go's zero time.
impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_zero() {
            return f.write_str("0001-01-01T00:00:00Z");
        }
        match jiff::Timestamp::from_nanosecond(i128::from(self.0)) {
            Ok(t) => write!(f, "{t}"),
            Err(_) => f.write_str("0001-01-01T00:00:00Z"),
        }
    }
}

/// Formats a duration in its largest unit only: `90 seconds`, `3 hours`.
pub fn in_words(time: Duration) -> String {
    let seconds = time.as_secs();
    let (number, unit) = match seconds {
        0..120 => (seconds, "second"),
        120..7200 => (seconds / 60, "minute"),
        7200..172_800 => (seconds / 3600, "hour"),
        _ => (seconds / 86_400, "day"),
    };
    format!("{number} {unit}{}", if number == 1 { "" } else { "s" })
}

/// Parses a duration as Go writes it. Returns `None` if it is outside the range.
pub fn duration_within(text: &str, range: RangeInclusive<Duration>) -> Option<Duration> {
    let nanos = u64::try_from(parse_go_duration(text)?).ok()?;
    Some(Duration::from_nanos(nanos)).filter(|duration| range.contains(duration))
}

/// Parses a duration such as `1h2m3.5s` into nanoseconds, by the rules of Go's `time.ParseDuration`.
pub fn parse_go_duration(text: &str) -> Option<i64> {
    let (sign, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (-1.0, rest),
        None => (1.0, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Some(0);
    }
    if rest.is_empty() {
        return None;
    }
    let mut total = 0.0_f64;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let value: f64 = rest[..digits].parse().ok()?;
        rest = &rest[digits..];
        let units: [(&str, f64); 8] =
            [("ns", 1.0), ("us", 1e3), ("µs", 1e3), ("μs", 1e3), ("ms", 1e6), ("s", 1e9), ("m", 60e9), ("h", 3600e9)];
        let (unit, scale) = units.into_iter().find(|(unit, _)| rest.starts_with(unit))?;
        total += value * scale;
        rest = &rest[unit.len()..];
    }
    Some((sign * total) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_print_as_in_go() {
        assert_eq!(Timestamp::ZERO.to_string(), "0001-01-01T00:00:00Z");
        assert_eq!(Timestamp(1_500_000_000_120_000_000).to_string(), "2017-07-14T02:40:00.12Z");
        assert_eq!(Timestamp::from_secs(1_500_000_000).to_string(), "2017-07-14T02:40:00Z");
        let t = Timestamp(1_795_183_200_123_456_789);
        assert_eq!(Timestamp::parse_rfc3339(&t.to_string()), Some(t));
    }

    #[test]
    fn a_moment_may_have_every_form_that_docker_takes() {
        let at = |text: &str| Timestamp::parse_moment(text, Timestamp::from_secs(3600)).map(|at| at.to_string());
        for (text, expected) in [
            ("1500000000.000000005", "2017-07-14T02:40:00.000000005Z"),
            ("1500000000.1234567891", "2017-07-14T02:40:00.123456789Z"),
            ("10m", "1970-01-01T00:50:00Z"),
            ("2020-01-02", "2020-01-02T00:00:00Z"),
            ("2020-01-02Z", "2020-01-02T00:00:00Z"),
            ("2020-01-02-03:00", "2020-01-02T03:00:00Z"),
            ("2020-01-02T10", "2020-01-02T10:00:00Z"),
            ("2020-01-02T10:30", "2020-01-02T10:30:00Z"),
            ("2020-01-02T10:30+02:00", "2020-01-02T08:30:00Z"),
            ("2020-01-02T10:30:05.5", "2020-01-02T10:30:05.5Z"),
        ] {
            assert_eq!(at(text).as_deref(), Some(expected), "{text}");
        }
        for text in ["", "yesterday", "2020-13-01", "2020-01-02T25", "1.x", "2020-01-0ä"] {
            assert_eq!(at(text), None, "{text}");
        }
    }

    #[test]
    fn a_moment_out_of_range_is_the_earliest_or_the_latest() {
        let at = |text: &str| Timestamp::parse_moment(text, Timestamp::ZERO).map(|at| at.0);
        assert_eq!([at("0001-01-01T00:00:00Z"), at("-62135596800.000000000")], [Some(i64::MIN); 2]);
        assert_eq!([at("9999-12-31"), at("253402214400")], [Some(i64::MAX); 2]);
    }
}

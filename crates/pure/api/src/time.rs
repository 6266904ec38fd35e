//! Times and durations as Go writes them: RFC 3339 with nanoseconds, and plain nanoseconds.

use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use skep_model::Timestamp;
use skep_model::error::RpcCode;

use crate::ConvertError;

/// Go's `time.Time`. Zero is year 1, as Go prints it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct GoTime(pub Timestamp);

impl From<Timestamp> for GoTime {
    fn from(t: Timestamp) -> Self {
        Self(t)
    }
}

impl Serialize for GoTime {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for GoTime {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let text = String::deserialize(d)?;
        if text.is_empty() || text.starts_with("0001-01-01T") {
            return Ok(Self::default());
        }
        Timestamp::parse_rfc3339(&text)
            .map(Self)
            .ok_or_else(|| serde::de::Error::custom(format!("parsing time {text:?} as RFC 3339")))
    }
}

/// Nanoseconds of a duration, at most Go's largest `int64`.
pub fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// Duration from a request. `what` names it in the error text for a negative one.
pub fn duration(nanos: i64, what: &str) -> Result<Duration, ConvertError> {
    u64::try_from(nanos).map(Duration::from_nanos).map_err(|_| {
        ConvertError::Invalid(RpcCode::InvalidArgument.text(format!("TaskSpec: {what} cannot be negative")))
    })
}

/// Parses `since` and `until` of logs and events. Empty text, `0` and Go's zero time mean "not set".
pub fn parse_moment(text: &str, now: Timestamp) -> Result<Option<Timestamp>, ConvertError> {
    if text.is_empty() || text == "0" {
        return Ok(None);
    }
    let at = moment(text, now)?;
    let is_go_zero = text.starts_with("0001-01-01") || text.split('.').next() == Some(GO_ZERO_SECONDS);
    Ok(if is_go_zero { None } else { Some(at) })
}

/// Go's zero time in Unix seconds, as Docker's client sends it.
const GO_ZERO_SECONDS: &str = "-62135596800";

pub(crate) fn moment(text: &str, now: Timestamp) -> Result<Timestamp, ConvertError> {
    Timestamp::parse_moment(text, now)
        .ok_or_else(|| ConvertError::Invalid(format!("failed to parse value as time or duration: {text:?}")))
}

pub use skep_model::time::parse_go_duration;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn go_durations() {
        for (text, want) in [("1h2m3.5s", 3_723_500_000_000), ("10ms", 10_000_000), ("-1s", -1_000_000_000), ("0", 0)] {
            assert_eq!(parse_go_duration(text), Some(want), "{text}");
        }
        for bad in ["", "1", "h", "1x", "1.2.3s"] {
            assert_eq!(parse_go_duration(bad), None, "{bad}");
        }
    }

    #[test]
    fn every_time_format_of_clients_is_parsed() {
        let now = Timestamp::from_secs(1_000_000);
        let at = |t: &str| parse_moment(t, now).unwrap();
        assert_eq!(at(""), None);
        assert_eq!(at("1700000000.000000005"), Some(Timestamp(1_700_000_000_000_000_005)));
        assert_eq!(at("2017-07-14T02:40:00Z"), Some(Timestamp::from_secs(1_500_000_000)));
        assert_eq!(at("10m"), Some(Timestamp::from_secs(1_000_000 - 600)));
        assert_eq!([at("0001-01-01T00:00:00Z"), at("-62135596800.000000000")], [None, None]);
        assert_eq!(at("253402214400.000000000"), Some(Timestamp(i64::MAX)));
        assert!(parse_moment("yesterday", now).is_err());
    }

    #[test]
    fn zero_time_is_year_one_both_ways() {
        assert_eq!(serde_json::to_string(&GoTime::default()).unwrap(), r#""0001-01-01T00:00:00Z""#);
        assert_eq!(serde_json::from_str::<GoTime>(r#""0001-01-01T00:00:00Z""#).unwrap(), GoTime::default());
    }
}

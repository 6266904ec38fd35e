//! Durations and times as people write and read them.

use std::time::Duration;

use skep_api::container::human_duration;
use skep_model::Timestamp;
use skep_os::clock::now;

/// Turns RFC 3339 into `2 hours ago` or `in 3 days`, and no time into `never`.
pub(crate) fn relative(time: &str) -> String {
    match Timestamp::parse_rfc3339(time) {
        Some(time) if time > now() => format!("in {}", human_duration(time.since(now())).to_lowercase()),
        Some(time) => format!("{} ago", human_duration(now().since(time))),
        None => "never".to_owned(),
    }
}

/// Turns a past time into `2 hours`. The least age is a second, also if another clock is ahead of this one.
pub(crate) fn age(time: &str) -> Option<String> {
    let time = Timestamp::parse_rfc3339(time)?;
    Some(human_duration(now().since(time).max(Duration::from_secs(1))).to_lowercase())
}

/// Parses a duration such as `90s`, `30m`, `1h`, `7d` or `1h30m`.
pub(crate) fn seconds(text: &str) -> Result<u64, String> {
    let wrong = || format!("invalid duration {text:?}: use 90s, 30m, 1h, 7d or 1h30m");
    let (mut total, mut number) = (0u64, String::new());
    for letter in text.chars() {
        if letter.is_ascii_digit() {
            number.push(letter);
            continue;
        }
        let unit = match letter {
            's' => 1,
            'm' => 60,
            'h' => 3600,
            'd' => 86_400,
            _ => return Err(wrong()),
        };
        let count: u64 = number.parse().map_err(|_| wrong())?;
        total = count.checked_mul(unit).and_then(|n| total.checked_add(n)).ok_or_else(wrong)?;
        number.clear();
    }
    if total == 0 || !number.is_empty() { Err(wrong()) } else { Ok(total) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_with_several_units_are_parsed() {
        assert_eq!((seconds("90s"), seconds("1h30m"), seconds("7d")), (Ok(90), Ok(5400), Ok(604_800)));
        for bad in ["", "0s", "1", "h", "1w", "-1h", "99999999999999999999h", "1h2"] {
            assert!(seconds(bad).is_err(), "{bad}");
        }
    }
}

//! Decides the type of an unquoted YAML value, by the rules of Compose's YAML library. These are the rules of YAML 1.2,
//! plus the octal numbers, digit separators and dates of YAML 1.1.

use crate::tree::{Tag, Value};
use crate::units;

type Resolved = Result<(Value, Tag), &'static str>;

pub(super) fn resolve(text: &str) -> Resolved {
    let (value, printed) = match text {
        "" | "~" | "null" | "Null" | "NULL" => return Ok((Value::Null, Tag::None)),
        "true" | "True" | "TRUE" => (Value::Bool(true), "true".to_owned()),
        "false" | "False" | "FALSE" => (Value::Bool(false), "false".to_owned()),
        "-0" => (Value::Float(-0.0), text.to_owned()),
        _ if is_not_finite(text) => return Err("Compose has no infinite numbers and no NaN: put the value in quotes"),
        _ if !text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)) => {
            return Ok((text.into(), Tag::None));
        }
        _ => {
            if let Some(time) = timestamp(text) {
                return Ok((Value::Text(time), Tag::Timestamp));
            }
            let digits = text.replace('_', "");
            match (integer(&digits), float(&digits)) {
                _ if text.starts_with("._") => return Ok((text.into(), Tag::None)),
                (Some(number), _) => {
                    let value = i64::try_from(number).map_or_else(|_| Value::Text(number.to_string()), Value::Int);
                    (value, number.to_string())
                }
                (None, Some(number)) => (Value::Float(number), units::format_float(number)),
                (None, None) => return Ok((text.into(), Tag::None)),
            }
        }
    };
    Ok((value, if printed == text { Tag::None } else { Tag::Respelled }))
}

/// Resolves a scalar that has a tag. `core_type` is `int` for `!!int`, and `None` for a tag of the user's.
pub(super) fn resolve_as(core_type: Option<&str>, text: &str) -> Resolved {
    let wanted = match core_type {
        Some("binary") => return Err("the tag !!binary is not supported: write the text itself"),
        Some(wanted @ ("null" | "bool" | "int" | "float" | "timestamp")) => wanted,
        _ => return Ok((text.into(), Tag::None)),
    };
    match (wanted, resolve(text)?) {
        ("float", (Value::Int(number), tag)) => Ok((Value::Float(number as f64), tag)),
        ("null", resolved @ (Value::Null, _))
        | ("timestamp", resolved @ (_, Tag::Timestamp))
        | ("bool", resolved @ (Value::Bool(_), _))
        | ("int", resolved @ (Value::Int(_), _))
        | ("float", resolved @ (Value::Float(_), _)) => Ok(resolved),
        _ => Err("the value is not of the type that its tag names"),
    }
}

fn is_not_finite(text: &str) -> bool {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    matches!(unsigned, ".inf" | ".Inf" | ".INF") || matches!(text, ".nan" | ".NaN" | ".NAN")
}

/// Returns an integer that fits 64 bits, with or without a sign.
fn integer(text: &str) -> Option<i128> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (digits, radix) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (&unsigned[2..], 16),
        [b'0', b'o' | b'O', ..] => (&unsigned[2..], 8),
        [b'0', b'b' | b'B', ..] => (&unsigned[2..], 2),
        [b'0', ..] => (unsigned, 8),
        _ => (unsigned, 10),
    };
    let magnitude = i128::from(u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?);
    let number = if text.starts_with('-') { -magnitude } else { magnitude };
    (unsigned == text || i64::try_from(number).is_ok()).then_some(number)
}

fn float(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Returns a date, with or without a time, as Go prints it: `2001-12-14 00:00:00 +0000 UTC`.
fn timestamp(text: &str) -> Option<String> {
    let (date, time) = text.split_once(['T', 't', ' ']).unwrap_or((text, "0:0:0"));
    let (year, month_and_day) = date.split_once('-').filter(|(year, _)| year.len() == 4)?;
    let year = number(year, 4)?;
    let (month, day) = month_and_day.split_once('-')?;
    let (month, day) = (number(month, 2)?, number(day, 2)?);
    let is_leap = year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
    let days = match month {
        2 => 28 + u32::from(is_leap),
        4 | 6 | 9 | 11 => 30,
        1..=12 => 31,
        _ => return None,
    };

    // A time after `T` has a zone, and a time after a space has none.
    let (time, zone) =
        if text.contains(['T', 't']) { time.split_at(time.find(['Z', '+', '-'])?) } else { (time.trim_start(), "Z") };
    let zone = match zone {
        "Z" => "+0000 UTC".to_owned(),
        _ => {
            let (hours, minutes) = zone[1..].split_once(':').filter(|_| zone.len() == 6 && !zone.starts_with('Z'))?;
            match (number(hours, 2)?, number(minutes, 2)?) {
                (0, 0) => "+0000 UTC".to_owned(),
                (..=24, ..=60) => format!("{0}{hours}{minutes} {0}{hours}{minutes}", &zone[..1]),
                _ => return None,
            }
        }
    };
    let (time, fraction) = time.split_once(['.', ',']).unwrap_or((time, "0"));
    if fraction.is_empty() || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let fraction = format!(".{}", &fraction[..fraction.len().min(9)]);
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    let (hour, rest) = time.split_once(':')?;
    let (minute, second) = rest.split_once(':')?;
    let (hour, minute, second) = (number(hour, 2)?, number(minute, 2)?, number(second, 2)?);
    ((1..=days).contains(&day) && hour < 24 && minute < 60 && second < 60)
        .then(|| format!("{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}{fraction} {zone}"))
}

fn number(digits: &str, longest: usize) -> Option<u32> {
    digits.parse().ok().filter(|_| digits.len() <= longest && !digits.starts_with('+'))
}

//! Durations, sizes and numbers in the spellings of Go, which Compose reads and prints.

const SECOND: u64 = 1_000_000_000;

/// Returns the nanoseconds of a duration such as `1m30s`. Days (`d`) and weeks (`w`) are units too.
pub fn parse_duration(text: &str) -> Option<i64> {
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    if rest == "0" {
        return Some(0);
    }
    let is_numeric = |character: char| character.is_ascii_digit() || character == '.';
    let mut total: i64 = 0;
    loop {
        let (number, after) = rest.split_at(rest.find(|character| !is_numeric(character))?);
        let (unit, after) = after.split_at(after.find(is_numeric).unwrap_or(after.len()));
        let unit = match unit {
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => SECOND,
            "m" => 60 * SECOND,
            "h" => 3_600 * SECOND,
            "d" => 86_400 * SECOND,
            "w" => 604_800 * SECOND,
            _ => return None,
        } as i64;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') {
            return None;
        }
        let whole: i64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
        let fraction = &fraction[..fraction.len().min(18)];
        let scale = 10_f64.powi(fraction.len() as i32);
        let part = fraction.parse::<f64>().unwrap_or(0.0) * (unit as f64 / scale);
        total = total.checked_add(whole.checked_mul(unit)?)?.checked_add(part as i64)?;
        rest = after;
        if rest.is_empty() {
            return Some(if text.starts_with('-') { -total } else { total });
        }
    }
}

/// Prints nanoseconds as `1h0m0s`, `1.5s` or `100µs`.
pub fn format_duration(nanoseconds: i64) -> String {
    let sign = if nanoseconds < 0 { "-" } else { "" };
    let length = nanoseconds.unsigned_abs();
    let decimal = |value: u64, digits: usize| {
        let unit = 10_u64.pow(digits as u32);
        let text = format!("{}.{:0digits$}", value / unit, value % unit);
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    let seconds = decimal(length % (60 * SECOND), 9);
    match (length, length / (60 * SECOND)) {
        (0, _) => "0s".to_owned(),
        (..1_000, _) => format!("{sign}{length}ns"),
        (..1_000_000, _) => format!("{sign}{}µs", decimal(length, 3)),
        (..SECOND, _) => format!("{sign}{}ms", decimal(length, 6)),
        (_, 0) => format!("{sign}{seconds}s"),
        (_, minutes @ ..60) => format!("{sign}{minutes}m{seconds}s"),
        (_, minutes) => format!("{sign}{}h{}m{seconds}s", minutes / 60, minutes % 60),
    }
}

/// Returns the bytes of a size such as `1.5gb`. Every unit is a power of 1024.
pub fn parse_bytes(text: &str) -> Option<i64> {
    if let Ok(bytes) = text.parse() {
        return Some(bytes);
    }
    let end = text.rfind(|character: char| character.is_ascii_digit() || matches!(character, '.' | ' '))?;
    let (number, unit) = text.split_at(end + 1);
    let number: f64 = number.strip_suffix(' ').unwrap_or(number).parse().ok()?;
    let power = match unit.to_ascii_lowercase().as_bytes() {
        [] | [b'b'] => 0,
        [prefix] | [prefix, b'b'] | [prefix, b'i', b'b'] => 1 + b"kmgtp".iter().position(|known| known == prefix)?,
        _ => return None,
    };
    let bytes = number * 1024_f64.powi(power as i32);
    (0.0..i64::MAX as f64).contains(&bytes).then_some(bytes as i64)
}

/// Prints a number as Go's `%v` does: `1000`, `1.1`, `1e+07`.
pub(crate) fn format_float(value: f64) -> String {
    let scientific = format!("{value:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    match exponent.parse::<i32>().unwrap_or(0) {
        -4..6 => value.to_string(),
        exponent => format!("{digits}e{exponent:+03}"),
    }
}

//! Parses and normalizes Kubernetes quantities, such as `100m`, `1.5Gi` and `2e3`.

use serde_json::Value;

const MAX_LENGTH: usize = 64;
const NANOS_PER_UNIT: u128 = 1_000_000_000;
const NANOS_PER_MILLI: u128 = 1_000_000;
/// The power of ten of the smallest amount.
const NANO: i32 = -9;
/// Each is a thousand times the one before.
const DECIMAL: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];
/// Each is 1024 times the one before.
const BINARY: [&str; 7] = ["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];

/// In thousandths, rounded up. `None` if it is no quantity or too large.
pub fn millis(value: &Value) -> Option<i64> {
    Quantity::of(value)?.count(NANOS_PER_MILLI)
}

/// Rounded up. `None` if it is no quantity or too large.
pub fn units(value: &Value) -> Option<i64> {
    Quantity::of(value)?.count(NANOS_PER_UNIT)
}

/// As Kubernetes writes it: no fraction, and the largest suffix of the same notation.
pub(crate) fn normalised(value: &Value) -> Option<String> {
    Quantity::of(value).map(Quantity::text)
}

/// Rounds up.
pub(crate) fn round_to_millis(value: &mut Value) {
    if let Some(exact) = Quantity::of(value)
        && let Some(nanos) = exact.nanos.checked_next_multiple_of(NANOS_PER_MILLI)
    {
        *value = Quantity { nanos, ..exact }.text().into();
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Notation {
    Decimal,
    Binary,
    Exponent,
}

#[derive(Clone, Copy)]
struct Quantity {
    is_negative: bool,
    nanos: u128,
    notation: Notation,
}

impl Quantity {
    fn of(value: &Value) -> Option<Self> {
        match value {
            Value::String(text) if text.len() <= MAX_LENGTH => Self::parse(text.trim()),
            Value::Number(number) => Self::parse(&number.to_string()),
            _ => None,
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        let suffix = unsigned.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
        let number = unsigned.strip_suffix(suffix)?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits: u128 = format!("{whole}{fraction}").parse().ok()?;

        let step_in = |suffixes: &[&str]| suffixes.iter().position(|known| *known == suffix);
        let (notation, factor, exponent) = match (step_in(&DECIMAL), step_in(&BINARY)) {
            (Some(step), _) => (Notation::Decimal, 1, NANO + 3 * step as i32),
            (None, Some(step)) => (Notation::Binary, 1024_u128.pow(step as u32), 0),
            (None, None) => (Notation::Exponent, 1, suffix.strip_prefix(['e', 'E'])?.parse::<i8>().ok()?.into()),
        };
        let amount = digits.checked_mul(factor)?;
        let shift = exponent - NANO - fraction.len() as i32;
        let scale = 10_u128.checked_pow(shift.unsigned_abs())?;
        let nanos = if shift < 0 { amount.div_ceil(scale) } else { amount.checked_mul(scale)? };
        Some(Self { is_negative: text.starts_with('-'), nanos, notation })
    }

    fn count(self, nanos_each: u128) -> Option<i64> {
        let count = i64::try_from(self.nanos.div_ceil(nanos_each)).ok()?;
        Some(if self.is_negative { -count } else { count })
    }

    fn text(self) -> String {
        if self.nanos == 0 {
            return "0".to_owned();
        }
        let sign = if self.is_negative { "-" } else { "" };
        let units = self.nanos / NANOS_PER_UNIT;
        if self.notation == Notation::Binary && self.nanos.is_multiple_of(NANOS_PER_UNIT) && units >= 1024 {
            let (number, step) = reduce(units, 1024, BINARY.len());
            return format!("{sign}{number}{}", BINARY[step]);
        }
        let (number, step) = reduce(self.nanos, 1000, DECIMAL.len());
        let exponent = NANO + 3 * step as i32;
        if self.notation == Notation::Exponent && exponent != 0 {
            return format!("{sign}{number}e{exponent}");
        }
        format!("{sign}{number}{}", DECIMAL[step])
    }
}

/// Divides by `base` while nothing is lost and there is a larger suffix. Also gives the index of that suffix.
fn reduce(mut number: u128, base: u128, suffixes: usize) -> (u128, usize) {
    let mut step = 0;
    while step + 1 < suffixes && number.is_multiple_of(base) {
        number /= base;
        step += 1;
    }
    (number, step)
}

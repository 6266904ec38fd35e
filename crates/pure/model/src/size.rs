//! Sizes as people write them: `64m`, `1.5 GiB`.

/// go-units' `RAMInBytes`.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    parse(text, 1024.0)
}

/// A size in a container's options. Unlike a daemon's flag, it starts with a digit and has at most one space. `kilo` is
/// 1000 or 1024: Docker uses both.
pub fn parse_size(text: &str, kilo: f64) -> Result<u64, String> {
    if text.starts_with('.') || text.contains("  ") {
        return Err(format!("invalid size: '{text}'"));
    }
    parse(text, kilo)
}

/// Formats a size in its largest binary unit: `1.5 GiB`.
pub fn format_bytes(bytes: u64) -> String {
    const UNITS: [(u64, &str); 3] = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    let Some((size, unit)) = UNITS.iter().find(|(size, _)| bytes >= *size) else { return format!("{bytes} bytes") };
    let number = format!("{:.2}", bytes as f64 / *size as f64);
    format!("{} {unit}", number.trim_end_matches('0').trim_end_matches('.'))
}

fn parse(text: &str, kilo: f64) -> Result<u64, String> {
    let invalid = || format!("invalid size: '{text}'");
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let number: f64 = text[..end].parse().map_err(|_| invalid())?;
    let unit = text[end..].trim_start().to_ascii_lowercase();
    let unit = unit.strip_suffix('b').unwrap_or(&unit);
    let unit = unit.strip_suffix('i').unwrap_or(unit);
    let power = ["", "k", "m", "g", "t", "p"].iter().position(|u| *u == unit).ok_or_else(invalid)?;
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    Ok((number * kilo.powi(i32::try_from(power).unwrap_or(0))) as u64)
}

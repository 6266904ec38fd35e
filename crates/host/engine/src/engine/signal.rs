//! Names and numbers of signals, as `docker kill` and `--stop-signal` take them.

use crate::error::{EngineError, Result};

/// Same as moby's `signal.ParseSignal`.
pub(super) fn parse_signal(text: &str) -> Result<i32> {
    let invalid = || EngineError::Invalid(format!("Invalid signal: {text}"));
    if let Ok(number) = text.parse::<i32>() {
        return if (1..=64).contains(&number) { Ok(number) } else { Err(invalid()) };
    }
    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    if let Some(rest) = name.strip_prefix("RTMIN") {
        let plus: i32 = if rest.is_empty() {
            0
        } else {
            rest.strip_prefix('+').and_then(|n| n.parse().ok()).ok_or_else(invalid)?
        };
        return if plus <= 30 { Ok(34 + plus) } else { Err(invalid()) };
    }
    if let Some(rest) = name.strip_prefix("RTMAX") {
        let minus: i32 = if rest.is_empty() {
            0
        } else {
            rest.strip_prefix('-').and_then(|n| n.parse().ok()).ok_or_else(invalid)?
        };
        return if minus <= 30 { Ok(64 - minus) } else { Err(invalid()) };
    }
    format!("SIG{name}").parse::<nix::sys::signal::Signal>().map(|s| s as i32).map_err(|_| invalid())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_are_parsed_by_name_and_number() {
        for (text, number) in
            [("TERM", 15), ("SIGKILL", 9), ("sighup", 1), ("12", 12), ("RTMIN+3", 37), ("SIGRTMAX", 64)]
        {
            assert_eq!(parse_signal(text).unwrap(), number, "{text}");
        }
        assert_eq!(parse_signal("FOO").unwrap_err().to_string(), "Invalid signal: FOO");
        assert!(parse_signal("0").is_err() && parse_signal("65").is_err());
    }
}

//! The last result of a task's health check, for as long as that fails.

use serde::{Deserialize, Serialize};

/// Limit of a check's output in a report, in characters.
const MAX_OUTPUT: usize = 300;
/// Beginning of the engine's text for a check that took too long.
pub const CHECK_TIMED_OUT: &str = "Health check exceeded timeout";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedCheck {
    pub kind: CheckFailure,
    /// The end of its output, in one line.
    pub output: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckFailure {
    Exited(i32),
    TimedOut,
    /// Its program is missing, or cannot be executed.
    CannotRun,
}

impl FailedCheck {
    /// Reads a result of the engine. Returns `None` if the check has passed.
    pub fn of(exit_code: i32, output: &str) -> Option<Self> {
        let line = Vec::from_iter(crate::text::plain(output).split_whitespace()).join(" ");
        // `curl … || exit 1` hides the shell's code.
        let is_missing =
            line.contains("sh: ") && (line.ends_with(": not found") || line.ends_with("command not found"));
        let kind = match exit_code {
            0 => return None,
            -1 if line.starts_with(CHECK_TIMED_OUT) => CheckFailure::TimedOut,
            -1 | 126 | 127 => CheckFailure::CannotRun,
            _ if is_missing => CheckFailure::CannotRun,
            code => CheckFailure::Exited(code),
        };
        let skipped = line.chars().count().saturating_sub(MAX_OUTPUT);
        Some(Self { kind, output: line.trim_end_matches('.').chars().skip(skipped).collect() })
    }
}

impl std::fmt::Display for FailedCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.kind {
            CheckFailure::Exited(code) => write!(f, "its health check exits with {code}")?,
            CheckFailure::TimedOut => f.write_str("its health check is too slow")?,
            CheckFailure::CannotRun => f.write_str("its health check cannot run")?,
        }
        if self.output.is_empty() { f.write_str(" and prints nothing") } else { write!(f, ": {}", self.output) }
    }
}

//! The last result of a task's failing health check, as its node reports it.

use std::time::Duration;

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
        // curl's progress meter differs at each run.
        let line = &line[line.find("curl: (").unwrap_or(0)..];
        let skipped = line.chars().count().saturating_sub(MAX_OUTPUT);
        Some(Self { kind, output: line.trim_end_matches('.').chars().skip(skipped).collect() })
    }

    /// Returns the time after which a deploy gives a new task up, if waiting is unlikely to end this failure.
    pub fn allowance(&self) -> Option<Duration> {
        /// An entrypoint may still install the program.
        const MISSING_PROGRAM: Duration = Duration::from_secs(20);
        /// Application servers answer 404 while they load.
        const WRONG_PAGE: Duration = Duration::from_mins(2);
        // These are the words of curl, BusyBox's wget and GNU's wget for a status from 400 to 409.
        let refusals = ["returned error: 40", "error: HTTP/1.0 40", "error: HTTP/1.1 40", "ERROR 40"];
        match self.kind {
            CheckFailure::CannotRun => Some(MISSING_PROGRAM),
            CheckFailure::Exited(_) => refusals.iter().any(|words| self.output.contains(words)).then_some(WRONG_PAGE),
            CheckFailure::TimedOut => None,
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deploy_does_not_wait_long_for_a_check_that_asks_for_the_wrong_page() {
        let allowance = |output| FailedCheck::of(1, output).unwrap().allowance();
        assert!(allowance("0 0 --:--:-- curl: (22) The requested URL returned error: 404").is_some());
        assert!(allowance("wget: server returned error: HTTP/1.1 401 Unauthorized").is_some());
        assert_eq!(allowance("curl: (22) The requested URL returned error: 503"), None);
        assert_eq!(allowance("curl: (7) Failed to connect to localhost port 4040"), None);
    }
}

//! Records of crashes of skep's own processes: the daemon, the container supervisor, and companion processes such as
//! `skep-proxy`.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// Number of newest crashes that a host keeps and reports.
pub const MAX_CRASHES: usize = 10;
/// Limit of a process's name, in characters.
const MAX_NAME: usize = 32;

/// The signals that would dump a core, with their numbers on x86-64 and ARM64.
pub const FATAL_SIGNALS: [(i32, &str); 10] = [
    (3, "SIGQUIT"),
    (4, "SIGILL"),
    (5, "SIGTRAP"),
    (6, "SIGABRT"),
    (7, "SIGBUS"),
    (8, "SIGFPE"),
    (11, "SIGSEGV"),
    (24, "SIGXCPU"),
    (25, "SIGXFSZ"),
    (31, "SIGSYS"),
];

/// A process that has died of a signal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crash {
    /// `daemon`, `supervisor`, or the name of a companion.
    pub process: String,
    /// The signal, one of [`FATAL_SIGNALS`]. `None` if the process was killed, and could not record it.
    pub signal: Option<i32>,
    /// For a killed process, the time at which its end was noticed.
    pub at: Timestamp,
}

/// A crash, as the API has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CrashReport {
    pub time: String,
    /// The age by the host's clock, which may differ from the client's.
    pub seconds_ago: u64,
    /// Empty if the process was killed.
    pub signal: String,
    pub text: String,
}

pub fn signal_name(number: i32) -> &'static str {
    FATAL_SIGNALS.iter().find(|(known, _)| *known == number).map_or("an unknown signal", |(_, name)| name)
}

impl Crash {
    /// Says where the cause is found on the host.
    pub fn advice(&self) -> &'static str {
        match self.signal {
            Some(_) => "`journalctl -u skep` on the host has its last lines: please report them as a bug",
            None => "`journalctl -k` on the host shows whether memory ran out",
        }
    }

    pub fn sentence(&self, hostname: &str) -> String {
        format!("On {hostname}, {self}. {}.", self.advice())
    }

    pub fn report(&self, hostname: &str, now: Timestamp) -> CrashReport {
        CrashReport {
            time: self.at.sortable(),
            seconds_ago: now.since(self.at).as_secs(),
            signal: self.signal.map(signal_name).unwrap_or_default().to_owned(),
            text: self.sentence(hostname),
        }
    }
}

impl fmt::Display for Crash {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.signal {
            Some(signal) => write!(formatter, "skep's {} process died of {}", self.process, signal_name(signal)),
            None => write!(formatter, "skep's {} process was killed", self.process),
        }
    }
}

/// Returns what the swarm stores of a host's report, which has the oldest crash first.
pub fn within_limits(mut crashes: Vec<Crash>) -> Vec<Crash> {
    crashes.drain(..crashes.len().saturating_sub(MAX_CRASHES));
    for crash in &mut crashes {
        crash.process = crash.process.chars().take(MAX_NAME).collect();
    }
    crashes
}

//! Signals: measurements that are abnormal for a service, a host or the swarm (ADR 0060).
//!
//! This module has the stored form of signals, and the measurements that hosts report. The crate `monitor` has the
//! table of signals and their rules.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{NodeId, Timestamp};

/// Path at which every proxy answers with its [`host_mark`], for any domain.
pub const MARK_PATH: &str = "/.well-known/skep-check";

/// The swarm has one such resource, which only the leader writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Signals {
    /// By `KIND/SUBJECT`, such as `disk-full/node2`.
    pub abnormal: BTreeMap<String, SignalReport>,
    /// The URLs of sites whose DNS records have all led to this swarm at some time, each with the last leader that has
    /// seen so. Another host may have another resolver, or lack the route.
    pub reached: BTreeMap<String, NodeId>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignalReport {
    pub says: String,
    pub advice: String,
    pub since: Timestamp,
    /// Time of the numbers in `says`.
    pub measured_at: Timestamp,
}

/// The use of something that has a limit. A limit of 0 means that there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Fill {
    pub used: u64,
    pub limit: u64,
}

impl Fill {
    pub fn percent(self) -> u64 {
        self.used.saturating_mul(100).checked_div(self.limit).unwrap_or(0)
    }

    pub fn free(self) -> u64 {
        if self.limit == 0 { u64::MAX } else { self.limit.saturating_sub(self.used) }
    }
}

/// The kernel's pressure stall information: percent of the last minute in which processes waited for a resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Pressure {
    pub cpu: f64,
    pub memory: f64,
    pub io: f64,
}

impl Pressure {
    /// `file` returns the text for `cpu`, `memory` or `io`. It is empty if the kernel does not count.
    pub fn parse(file: impl Fn(&str) -> String) -> Self {
        let percent = |resource| {
            let text = file(resource);
            text.split_whitespace().find_map(|word| word.strip_prefix("avg60=")?.parse().ok()).unwrap_or(0.0)
        };
        Self { cpu: percent("cpu"), memory: percent("memory"), io: percent("io") }
    }
}

/// A host's saturation and errors, beside the use that [`crate::monitoring::usage::Usage`] has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HostSaturation {
    /// The inodes of the data root's file system.
    pub inodes: Fill,
    /// True if that file system is read-only, as after an error of the disk.
    pub is_read_only: bool,
    pub open_files: Fill,
    /// Processes and threads.
    pub processes: Fill,
    pub tracked_connections: Fill,
    pub pressure: Pressure,
    /// Containers' look-ups of outside names since the daemon's start, and those that no name server answered.
    pub lookups: u64,
    pub failed_lookups: u64,
}

/// The same for a container. Counts are since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerSaturation {
    /// Processes that the kernel has killed for lack of memory.
    pub memory_kills: u64,
    /// Time for which its limit of CPU has held it back.
    pub throttled_seconds: f64,
    /// The open files of the process that is nearest to its limit.
    pub open_files: Fill,
    /// Processes and threads.
    pub processes: Fill,
    /// Attempts to start a process or thread beyond that limit.
    pub refused_processes: u64,
    /// Processes that a signal has stopped, but for those on a terminal.
    pub stopped_processes: u64,
    /// Lines of its log that report an error, since the daemon first looked.
    pub error_lines: u64,
    pub pressure: Pressure,
}

/// A container's look-ups of names without a dot that nobody knows. Such a name is meant to be a service's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UnknownNames {
    pub count: u64,
    pub last: String,
}

/// The result of asking one address of a domain for [`MARK_PATH`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DomainAnswer {
    Page {
        status: u16,
        /// The start of the body.
        text: String,
        /// True if its headers are those of a CDN or another proxy in front of the swarm.
        is_of_cdn: bool,
    },
    /// The text is the reason.
    NoAnswer(String),
}

/// Tells a swarm's hosts from other servers. The checksum is too short to give the host's name away.
pub fn host_mark(hostname: &str) -> String {
    const MULTIPLIER: u16 = 31;
    let checksum = hostname.bytes().fold(0_u16, |sum, byte| sum.wrapping_mul(MULTIPLIER).wrapping_add(byte.into()));
    format!("skep {checksum:04x}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pressure_is_the_last_minute_in_which_some_processes_waited() {
        let text = "some avg10=1.00 avg60=62.50 avg300=3.00 total=4\nfull avg10=0.00 avg60=7.00 avg300=0.00 total=0";
        let pressure = Pressure::parse(|resource| if resource == "io" { text.to_owned() } else { String::new() });
        assert_eq!(pressure, Pressure { io: 62.5, ..Pressure::default() });
    }
}

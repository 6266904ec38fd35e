//! Moves the daemon's heavy child processes, such as backups, into a cgroup with the same low CPU weight as builds.
//!
//! A nice value would not be enough. It counts only within the daemon's cgroup, which gets as much CPU time as all
//! containers together.

use skep_model::containers::priority::LOW_CPU_SHARES;

use super::Engine;
use crate::cgroup::{BACKGROUND, Cgroup};

/// A container's usual weight on cgroup v1 and on v2.
const USUAL_SHARES: i64 = 1024;
const USUAL_WEIGHT: i64 = 100;

impl Engine {
    /// Moves a process beside the containers. If that fails, it runs on where it is.
    pub fn give_low_priority(&self, pid: u32) {
        let group = Cgroup::new(&self.inner.features, &format!("{}/{BACKGROUND}", self.cgroup_parent()));
        let (file, weight) = match group.is_v2() {
            true => ("cpu.weight", LOW_CPU_SHARES * USUAL_WEIGHT / USUAL_SHARES),
            false => ("cpu.shares", LOW_CPU_SHARES),
        };
        let moved = (group.path("cpu", "").map_or(Ok(()), std::fs::create_dir_all))
            .and_then(|()| group.write("cpu", file, &weight.to_string()))
            .and_then(|()| group.write("cpu", "cgroup.procs", &pid.to_string()));
        if let Err(error) = moved {
            tracing::debug!(%error, pid, "cannot lower the weight of a process");
        }
    }
}

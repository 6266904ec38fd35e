//! Kills all processes of a cgroup without waiting for their exit, because a process that is blocked on a frozen device
//! cannot exit yet.
//!
//! A process with a pending SIGKILL neither returns to its program nor forks. So the work is done once every process
//! that the cgroup lists has been sent the signal.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use super::{Cgroup, warm_up};
use crate::spec::HostFeatures;

const MAX_ROUNDS: usize = 200;
/// Time for a fork that was past its check for signals to list its child.
const FORK_TIME: Duration = Duration::from_millis(10);

impl Cgroup {
    /// Returns once every process has SIGKILL pending. Unlike [`Self::kill_all`], this fails if it cannot be sure.
    pub(crate) fn kill_without_waiting(&self, features: &HostFeatures) -> io::Result<()> {
        if self.directories.iter().all(|directory| self.mounts.contains(directory)) {
            return Err(io::Error::other("it has no control group of its own"));
        }
        if self.killable {
            // The rounds below do the same, only not at one instant.
            let _ = self.write("", "cgroup.kill", "1");
        }
        let mut killed = BTreeSet::new();
        for _ in 0..MAX_ROUNDS {
            let mut listed = BTreeSet::new();
            self.directories.iter().try_for_each(|group| unless_gone(list(group, &mut listed)))?;
            // A number that was seen before may belong to a new process, so all get the signal again.
            listed.iter().try_for_each(|pid| unless_gone(crate::sys::process::kill(*pid, libc::SIGKILL)))?;
            if listed.is_subset(&killed) {
                // On v1, a paused process ends only after a thaw.
                return self.freezer().map_or(Ok(()), |freezer| freezer.set(false));
            }
            killed = listed;
            // On v2, this waits for all forks that are under way.
            warm_up(features);
            std::thread::sleep(FORK_TIME);
        }
        Err(io::Error::other("new processes keep appearing in its control group"))
    }
}

/// Adds the processes of a group, and of those below it.
fn list(group: &Path, pids: &mut BTreeSet<i32>) -> io::Result<()> {
    let text = match fs::read_to_string(group.join("cgroup.procs")) {
        // A group of threads has its processes listed further up.
        Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => return Ok(()),
        read => read?,
    };
    pids.extend(text.lines().filter_map(|line| line.parse::<i32>().ok()).filter(|pid| *pid > 0));
    for entry in fs::read_dir(group)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            unless_gone(list(&entry.path(), pids))?;
        }
    }
    Ok(())
}

fn unless_gone(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV | libc::ESRCH)) => Ok(()),
        other => other,
    }
}

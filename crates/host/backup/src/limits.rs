//! Resource limits of the child process that runs a backup job. They keep the job from harming its host or from running
//! for ever.
//!
//! If a limit cannot be set, the job runs without that limit.

use std::io::Write;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::error::{Error, ErrorKind, Result};
use crate::watch::Watch;

/// Time without progress after which a job fails.
pub(crate) const STALL_LIMIT: Duration = Duration::from_mins(10);
/// Time for which a request to the target is repeated. It must stay below [`STALL_LIMIT`].
pub(crate) const LONGEST_OUTAGE: Duration = Duration::from_mins(8);
/// Time that a cancelled or stalled job has to remove its lock and its files.
pub(crate) const CANCEL_GRACE: Duration = Duration::from_secs(30);
/// Linux derives the I/O priority from this: best effort, level 6 of 0 to 7.
const NICENESS: i32 = 10;
/// rustic_core has several threads and buffers for each core, so this bounds the memory.
const MAX_CORES: usize = 4;
/// Lowest memory limit. It counts reserved memory, such as the stacks of threads, which is more than the used.
const MIN_MEMORY_LIMIT: u64 = 1 << 30;

/// Limits the process to a quarter of the host's memory, and makes it the first victim if the host runs out. A
/// panic ends it at once.
pub(crate) fn confine_process() {
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    // RLIMIT_DATA counts writable private memory. RLIMIT_AS would count the address space that malloc only reserves.
    lower_limit(Resource::Data, MIN_MEMORY_LIMIT.max(skep_os::memory::total_bytes() / 4));
    // A failed allocation aborts the process, and its core file would hold the keys.
    lower_limit(Resource::Core, 0);
    // A restore needs fewer requests if it can hold more files open.
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    // At the memory limit, starting a thread panics. The default hook then deadlocks if its backtrace finds no memory,
    // and rustic_core's other threads may wait for the lost one.
    std::panic::set_hook(Box::new(|panic| {
        let _ = writeln!(std::io::stderr(), "{panic}");
        std::process::abort();
    }));
}

fn lower_limit(resource: Resource, value: u64) {
    let value = Some(getrlimit(resource).current.map_or(value, |inherited| inherited.min(value)));
    let _ = setrlimit(resource, Rlimit { current: value, maximum: value });
}

/// Lowers the CPU and I/O priority of the calling thread, and confines it to a few cores.
pub(crate) fn lower_thread() {
    // On Linux the call concerns only this thread.
    let _ = rustix::process::nice(NICENESS);
    let Ok(allowed) = sched_getaffinity(None) else { return };
    let cores = Vec::from_iter((0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)));
    // Jobs that run at the same time begin at different cores.
    let first = std::process::id() as usize % cores.len().max(1);
    let mut chosen = CpuSet::new();
    cores.iter().cycle().skip(first).take(MAX_CORES).for_each(|core| chosen.set(*core));
    let _ = sched_setaffinity(None, &chosen);
}

/// Fails a job that makes no progress, and gives up one that does not end.
pub(crate) struct Watchdog {
    steps: u64,
    last_progress: Instant,
    deadline: Option<Instant>,
}

impl Watchdog {
    pub(crate) fn new(now: Instant) -> Self {
        Self { steps: 0, last_progress: now, deadline: None }
    }

    /// Fails the job, and starts its grace time.
    pub(crate) fn stop(&mut self, watch: &Watch, error: Error, now: Instant) {
        watch.fail(error);
        self.deadline.get_or_insert(now + CANCEL_GRACE);
    }

    /// Returns the job's error once its grace time is over.
    pub(crate) fn observe(&mut self, watch: &Watch, now: Instant) -> Result<()> {
        let steps = watch.steps();
        if std::mem::replace(&mut self.steps, steps) != steps {
            self.last_progress = now;
        } else if now.duration_since(self.last_progress) >= STALL_LIMIT {
            self.stop(watch, Error::new(ErrorKind::Stalled, "it made no progress for 10 minutes"), now);
        }
        if self.deadline.is_some_and(|deadline| now >= deadline) { watch.check() } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_fails_ten_minutes_after_its_last_step_and_is_given_up_after_the_grace_time() {
        let watch = Watch::default();
        let start = Instant::now();
        let mut watchdog = Watchdog::new(start);
        let mut state_at = |seconds| {
            let is_given_up = watchdog.observe(&watch, start + Duration::from_secs(seconds)).is_err();
            (watch.check().err().map(|error| error.kind), is_given_up)
        };
        watch.step().unwrap();
        assert_eq!(state_at(500), (None, false));
        assert_eq!(state_at(1099), (None, false));
        assert_eq!(state_at(1100), (Some(ErrorKind::Stalled), false));
        assert_eq!(state_at(1129), (Some(ErrorKind::Stalled), false));
        assert_eq!(state_at(1130), (Some(ErrorKind::Stalled), true));
    }
}

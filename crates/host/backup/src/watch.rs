//! State that all threads of a backup job share: the job's progress, and its first error. That error makes the other
//! threads stop.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use rustic_core::{ProgressBars, ProgressType, RusticProgress};
use skep_os::locked;

use crate::error::{Error, Result};
use crate::job::Progress;

/// Time after which a waiting job looks whether it has failed.
pub(crate) const CHECK_PERIOD: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Default)]
pub(crate) struct Watch(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    progress: Mutex<Progress>,
    /// A count that grows while the job is not stalled.
    steps: AtomicU64,
    failure: OnceLock<Error>,
}

impl Watch {
    /// Fails the job, and returns its first error. rustic_core only logs some errors, so they are recorded here.
    pub(crate) fn fail(&self, error: Error) -> Error {
        self.0.failure.get_or_init(|| error).clone()
    }

    pub(crate) fn check(&self) -> Result<()> {
        self.0.failure.get().cloned().map_or(Ok(()), Err)
    }

    /// Notes that the job goes on, unless it has failed.
    pub(crate) fn step(&self) -> Result<()> {
        self.0.steps.fetch_add(1, Ordering::Relaxed);
        self.check()
    }

    /// Returns early if the job fails. The wait is no progress.
    pub(crate) fn sleep(&self, time: Duration) -> Result<()> {
        let began = Instant::now();
        while began.elapsed() < time {
            self.check()?;
            std::thread::sleep(CHECK_PERIOD);
        }
        Ok(())
    }

    /// Unlike [`Self::update`], this is no progress.
    pub(crate) fn note_outage(&self, is_waiting: bool) {
        locked(&self.0.progress).awaits_target = is_waiting;
    }

    pub(crate) fn steps(&self) -> u64 {
        self.0.steps.load(Ordering::Relaxed)
    }

    pub(crate) fn progress(&self) -> Progress {
        *locked(&self.0.progress)
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Progress)) {
        self.0.steps.fetch_add(1, Ordering::Relaxed);
        change(&mut locked(&self.0.progress));
    }
}

impl ProgressBars for Watch {
    fn progress(&self, kind: ProgressType, _title: &str) -> rustic_core::Progress {
        match kind {
            ProgressType::Bytes => rustic_core::Progress::new(self.clone()),
            ProgressType::Spinner | ProgressType::Counter => rustic_core::Progress::hidden(),
        }
    }
}

impl RusticProgress for Watch {
    fn is_hidden(&self) -> bool {
        false
    }

    fn set_length(&self, bytes: u64) {
        self.update(|progress| progress.total_bytes = Some(bytes));
    }

    fn set_title(&self, _title: &str) {}

    fn inc(&self, bytes: u64) {
        self.update(|progress| progress.bytes += bytes);
    }

    fn finish(&self) {}
}

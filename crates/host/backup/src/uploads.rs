//! Uploads a backup's pack files in the background. `rustic_core` alone uploads one pack at a time, which leaves the
//! connection to a distant server idle between packs.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::thread::JoinHandle;

use skep_os::locked;

use crate::watch::Watch;
use crate::{Error, Result};

/// Each holds a pack in memory.
const MAX_RUNNING: usize = 2;

pub(crate) struct Uploads {
    running: Mutex<VecDeque<JoinHandle<Result<()>>>>,
    watch: Watch,
}

impl Uploads {
    pub(crate) fn new(watch: &Watch) -> Self {
        Self { running: Mutex::default(), watch: watch.clone() }
    }

    pub(crate) fn start(&self, upload: impl FnOnce() -> Result<()> + Send + 'static) -> Result<()> {
        let mut running = locked(&self.running);
        self.join(&mut running, MAX_RUNNING - 1)?;
        running.push_back(std::thread::spawn(upload));
        Ok(())
    }

    /// Waits for all, and fails if any has ever failed.
    pub(crate) fn finish(&self) -> Result<()> {
        self.join(&mut locked(&self.running), 0)
    }

    fn join(&self, running: &mut VecDeque<JoinHandle<Result<()>>>, left: usize) -> Result<()> {
        for upload in running.drain(..running.len().saturating_sub(left)) {
            if let Err(error) = upload.join().unwrap_or_else(|_| Err(Error::internal("an upload panicked"))) {
                self.watch.fail(error);
            }
        }
        self.watch.check()
    }
}

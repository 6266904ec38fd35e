//! The context that the code of a running backup job shares: its progress and first error, the channel for its reports
//! to the daemon, and the priority of its threads.

use std::sync::mpsc::Sender;

use crate::error::{Error, Result};
use crate::job::Event;
use crate::limits;
use crate::watch::Watch;

pub(crate) struct Context {
    pub(crate) watch: Watch,
    pub(crate) events: Sender<Event>,
    /// False if the job shares its process, whose priorities are not the job's to change.
    pub(crate) is_child: bool,
}

impl Context {
    pub(crate) fn announce(&self, event: Event) {
        // Nobody listens to a job that was given up.
        let _ = self.events.send(event);
    }

    /// Runs `work` at a low priority, which the threads that it starts inherit. The job's own thread keeps its priority
    /// for the time in which tasks are frozen, since raising one needs a capability.
    pub(crate) fn in_background<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        let mut work = Some(work);
        let mut result = None;
        self.run_lowered(&mut || result = work.take().map(|work| work()))?;
        result.unwrap_or_else(|| Err(Error::internal("a thread of the job did not run")))
    }

    /// Has no type parameter, so that the code that starts a thread is compiled once.
    fn run_lowered(&self, work: &mut (dyn FnMut() + Send)) -> Result<()> {
        let lowered = || {
            if self.is_child {
                limits::lower_thread();
            }
            work();
        };
        skep_os::on_own_thread("backup", lowered).map_err(Error::internal)
    }
}

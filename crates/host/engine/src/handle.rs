//! The engine's in-memory handle of one container: its stored record, the resources of its present run, and the state
//! that callers can wait for.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use skep_model::ContainerId;
use skep_model::kubernetes::pod_setup::RunValues;
use skep_os::file::Durability;
use skep_os::locked;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::container::{ContainerRecord, Hub, Status, StdinSlot, TaskFile};
use crate::error::{EngineError, Result};
use crate::logs::{ErrorCount, LogWriter};

/// State that callers can wait for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RunState {
    pub(crate) alive: bool,
    /// Waiting for the restart policy's delay.
    pub(crate) restarting: bool,
    /// Number of runs that have ended.
    pub(crate) exits: u64,
    pub(crate) exit_code: i32,
    /// Why the last start has failed.
    pub(crate) error: String,
    /// True if the last run has ended because the supervisor died.
    pub(crate) lost_supervisor: bool,
    pub(crate) removed: bool,
    /// True once its pod is closed, so that it cannot run again.
    pub(crate) has_pod_ended: bool,
}

/// Resources of one run.
#[derive(Debug, Default)]
pub(crate) struct RunIo {
    pub(crate) pumps: Vec<JoinHandle<()>>,
    /// Terminal, kept for resizing.
    pub(crate) pty: Option<Arc<OwnedFd>>,
}

/// Stopwatch of the time that a container has spent in freezes, which may overlap.
#[derive(Clone, Debug, Default)]
pub(crate) struct FrozenTime {
    freezes: u32,
    since: Option<Instant>,
    earlier: Duration,
}

impl FrozenTime {
    pub(crate) fn begin(&mut self) {
        self.freezes += 1;
        self.since.get_or_insert_with(Instant::now);
    }

    pub(crate) fn end(&mut self) {
        self.freezes -= 1;
        if self.freezes == 0 {
            self.earlier = self.total();
            self.since = None;
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.freezes > 0
    }

    pub(crate) fn total(&self) -> Duration {
        self.earlier + self.since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

#[derive(Debug)]
pub(crate) struct Container {
    pub(crate) id: ContainerId,
    /// The directory `data_root/containers/<id>`.
    pub(crate) dir: PathBuf,
    record: Mutex<Arc<ContainerRecord>>,
    /// Lock for whole operations (start, stop, remove…), held across awaits, so that a container has only one at a
    /// time.
    pub(crate) operation: tokio::sync::Mutex<()>,
    pub(crate) run_state: watch::Sender<RunState>,
    pub(crate) hub: Hub,
    pub(crate) stdin: Arc<StdinSlot>,
    pub(crate) log: Mutex<Option<LogWriter>>,
    /// Counts up with every write to the log.
    pub(crate) log_grown: watch::Sender<u64>,
    pub(crate) log_errors: Mutex<ErrorCount>,
    pub(crate) run: Mutex<RunIo>,
    /// Task that releases the last run's root. A writable layer must not be mounted twice at once.
    pub(crate) unmounting: Mutex<Option<JoinHandle<()>>>,
    /// Cancelled at the end of the present run (for its health checks) or of the wait for a restart.
    pub(crate) run_token: Mutex<CancellationToken>,
    /// True if the record on disk is outdated.
    unsaved: AtomicBool,
    /// Held from a change to its write, so that an older record never replaces a newer one on disk.
    saving: Mutex<()>,
    /// Number of failed starts since the last successful one.
    pub(crate) failed_starts: AtomicU32,
    /// Secrets of a task, kept only in memory. After a restart of the daemon, the agent sends them again.
    pub(crate) task_files: Mutex<Vec<TaskFile>>,
    /// The next start takes them.
    pub(crate) run_values: Mutex<Option<RunValues>>,
    /// Held while the volumes of the pod are prepared, updated or removed. Only that of the main container is used.
    pub(crate) pod_volumes: Arc<Mutex<()>>,
    pub(crate) frozen_time: Mutex<FrozenTime>,
}

impl Container {
    pub(crate) fn new(dir: PathBuf, record: ContainerRecord) -> Self {
        let run_state = RunState { exit_code: record.state.exit_code, ..RunState::default() };
        Self {
            id: record.id.clone(),
            dir,
            record: Mutex::new(Arc::new(record)),
            operation: tokio::sync::Mutex::default(),
            run_state: watch::channel(run_state).0,
            hub: Hub::default(),
            stdin: Arc::default(),
            log: Mutex::default(),
            log_grown: watch::channel(0).0,
            log_errors: Mutex::default(),
            run: Mutex::default(),
            unmounting: Mutex::default(),
            run_token: Mutex::default(),
            unsaved: AtomicBool::new(false),
            saving: Mutex::default(),
            failed_starts: AtomicU32::new(0),
            task_files: Mutex::default(),
            run_values: Mutex::default(),
            pod_volumes: Arc::default(),
            frozen_time: Mutex::default(),
        }
    }

    pub(crate) fn record(&self) -> Arc<ContainerRecord> {
        Arc::clone(&locked(&self.record))
    }

    pub(crate) fn name(&self) -> String {
        self.record().name.clone()
    }

    /// Changes the record in memory only.
    pub(crate) fn change(&self, change: impl FnOnce(&mut ContainerRecord)) -> Arc<ContainerRecord> {
        let mut record = locked(&self.record);
        change(Arc::make_mut(&mut record));
        Arc::clone(&record)
    }

    /// Changes the record in memory and on disk.
    pub(crate) fn update(&self, change: impl FnOnce(&mut ContainerRecord)) -> Result<Arc<ContainerRecord>> {
        let _saving = locked(&self.saving);
        let record = self.change(change);
        save(&self.dir, &record)?;
        Ok(record)
    }

    /// Records something that has already happened. If the disk is full, the next daemon learns it from the supervisor,
    /// or from what [`Self::retry_save`] writes.
    pub(crate) fn update_or_warn(&self, change: impl FnOnce(&mut ContainerRecord)) -> Arc<ContainerRecord> {
        let _saving = locked(&self.saving);
        let record = self.change(change);
        let saved = save(&self.dir, &record);
        self.unsaved.store(saved.is_err(), Ordering::Relaxed);
        if let Err(error) = saved {
            tracing::warn!(container.id = %self.id, %error, "could not store the state of a container");
        }
        record
    }

    /// Writes the record if an earlier write has failed.
    pub(crate) fn retry_save(&self) {
        if self.unsaved.load(Ordering::Relaxed) {
            self.update_or_warn(|_| {});
        }
    }

    /// Returns a token for the run or wait that begins now, and cancels the previous one.
    pub(crate) fn renew_token(&self) -> CancellationToken {
        let token = CancellationToken::new();
        std::mem::replace(&mut *locked(&self.run_token), token.clone()).cancel();
        token
    }

    pub(crate) fn cancel_token(&self) {
        locked(&self.run_token).cancel();
    }

    pub(crate) fn update_run_state(&self, change: impl FnOnce(&mut RunState)) {
        self.run_state.send_modify(change);
    }
}

pub(crate) const RECORD: &str = "config.json";
/// Copy of the record from a user's last request, or from the last start of the daemon.
pub(crate) const RECORD_COPY: &str = "config.kept.json";

/// Replaces the file by rename, so that a killed daemon leaves the old or the new one. It is not synced, which would
/// take milliseconds at every change. If the power fails soon afterwards, the file may be empty, and [`load`] uses the
/// copy.
pub(crate) fn save(dir: &Path, record: &ContainerRecord) -> Result<()> {
    let path = dir.join(RECORD);
    let text = serde_json::to_vec(record)
        .map_err(|e| EngineError::Internal(format!("failed to encode the record of the container: {e}")))?;
    skep_os::file::write(&path, &text, Durability::Renamed).map_err(EngineError::file("failed to write", path))
}

/// Makes the present record the copy, which [`save`] leaves alone.
pub(crate) fn keep(dir: &Path) {
    let copy = dir.join(RECORD_COPY);
    let _ = std::fs::remove_file(&copy);
    if let Err(error) = std::fs::hard_link(dir.join(RECORD), &copy) {
        tracing::warn!(%error, path = %copy.display(), "could not keep a second copy of a container's record");
    }
}

pub(crate) fn load(dir: &Path) -> Result<ContainerRecord> {
    let read = |name| {
        let path = dir.join(name);
        let text = std::fs::read(&path).map_err(EngineError::file("failed to read", &path))?;
        serde_json::from_slice(&text).map_err(|e| EngineError::Internal(format!("{}: {e}", path.display())))
    };
    let fall_back = |error| {
        let mut record: ContainerRecord = read(RECORD_COPY).map_err(|_| error)?;
        // The record has changed since the copy was made, most often because the container was started.
        if record.state.status != Status::Removing {
            record.state.status = Status::Running;
        }
        Ok(record)
    };
    read(RECORD).or_else(fall_back)
}

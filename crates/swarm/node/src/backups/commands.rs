//! Runs the commands that the user has configured to run in a task's container before and after a backup.
//!
//! Each command runs only once per backup, even if the backup includes several volumes of the task.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use skep_engine::{Engine, EngineError};
use skep_model::data::backup::{BackupCommand, BackupCommands};
use skep_model::error::sentence;
use skep_os::locked;
use tokio::sync::OnceCell;

/// A command that hangs would hold up all later backups of its stack.
const TIMEOUT_HOURS: u64 = 6;

/// The commands that jobs share at present, by run and container.
#[derive(Default)]
pub(super) struct SharedCommands(Mutex<BTreeMap<(String, String), Weak<TaskCommands>>>);

/// The commands of one task in one run. Each job for one of the task's volumes has a reference.
pub(super) struct TaskCommands {
    container: String,
    commands: BackupCommands,
    has_begun: AtomicBool,
    result_before: OnceCell<Result<(), String>>,
    has_failed_job: AtomicBool,
}

impl SharedCommands {
    pub(super) fn join(&self, run: &str, container: &str, commands: &BackupCommands) -> Arc<TaskCommands> {
        let mut all = locked(&self.0);
        all.retain(|_, task| task.strong_count() > 0);
        let known = all.entry((run.to_owned(), container.to_owned())).or_default();
        let task = known.upgrade().unwrap_or_else(|| {
            Arc::new(TaskCommands {
                container: container.to_owned(),
                commands: commands.clone(),
                has_begun: AtomicBool::new(false),
                result_before: OnceCell::new(),
                has_failed_job: AtomicBool::new(false),
            })
        });
        *known = Arc::downgrade(&task);
        task
    }
}

impl TaskCommands {
    /// The first job runs the command, and the others wait for its result.
    pub(super) async fn before(&self, engine: &Engine) -> Result<(), String> {
        self.has_begun.store(true, Ordering::Relaxed);
        self.result_before.get_or_init(|| self.run(engine, self.commands.before.as_ref())).await.clone()
    }

    /// The last job runs the commands.
    pub(super) async fn after(self: Arc<Self>, engine: &Engine, has_failed: bool) -> Result<(), String> {
        self.has_failed_job.fetch_or(has_failed, Ordering::Relaxed);
        let Some(task) = Arc::into_inner(self).filter(|task| task.has_begun.load(Ordering::Relaxed)) else {
            return Ok(());
        };
        task.run(engine, task.commands.after.as_ref()).await?;
        if task.has_failed_job.load(Ordering::Relaxed) {
            return Ok(());
        }
        task.run(engine, task.commands.after_success.as_ref()).await
    }

    async fn run(&self, engine: &Engine, command: Option<&BackupCommand>) -> Result<(), String> {
        let Some(BackupCommand { label, words, user }) = command else { return Ok(()) };
        let ran = async {
            let mut hook = engine.start_hook_as(&self.container, words.clone(), user.clone()).await?;
            while hook.next_chunk().await?.is_some() {}
            Ok::<_, EngineError>(())
        };
        let reason = match tokio::time::timeout(Duration::from_hours(TIMEOUT_HOURS), ran).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => sentence(&error),
            Err(_) => format!("the command was killed after {TIMEOUT_HOURS} hours"),
        };
        // A job reports only its first failure.
        tracing::warn!(container = self.container, label, reason, "a backup's command failed");
        Err(format!("label {label}: {reason}"))
    }
}

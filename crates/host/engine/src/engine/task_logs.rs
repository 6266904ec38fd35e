//! Keeps the log of a swarm task after its container is removed, and searches the logs of tasks (ADR 0045). All calls
//! block.

use std::sync::atomic::{AtomicU64, Ordering};

use skep_model::STACK_LABEL;
use skep_model::monitoring::overview::LogLine;
use skep_model::monitoring::timeline::{FoundLines, LogSearch};

use super::Engine;
use crate::container::{ContainerRecord, ListOptions};
use crate::logs::archive::{Archive, Source};
use crate::logs::search::Search;

const FOLDER: &str = "task-logs";
/// The logs of ended tasks get this much, or this share of a smaller disk.
const BUDGET_BYTES: u64 = 1 << 30;
const DISK_SHARE: u64 = 20;
/// The archive is trimmed whenever it has grown by this share of its budget, or by as many logs.
const TRIM_STEPS: u64 = 50;

impl Engine {
    fn log_archive(&self) -> Archive {
        Archive(self.config().data_root.join(FOLDER))
    }

    fn log_budget(&self) -> u64 {
        BUDGET_BYTES.min(self.images().space().size / DISK_SHARE)
    }

    /// Returns `None` for a container that is no task's.
    fn log_source(&self, record: &ContainerRecord) -> Option<Source> {
        let task = record.task.as_ref()?.task_id.clone();
        let main = self.inspect(record.main_id().as_str()).ok()?;
        let label = |key: &str| main.config.labels.get(key).cloned().unwrap_or_default();
        let slot = label("com.docker.swarm.task.name").replace(&format!(".{task}"), "");
        let name = record.pod().map_or_else(|| slot.clone(), |place| format!("{slot}.{}", place.name));
        Some(Source { stack: label(STACK_LABEL), service: label("com.docker.swarm.service.name"), task, name })
    }

    /// Saves the log of a task's container that is about to be removed. A failure does not stop the removal.
    pub(super) fn keep_task_log(&self, record: &ContainerRecord) {
        static GROWTH: AtomicU64 = AtomicU64::new(0);
        let Some(source) = self.log_source(record) else { return };
        let step = self.log_budget() / TRIM_STEPS;
        match self.log_archive().keep(record.id.as_str(), &record.log_path, &source) {
            Ok(0) => {}
            Ok(bytes) if GROWTH.fetch_add(bytes.max(step / TRIM_STEPS), Ordering::Relaxed) + bytes < step => {}
            Ok(_) => {
                GROWTH.store(0, Ordering::Relaxed);
                self.trim_task_logs();
            }
            Err(error) => tracing::warn!(%error, task = source.name, "cannot keep the log of an ended task"),
        }
    }

    /// Brings the logs of ended tasks within their budget, which is a tenth while the disk is nearly full.
    pub fn trim_task_logs(&self) {
        let budget = self.log_budget() / if self.images().space().is_nearly_full(true) { 10 } else { 1 };
        self.log_archive().trim(budget, skep_os::clock::now(), skep_os::clock::steady_since());
    }

    /// Searches the logs of this host's tasks, present and ended.
    pub fn search_task_logs(&self, wanted: &LogSearch) -> FoundLines {
        let is_wanted = |source: &Source| wanted.covers(&source.stack, &source.service, &source.task);
        let records = self.list(ListOptions { all: true });
        let present = records.iter().filter_map(|record| Some((record.log_path.clone(), self.log_source(record)?)));
        // The archive is listed last, so that it has a log that is moved meanwhile.
        let ended = std::iter::once_with(|| self.log_archive().logs()).flatten();
        let mut search = Search::new(wanted);
        let mut errors = Vec::new();
        for (log, source) in present.chain(ended).filter(|(_, source)| is_wanted(source)) {
            if let Err(error) = search.read(&log, &source.name) {
                let text = format!("The log of {} cannot be read: {error}.", source.name);
                errors.push(LogLine {
                    time: skep_os::clock::now().sortable(),
                    stderr: true,
                    text,
                    ..LogLine::default()
                });
            }
        }
        let mut found = search.finish();
        found.lines.append(&mut errors);
        found
    }
}

//! Services that run by a schedule, and the history of their runs.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::policy::{DAY, Policy, SECOND, duration, value};
use crate::error::Invalid;
use crate::schedule::Schedule;
use crate::services::service::{Mode, ServiceSpec};
use crate::{Labels, TaskId, Timestamp};

pub const LABEL: &str = "skep.cron";
pub(super) const OVERLAP_LABEL: &str = "skep.cron.overlap";
pub(super) const TASKS_LABEL: &str = "skep.cron.tasks";
pub const DEFAULT_DEADLINE: Duration = Duration::from_hours(1);
const KEPT_RUNS: usize = 20;
/// Length of the end of a run's output that the history keeps.
const KEPT_OUTPUT_BYTES: usize = 1024;

/// Appends to a run's output, and drops what the history does not keep.
pub fn append_output(output: &mut String, more: &[u8]) {
    output.push_str(&String::from_utf8_lossy(more));
    output.drain(..output.ceil_char_boundary(output.len().saturating_sub(KEPT_OUTPUT_BYTES)));
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cron {
    /// `None` if the service runs only on request.
    pub schedule: Option<Schedule>,
    pub overlap: Overlap,
    /// Time after its due time until which a run may start.
    pub deadline: Duration,
    pub timeout: Option<Duration>,
    pub tasks: Option<u64>,
}

/// The action for a due time at which the last run has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overlap {
    Skip,
    Wait,
    Replace,
}

impl Policy for Cron {
    fn read(labels: &Labels) -> Result<Option<Self>, Invalid> {
        let Some(text) = labels.get(LABEL) else { return Ok(None) };
        let time = |key| {
            value(labels, key, "a duration from 1s to 30d, such as 10m", |text| duration(text, SECOND..=DAY * 30))
        };
        let overlap = value(labels, OVERLAP_LABEL, "skip, wait or replace", |text| match text {
            "skip" => Some(Overlap::Skip),
            "wait" => Some(Overlap::Wait),
            "replace" => Some(Overlap::Replace),
            _ => None,
        })?;
        let count = |text: &str| text.parse().ok().filter(|count| (1..=1000).contains(count));
        Ok(Some(Self {
            schedule: (text.trim() != "off").then(|| Schedule::unchecked(text, labels.get("skep.cron.zone"))),
            overlap: overlap.unwrap_or(Overlap::Skip),
            deadline: time("skep.cron.deadline")?.unwrap_or(DEFAULT_DEADLINE),
            timeout: time("skep.cron.timeout")?,
            tasks: value(labels, TASKS_LABEL, "a number from 1 to 1000", count)?,
        }))
    }
}

impl Cron {
    /// Returns the job that one run of a service with this mode is.
    pub fn job_mode(&self, mode: Mode) -> Mode {
        match mode {
            Mode::Replicated { replicas } => {
                let tasks = self.tasks.unwrap_or(replicas.max(1));
                Mode::ReplicatedJob { max_concurrent: tasks, total_completions: tasks }
            }
            Mode::ReplicatedJob { .. } => mode,
            Mode::Global | Mode::GlobalJob => Mode::GlobalJob,
        }
    }
}

/// Whether the service is a job that runs whenever its spec is written.
pub fn is_one_off(spec: &ServiceSpec) -> bool {
    spec.mode.is_job() && !spec.labels.contains_key(LABEL)
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Timetable {
    /// The schedule that `next_due` is of.
    pub schedule: Option<Schedule>,
    /// Time up to which every due time has been dealt with.
    pub covered_until: Timestamp,
    pub next_due: Option<Timestamp>,
    /// True from a user's request for a run until its start.
    pub is_requested: bool,
    /// True from the discovery of a wrong clock until the next successful run.
    pub was_reset: bool,
    /// The oldest comes first.
    pub runs: Vec<Run>,
    /// End of the last successful run, which may have left `runs`.
    pub last_success: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Run {
    /// Counted from 1.
    pub number: u64,
    /// `None` for a run on request.
    pub due: Option<Timestamp>,
    /// The `job_iteration` of its tasks; `None` if it never started.
    pub iteration: Option<u64>,
    pub started_at: Timestamp,
    pub ended_at: Option<Timestamp>,
    pub state: RunState,
    /// Empty unless something went wrong.
    pub reason: String,
    /// The task that failed, or else the last one. The following fields are about it.
    pub task: Option<TaskId>,
    pub node: String,
    pub exit_code: Option<i64>,
    /// `None` until the leader has fetched it.
    pub output: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunState {
    #[default]
    Running,
    Succeeded,
    Failed,
    Replaced,
    Skipped,
    Missed,
}

impl Run {
    /// Whether the run has passed its timeout, and its tasks are being stopped. Only that gives a running run a reason.
    pub fn is_timed_out(&self) -> bool {
        self.state == RunState::Running && !self.reason.is_empty()
    }

    /// Such as `0.3 seconds` or `5 minutes`.
    pub fn duration_until(&self, end: Timestamp) -> String {
        let time = end.since(self.started_at);
        if time < SECOND { format!("{:.1} seconds", time.as_secs_f64()) } else { crate::time::in_words(time) }
    }
}

impl RunState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Replaced => "replaced",
            Self::Skipped => "skipped",
            Self::Missed => "missed",
        }
    }
}

impl Timetable {
    pub fn last_started(&self) -> Option<&Run> {
        self.runs.iter().rfind(|run| run.iteration.is_some())
    }

    pub fn running(&self) -> Option<&Run> {
        self.last_started().filter(|run| run.state == RunState::Running)
    }

    pub fn next_number(&self) -> u64 {
        self.runs.last().map_or(1, |last| last.number + 1)
    }

    /// Adds a run. Those that run and the last one that started are never dropped, however many follow.
    pub fn add(&mut self, run: Run) {
        self.runs.push(run);
        if self.runs.len() > KEPT_RUNS {
            let last_started = self.last_started();
            let may_go = |run: &Run| run.state != RunState::Running && Some(run) != last_started;
            let oldest = self.runs.iter().position(may_go).unwrap_or(0);
            self.runs.remove(oldest);
        }
    }
}

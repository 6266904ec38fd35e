//! The state machine of a host's backup and restore jobs. It turns the leader's orders into steps, and keeps the job
//! states that the host reports.
//!
//! The caller takes every step that [`Jobs::next_step`] returns, passes the results to [`Jobs::note`], and sends
//! [`Jobs::report`] to the leader. The caller asks for steps again after each event, when the orders change, and at
//! [`Jobs::wakes_at`]. Times are those of a monotonic clock. A new daemon starts with no jobs.
//!
//! The diagram shows the steps and events of each kind of job. A *paused* backup freezes the containers that write to
//! the volume, and a *live* backup lets them run. A *hook* backup saves the output of a command such as `pg_dump`. Live
//! and hook backups are held back until the freeze is over, and the step `Release` then starts them.
//!
//! ```text
//! paused:       Begin -> Prepared -> Freeze -> Frozen -> Capture -> Captured -> Thaw -> Thawed -> Store -> Ended
//! live, hook:   Release -> Ended
//! other jobs:   Begin -> Ended
//! ```
//!
//! A *run* is a group of jobs, which may be on several hosts. A step is an action of one host, whereas a *stage* is the
//! state of the whole run. The leader sets the stage `Thawing` once all hosts of the run have frozen their containers.
//! A host takes the step `Thaw` when it has seen that stage and has captured its changed files, or when it gives up.
//!
//! A paused backup gets [`Step::Store`] only if the host saw the stage `Thawing` while its containers were still
//! frozen, and the freeze was never broken. This proves that the containers on all hosts were frozen at the same
//! instant.

mod run;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::data::backup::{JobProgress, JobResult, JobState, RunOrder};

use self::run::Run;

/// Time for which a host keeps writers frozen while it waits for the run's other hosts.
pub const WAIT_FOR_OTHERS: Duration = Duration::from_secs(10);
/// Least time between a report and one that differs only in progress. Each report is a write to the managers' log.
pub const PROGRESS_PERIOD: Duration = Duration::from_secs(1);
/// Limit of an error's text in a report.
pub const MAX_TEXT_BYTES: usize = 1_000;

/// The orders of one host, by the run's name.
pub type Orders = BTreeMap<String, RunOrder>;
/// The states of one host's jobs, by the run's name and then by the volume's.
pub type JobStates = BTreeMap<String, BTreeMap<String, JobState>>;

/// A step in one run. Jobs are named by their volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Start a paused backup, which answers [`Event::Prepared`], or a job that has no part in the stages.
    Begin(String),
    /// Freeze the writers of these volumes, and answer [`Event::Frozen`].
    Freeze { volumes: Vec<String>, max_pause: Duration },
    /// Let a paused backup copy the files that have changed. It answers [`Event::Captured`].
    Capture { volume: String, moment: Timestamp },
    /// End the freeze, and answer [`Event::Thawed`].
    Thaw,
    /// Let a paused backup upload its copy and write its snapshot.
    Store(String),
    /// Start a live backup or a hook.
    Release { volume: String, moment: Timestamp },
    /// End a job that was started. It must write no snapshot, and its further events are ignored.
    Cancel(String),
}

/// The result of a step. A job may end with an error at any time.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a job has only one at a time")]
pub enum Event {
    Progress(String, JobProgress),
    Prepared(String),
    /// After an error, nothing is frozen.
    Frozen(Result<(), String>),
    Captured(String),
    /// The length of the pause, or the reason why the freeze did not hold. An error may come before the thaw.
    Thawed(Result<Duration, String>),
    /// The `pause` of a saved snapshot is filled in here.
    Ended(String, Result<JobResult, String>),
}

#[derive(Clone, Debug, Default)]
pub struct Jobs {
    runs: BTreeMap<String, Run>,
    reported: JobStates,
    next_progress_at: Duration,
}

impl Jobs {
    /// Returns the next step with the name of its run, and counts it as taken. `orders` must be a leader's.
    pub fn next_step(&mut self, orders: &Orders, now: Duration) -> Option<(String, Step)> {
        for name in orders.keys() {
            self.runs.entry(name.clone()).or_default();
        }
        let next =
            self.runs.iter_mut().find_map(|(name, run)| Some((name.clone(), run.next_step(orders.get(name), now)?)));
        self.runs.retain(|_, run| !run.is_idle());
        next
    }

    pub fn note(&mut self, run: &str, event: Event, now: Duration) {
        if let Some(run) = self.runs.get_mut(run) {
            run.note(event, now);
        }
    }

    /// Returns the states if a new report is due: at once after a change of state, and later after mere progress.
    pub fn report(&mut self, now: Duration) -> Option<JobStates> {
        let states = self.states();
        let is_progress = without_progress(&states) == without_progress(&self.reported);
        if states == self.reported || (is_progress && now < self.next_progress_at) {
            return None;
        }
        self.reported.clone_from(&states);
        self.next_progress_at = now + PROGRESS_PERIOD;
        Some(states)
    }

    /// Returns the time at which a step or a report is due without any event.
    pub fn wakes_at(&self) -> Option<Duration> {
        let for_report = (self.states() != self.reported).then_some(self.next_progress_at);
        self.runs.values().filter_map(Run::gives_up_at).chain(for_report).min()
    }

    pub fn states(&self) -> JobStates {
        let of_runs = self.runs.iter().map(|(name, run)| (name.clone(), run.states()));
        of_runs.filter(|(_, states)| !states.is_empty()).collect()
    }
}

fn without_progress(states: &JobStates) -> JobStates {
    let mut states = states.clone();
    for state in states.values_mut().flat_map(BTreeMap::values_mut) {
        if let JobState::Preparing(progress) | JobState::Working(progress) = state {
            *progress = JobProgress::default();
        }
    }
    states
}

//! Turns a host's cumulative counters of saturation and errors, such as CPU throttling, into their increase since
//! earlier samples. Times are seconds since 1970.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::monitoring::signals::{ContainerSaturation, HostSaturation, UnknownNames};
use skep_model::monitoring::usage::{Sample, Usage};
use skep_model::services::task::Task;
use skep_model::{NodeId, TaskId, Timestamp};
use skep_store::View;

use crate::{History, series_of};

/// Shortest time over which throttling is measured. Samples come more often while somebody is watching.
const THROTTLING_WINDOW: u64 = 55;
/// A task with less use of its open files, and no other count, is not remembered.
const NOTABLE_PERCENT: u64 = 50;
const NOTABLE_PRESSURE: f64 = 10.0;
/// Seconds without a failed look-up after which those before are over.
pub(crate) const LOOKUP_PAUSE: u64 = 100;
/// Time after a task's start in which its errors do not count. Many programs log errors until their database answers.
pub(crate) const NOISY_START: Duration = Duration::from_mins(1);
/// The name of the series that has a point whenever logs were looked at.
pub(crate) const LOGS_READ: &str = "logs-read";

pub(crate) struct Saturation {
    pub(crate) at: u64,
    pub(crate) host: HostSaturation,
    /// Only the tasks that are near a limit, or have met one.
    pub(crate) tasks: BTreeMap<TaskId, TaskSaturation>,
    pub(crate) unknown_names: BTreeMap<TaskId, FailedLookups>,
}

/// A task's look-ups of names that nobody knows.
pub(crate) struct FailedLookups {
    pub(crate) seen: UnknownNames,
    /// The first and the last sample that had new ones, without a long pause between any two.
    pub(crate) during: (u64, u64),
}

#[derive(Clone, Copy, Default)]
pub(crate) struct TaskSaturation {
    pub(crate) last: ContainerSaturation,
    /// The last kill for lack of memory, and the last refusal of a process, were no earlier than this.
    pub(crate) killed_at: Option<u64>,
    pub(crate) refused_at: Option<u64>,
    /// Time of the first sample in a row that has found a stopped process.
    pub(crate) stopped_since: Option<u64>,
    /// The share of the last whole window.
    pub(crate) throttled_share: f64,
    /// The start of the present window, and the throttled seconds until then.
    window: (u64, f64),
}

/// The name of the series with a host's look-ups: its first field has all, and its second the failed ones.
pub(crate) fn lookup_series(node: &NodeId) -> String {
    format!("lookups:{node}")
}

/// The name of the series whose first field has the errors in a log. `usage` names the series of a service or a task.
/// A task that has logged no error has none.
pub(crate) fn log_series(usage: &str) -> String {
    format!("log-errors:{usage}")
}

impl Saturation {
    pub(crate) fn of(view: &View, node: &NodeId, sample: &Sample, earlier: Option<&Self>, now: u64) -> Self {
        let tasks = view.tasks_of_node(node).filter_map(|task| {
            let containers = task.status.container_ids().filter_map(|id| sample.container_saturation.get(id));
            let seen = containers.copied().reduce(worst).filter(is_notable)?;
            Some((task.id.clone(), TaskSaturation::of(task, seen, earlier, now)))
        });
        let unknown_names = view.tasks_of_node(node).filter_map(|task| {
            let seen = task.status.container_ids().find_map(|id| sample.unknown_names.get(id))?.clone();
            let during = match earlier.and_then(|earlier| earlier.unknown_names.get(&task.id)) {
                Some(before) if before.seen.count == seen.count => before.during,
                Some(FailedLookups { during: (first, last), .. }) if now.abs_diff(*last) <= LOOKUP_PAUSE => {
                    (*first, now)
                }
                Some(_) | None => (now, now),
            };
            Some((task.id.clone(), FailedLookups { seen, during }))
        });
        Self { at: now, host: sample.saturation, tasks: tasks.collect(), unknown_names: unknown_names.collect() }
    }

    pub(crate) fn record_lookups(&self, node: &NodeId, earlier: &Self, history: &mut History) {
        // A daemon that was restarted has counted from zero.
        let before = if earlier.host.lookups <= self.host.lookups { earlier.host } else { HostSaturation::default() };
        let seconds = self.at.saturating_sub(earlier.at).max(1) as f64;
        let mut rates = [0.0; Usage::FIELDS];
        rates[0] = (self.host.lookups - before.lookups) as f64 / seconds;
        rates[1] = self.host.failed_lookups.saturating_sub(before.failed_lookups) as f64 / seconds;
        if self.host.lookups > 0 {
            history.record(&lookup_series(node), earlier.at..=self.at, Usage::from_array(rates));
        }
    }

    pub(crate) fn record_log_errors(&self, view: &View, earlier: &Self, history: &mut History) {
        history.record(LOGS_READ, earlier.at..=self.at, Usage::default());
        for (id, state) in self.tasks.iter().filter(|(_, state)| state.last.error_lines > 0) {
            let Some(task) = view.task(id) else { continue };
            if earlier.at < started_at(task, self.at) + NOISY_START.as_secs() {
                continue;
            }
            let before = earlier.tasks.get(id).map_or(0, |state| state.last.error_lines);
            let mut rates = [0.0; Usage::FIELDS];
            rates[0] =
                state.last.error_lines.saturating_sub(before) as f64 / self.at.saturating_sub(earlier.at).max(1) as f64;
            history.record(&log_series(&series_of(task)), earlier.at..=self.at, Usage::from_array(rates));
        }
    }
}

impl TaskSaturation {
    fn of(task: &Task, seen: ContainerSaturation, earlier: Option<&Saturation>, now: u64) -> Self {
        // All counts were zero at the last sample, or else at the task's start.
        let zero_at = earlier.map_or(started_at(task, now), |earlier| earlier.at);
        let known = earlier.and_then(|earlier| earlier.tasks.get(&task.id)).copied();
        let mut state = known.unwrap_or(Self { window: (zero_at, 0.0), ..Self::default() });
        if seen.memory_kills > state.last.memory_kills {
            state.killed_at = Some(zero_at);
        }
        if seen.refused_processes > state.last.refused_processes {
            state.refused_at = Some(zero_at);
        }
        state.stopped_since = state.stopped_since.or(Some(now)).filter(|_| seen.stopped_processes > 0);
        let (began, throttled_before) = state.window;
        let seconds = now.abs_diff(began);
        if seconds >= THROTTLING_WINDOW {
            state.throttled_share = (seen.throttled_seconds - throttled_before) / seconds as f64;
            state.window = (now, seen.throttled_seconds);
        }
        Self { last: seen, ..state }
    }
}

fn started_at(task: &Task, now: u64) -> u64 {
    task.ran_since.map_or(now, |since| since.since(Timestamp::ZERO).as_secs())
}

fn is_notable(seen: &ContainerSaturation) -> bool {
    let pressure = seen.pressure.cpu.max(seen.pressure.memory).max(seen.pressure.io);
    [seen.memory_kills, seen.refused_processes, seen.stopped_processes, seen.error_lines] != [0; 4]
        || seen.throttled_seconds > 0.0
        || seen.open_files.percent() >= NOTABLE_PERCENT
        || pressure >= NOTABLE_PRESSURE
}

/// Combines two containers of a pod. The first is the main one.
fn worst(first: ContainerSaturation, other: ContainerSaturation) -> ContainerSaturation {
    ContainerSaturation {
        memory_kills: first.memory_kills.saturating_add(other.memory_kills),
        throttled_seconds: first.throttled_seconds.max(other.throttled_seconds),
        open_files: std::cmp::min_by_key(first.open_files, other.open_files, |fill| fill.free()),
        refused_processes: first.refused_processes.saturating_add(other.refused_processes),
        stopped_processes: first.stopped_processes.saturating_add(other.stopped_processes),
        error_lines: first.error_lines.saturating_add(other.error_lines),
        ..first
    }
}

//! Turns a host's counts of saturation and errors into what has happened since its earlier samples. Times are seconds
//! since 1970.

use std::collections::BTreeMap;

use skep_model::signals::{ContainerSaturation, HostSaturation};
use skep_model::task::Task;
use skep_model::usage::{Sample, Usage};
use skep_model::{NodeId, TaskId, Timestamp};
use skep_store::View;

use crate::History;

/// Shortest time over which throttling is measured. Samples come more often while somebody is watching.
const THROTTLING_WINDOW: u64 = 55;
/// A task with less use of its open files, and no other count, is not remembered.
const NOTABLE_PERCENT: u64 = 50;
const NOTABLE_PRESSURE: f64 = 10.0;

pub(crate) struct Saturation {
    at: u64,
    pub(crate) host: HostSaturation,
    /// Only the tasks that are near a limit, or have met one.
    pub(crate) tasks: BTreeMap<TaskId, TaskSaturation>,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct TaskSaturation {
    pub(crate) last: ContainerSaturation,
    /// The last kill for lack of memory, and the last refusal of a process, were no earlier than this.
    pub(crate) killed_at: Option<u64>,
    pub(crate) refused_at: Option<u64>,
    /// The share of the last whole window.
    pub(crate) throttled_share: f64,
    /// The start of the present window, and the throttled seconds until then.
    window: (u64, f64),
}

/// The name of the series with a host's look-ups: its first field has all, and its second the failed ones.
pub(crate) fn lookup_series(node: &NodeId) -> String {
    format!("lookups:{node}")
}

impl Saturation {
    pub(crate) fn of(view: &View, node: &NodeId, sample: &Sample, earlier: Option<&Self>, now: u64) -> Self {
        let tasks = view.tasks_of_node(node).filter_map(|task| {
            let containers = task.status.container_ids().filter_map(|id| sample.container_saturation.get(id));
            let seen = containers.copied().reduce(worst).filter(is_notable)?;
            Some((task.id.clone(), TaskSaturation::of(task, seen, earlier, now)))
        });
        Self { at: now, host: sample.saturation, tasks: tasks.collect() }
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
}

impl TaskSaturation {
    fn of(task: &Task, seen: ContainerSaturation, earlier: Option<&Saturation>, now: u64) -> Self {
        // All counts were zero at the last sample, or else at the task's start.
        let started_at = task.ran_since.map_or(now, |since| since.since(Timestamp::ZERO).as_secs());
        let zero_at = earlier.map_or(started_at, |earlier| earlier.at);
        let known = earlier.and_then(|earlier| earlier.tasks.get(&task.id)).copied();
        let mut state = known.unwrap_or(Self { window: (zero_at, 0.0), ..Self::default() });
        if seen.memory_kills > state.last.memory_kills {
            state.killed_at = Some(zero_at);
        }
        if seen.refused_processes > state.last.refused_processes {
            state.refused_at = Some(zero_at);
        }
        let (began, throttled_before) = state.window;
        let seconds = now.abs_diff(began);
        if seconds >= THROTTLING_WINDOW {
            state.throttled_share = (seen.throttled_seconds - throttled_before) / seconds as f64;
            state.window = (now, seen.throttled_seconds);
        }
        Self { last: seen, ..state }
    }
}

fn is_notable(seen: &ContainerSaturation) -> bool {
    let pressure = seen.pressure.cpu.max(seen.pressure.memory).max(seen.pressure.io);
    (seen.memory_kills, seen.refused_processes) != (0, 0)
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
        ..first
    }
}

//! Records the crashes of tasks in the swarm's event history (`skep timeline`).
//!
//! The first crash of a crash loop gets an entry with the task's last log lines. Later crashes are only counted, so
//! that a loop of several days fits into the timeline.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use skep_model::monitoring::overview::Tone;
use skep_model::services::task::{Task, TaskState};

use skep_control::census::has_crashed;
use skep_model::monitoring::timeline::{EntryKind, TimelineEntry};
use skep_model::services::task_error::{OOM_KILLED, START_FAILED, SUPERVISOR_DIED, UNHEALTHY};
use skep_model::{STACK_LABEL, ServiceId, Timestamp};
use skep_store::{Event, Object, View};

use super::entries::entry;
use crate::rows::hostname;

/// A crash after this long without one begins another loop.
const CALM: Duration = Duration::from_mins(10);
/// Longest time for which crashes are counted only in the leader's memory. It is shorter while the loop is young.
const LONGEST_COUNT: Duration = Duration::from_mins(1);
/// Number of different causes in one loop that get their lines.
const MAX_CAUSES: usize = 4;

/// An entry that lacks only the last lines of its task.
pub struct Crash {
    pub entry: TimelineEntry,
    pub task: Arc<Task>,
}

#[derive(Default)]
pub struct Crashes {
    /// By service and template.
    loops: BTreeMap<(ServiceId, u64), Loop>,
}

struct Loop {
    began: Timestamp,
    last: Timestamp,
    causes: BTreeSet<String>,
    /// The newest crash with the number of those that have no entry yet, and the time at which they get one.
    uncounted: Option<(TimelineEntry, Timestamp)>,
}

impl Crashes {
    pub fn note(&mut self, view: &View, event: &Event) -> Option<Crash> {
        let Object::Task(Some(old), Some(task)) = &event.object else { return None };
        let (count, cause) = failures(view, old, task)?;
        let node = task.node_id.as_ref().map(|id| hostname(view, id)).unwrap_or_default();
        let text = format!("{} on {node} {cause}", view.task_name(task));
        let stack = task.service_labels.get(STACK_LABEL).map_or("", String::as_str);
        let mut entry = TimelineEntry {
            id: task.id.to_string(),
            stack: view.sealed_copy_of(stack).unwrap_or(stack).to_owned(),
            node,
            count,
            ..entry(view, event.at, EntryKind::Crash, &task.service_name, Tone::Bad, &text)
        };
        self.loops.retain(|_, known| known.uncounted.is_some() || event.at.since(known.last) < CALM);
        let fresh = Loop { began: event.at, last: event.at, causes: BTreeSet::new(), uncounted: None };
        let known = self.loops.entry((task.service_id.clone(), task.spec_version)).or_insert(fresh);
        known.last = event.at;
        if known.causes.len() < MAX_CAUSES && known.causes.insert(cause) {
            return Some(Crash { entry, task: task.clone() });
        }
        let pause = (event.at.since(known.began) / 20).clamp(Duration::from_secs(1), LONGEST_COUNT);
        let (earlier, due) =
            known.uncounted.take().map_or((0, event.at.plus(pause)), |(entry, due)| (entry.count, due));
        (entry.count, entry.loop_began) = (earlier + count, known.began.sortable());
        known.uncounted = Some((entry, due));
        None
    }

    pub fn due(&self) -> Option<Timestamp> {
        self.loops.values().filter_map(|known| Some(known.uncounted.as_ref()?.1)).min()
    }

    /// Returns the counts that are due by this time.
    pub fn take_counts(&mut self, until: Timestamp) -> Vec<TimelineEntry> {
        self.loops
            .values_mut()
            .filter_map(|known| known.uncounted.take_if(|(_, due)| *due <= until))
            .map(|(entry, _)| entry)
            .collect()
    }
}

/// Returns the number of failures between two states of a task, and the rest of a sentence about the last.
fn failures(view: &View, old: &Task, new: &Task) -> Option<(u64, String)> {
    let before = old.failures_in_place().map_or(0, |failures| failures.count);
    if let Some(failures) = new.failures_in_place().filter(|failures| failures.count > before) {
        return Some((u64::from(failures.count - before), format!("failed: {}", failures.last)));
    }
    let status = &new.status;
    let has_failed = view
        .service(&new.service_id)
        .map_or(status.state.is_failure(), |service| has_crashed(&view.effective(service), new));
    let is_stopped_now =
        status.state == skep_model::services::task::TaskState::Shutdown && !old.status.state.is_terminal();
    if is_stopped_now && view.one_off_run(&new.service_id).is_some() {
        return Some((1, "was stopped before its end, and is not repeated".to_owned()));
    }
    let has_client = new.spec.container.extras.as_ref().is_some_and(|extras| extras.is_attached);
    if old.status.state.is_terminal() || !has_failed || has_client {
        return None;
    }
    let cause = match status.container.as_ref().map(|container| container.exit_code) {
        _ if status.state == TaskState::Rejected || status.error.contains(START_FAILED) => {
            format!("could not run: {}", status.error)
        }
        _ if status.state == TaskState::Complete => "exited with code 0, but is meant to keep running".to_owned(),
        _ if status.error.contains(SUPERVISOR_DIED) => format!("was killed: {SUPERVISOR_DIED}"),
        _ if skep_control::census::has_ended_with_host(view, new) => "ended with its host".to_owned(),
        _ if status.error.contains(UNHEALTHY) => format!("was stopped: {}", status.cause()),
        Some(code) if status.error.contains(OOM_KILLED) => {
            format!("was killed for lack of memory, with exit code {code}")
        }
        Some(code @ 1..) => format!("crashed with exit code {code}"),
        Some(_) | None => format!("failed: {}", status.error),
    };
    Some((1, cause))
}

//! Measures CPU load for autoscaling: chooses the tasks on this host to measure, and converts their CPU time to a
//! number of cores.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::services::task::TaskState;
use skep_model::worker::assignment::AssignmentSet;
use skep_model::{TaskId, Timestamp};

/// Whether this host has anything to measure. Without that it sets no timer.
pub fn is_measuring(set: &AssignmentSet) -> bool {
    set.meters.values().any(|meter| meter.counts_requests)
        || (!set.meters.is_empty()
            && set.tasks.values().any(|task| task.is_live() && set.meters.contains_key(&task.service_id)))
}

/// Returns the tasks whose warm-up is over, with the ids of their containers.
pub fn measured_tasks(set: &AssignmentSet, now: Timestamp) -> impl Iterator<Item = (&TaskId, &str)> {
    let running = set.tasks.values().filter(|task| task.status.state == TaskState::Running);
    running.filter_map(move |task| {
        let is_warm = now.since(task.ran_since?) >= set.meters.get(&task.service_id)?.cpu_after?;
        is_warm.then_some((&task.id, task.status.container.as_ref()?.container_id.as_str()))
    })
}

/// The tasks' processor time at one moment.
#[derive(Default)]
pub struct CpuTimes {
    pub since_boot: Duration,
    pub tasks: BTreeMap<TaskId, Duration>,
}

impl CpuTimes {
    /// Leaves out a task that is new, or whose counter could not be read.
    pub fn cores_since(&self, earlier: &Self) -> BTreeMap<TaskId, f64> {
        let period = self.since_boot.saturating_sub(earlier.since_boot);
        let rates = self.tasks.iter().filter(|_| !period.is_zero()).filter_map(|(id, time)| {
            Some((id.clone(), time.checked_sub(*earlier.tasks.get(id)?)?.div_duration_f64(period)))
        });
        rates.collect()
    }
}

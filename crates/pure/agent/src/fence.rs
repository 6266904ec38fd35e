//! Computes the deadline of a task with the label `skep.stop-after`. The label limits how long the task may keep
//! running after its host has lost contact with the managers.
//!
//! The time counts from the moment at which the host *sent* the last heartbeat that was answered. The leader counts
//! from when it received that heartbeat, so the leader's count never starts before the host's, however long the answer
//! took.
//!
//! The container's supervisor process measures the time and kills the task, so that the limit holds even if the daemon
//! is paused or dead. The leader's side of this rule is in `control::orchestrate::fence`.

use std::time::Duration;

use skep_model::services::task::{Task, TaskState};
use skep_model::worker::assignment::AssignmentSet;

/// Both times are on the clock that counts from the host's boot. `None` if the task has no limit.
pub fn may_run_until(task: &Task, answered_sent_at: Duration) -> Option<Duration> {
    Some(answered_sent_at + task.stop_after()?)
}

/// Assignments from disk that a daemon may follow until a manager has sent new ones. A task that must not run twice is
/// not started: it may have ended, here or because the leader gave it up, and another task may have replaced it. A
/// container of it that still runs goes on for as long as its lease allows.
///
/// Nor does a task start on a volume with a home: the last round of a move may have been read since the assignments
/// were saved.
pub(crate) fn until_told_again(mut saved: AssignmentSet) -> AssignmentSet {
    let may_have_moved = |task: &Task| saved.homed.contains_key(&task.id) && task.status.state < TaskState::Running;
    saved.tasks.retain(|_, task| task.stop_after().is_none() && !may_have_moved(task));
    saved
}

#[cfg(test)]
mod tests {
    use skep_model::TaskId;

    use super::*;
    use crate::spec::tests::task;

    #[test]
    fn only_labelled_tasks_are_limited() {
        let mut task = task();
        assert_eq!(may_run_until(&task, Duration::from_secs(100)), None);
        task.service_labels.insert("skep.stop-after".into(), "5s".into());
        assert_eq!(may_run_until(&task, Duration::from_secs(100)), Some(Duration::from_secs(105)));
    }

    #[test]
    fn stored_assignments_start_only_tasks_that_may_run_twice() {
        let plain = task();
        let mut fenced = Task { id: TaskId::from_bits(77), ..plain.clone() };
        fenced.service_labels.insert("skep.stop-after".into(), "5s".into());
        let tasks = [plain.clone(), fenced].map(|task| (task.id.clone(), task.into())).into();
        let saved = AssignmentSet { tasks, ..AssignmentSet::default() };
        assert_eq!(until_told_again(saved).tasks.into_keys().collect::<Vec<_>>(), [plain.id]);
    }

    #[test]
    fn stored_assignments_start_no_task_on_a_volume_with_a_home() {
        let (mut waiting, mut running) = (task(), Task { id: TaskId::from_bits(77), ..task() });
        (waiting.status.state, running.status.state) = (TaskState::Ready, TaskState::Running);
        let homed = [&waiting, &running].map(|task| (task.id.clone(), ["db".to_owned()].into())).into();
        let tasks = [waiting, running.clone()].map(|task| (task.id.clone(), task.into())).into();
        let saved = AssignmentSet { tasks, homed, ..AssignmentSet::default() };
        assert_eq!(until_told_again(saved).tasks.into_keys().collect::<Vec<_>>(), [running.id]);
    }
}

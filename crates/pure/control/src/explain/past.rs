//! Explains past trouble of a service, even if all its tasks run now: a rollback, restarts, or a task that moved to
//! another host and left its data behind.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skep_model::data::volume::mounts::is_node_scoped;
use skep_model::monitoring::explain::{Explanation, Finding, Topic};
use skep_model::services::task::{MountKind, Task, TaskState};
use skep_model::services::task_error::OOM_KILLED;
use skep_store::SlotKey;

use super::advice::EXIT_0;
use super::words::{count, hosts, span};
use super::{ServiceContext, finding};
use crate::census::{has_crashed, has_ended_with_host, standing_rollback};
use crate::only_writer::own_storage;

/// Time for which repeated failures, or one for lack of memory, make a running service unwell.
pub(super) const RECENT: Duration = Duration::from_mins(5);
/// Time for which a failure is still mentioned.
pub(super) const REMEMBERED: Duration = Duration::from_hours(24);

impl ServiceContext<'_> {
    pub(super) fn past(&self, explanation: &mut Explanation) {
        explanation.findings.extend(self.rollback());
        self.restarts(explanation);
        self.data_left_behind(explanation);
    }

    /// Number of restarts with the task's template. It goes on when the history has dropped the tasks.
    pub(super) fn restarts_of_slot(&self, task: &Task) -> usize {
        let record = SlotKey::of(task).and_then(|slot| self.view.restarts(&task.service_id, &slot));
        record.filter(|record| record.spec_version == task.spec_version).map_or(0, |record| record.total as usize)
    }

    fn rollback(&self) -> Option<Finding> {
        let name = self.name();
        let update = standing_rollback(self.view, self.service)?;
        let ago = span(self.now.since(update.completed_at.unwrap_or(update.started_at)));
        let undone = self.tasks.iter().filter(|task| *task.spec != self.service.spec.task);
        let newest_version = undone.clone().map(|task| task.spec_version).max();
        let failed = undone.filter(|task| task.status.state.is_failure() && Some(task.spec_version) == newest_version);
        let cause = failed
            .max_by_key(|task| task.status.at)
            .filter(|task| update.started_at.since(task.status.at) < RECENT || !self.has_recovered_from(task));
        let cause =
            cause.map(|task| format!(", after {} had failed: {}", self.view.task_name(task), task.status.error));
        Some(finding(
            Topic::Update,
            format!("The last update of {name} was rolled back {ago} ago{}.", cause.unwrap_or_default()),
            format!("It runs the spec from before. `{}` has the output of both.", self.service.spec.logs_command()),
        ))
    }

    /// Whether a later task with the same spec has run in the slot.
    fn has_recovered_from(&self, failed: &Task) -> bool {
        let mut later =
            self.tasks.iter().filter(|task| task.id != failed.id && task.meta.created_at >= failed.meta.created_at);
        later.any(|task| task.spec == failed.spec && task.slot_name() == failed.slot_name() && task.ran_since.is_some())
    }

    /// Reports failures in slots that run again. The other slots have a finding of their own.
    fn restarts(&self, explanation: &mut Explanation) {
        let running = self.with(|task| task.is_live() && task.is_ready());
        let slots = BTreeSet::from_iter(running.iter().map(|task| task.slot_name()));
        let failed = self.with(|task| {
            let is_current = *task.spec == self.service.spec.task && slots.contains(&task.slot_name());
            is_current
                && has_crashed(self.service, task)
                && self.now.since(task.by_leaders_clock(task.status.at).believed(self.now)) < REMEMBERED
        });
        let Some(last) = failed.iter().max_by_key(|task| task.status.at) else { return };
        let error = if last.status.state == TaskState::Complete { EXIT_0 } else { &last.status.cause() };
        let restarts: usize = running.iter().map(|task| self.restarts_of_slot(task)).sum();
        let says = format!(
            "{} failed recently: {error} ({}, the last one {} ago). It runs again.",
            self.view.task_name(last),
            count(failed.len().max(restarts), "known failure"),
            span(self.now.since(last.status.at))
        );
        let crashes = failed.iter().filter(|task| {
            !has_ended_with_host(self.view, task)
                && !crate::stacks::is_forgiven(self.view, self.service, task, task.status.at)
        });
        let recent = crashes.filter(|task| self.now.since(task.status.at) < RECENT).count();
        if recent >= 2 || (recent == 1 && error.contains(OOM_KILLED)) {
            explanation.findings.push(finding(Topic::Failing, says, self.failure_advice(Topic::Failing, error)));
        } else {
            explanation.past.push(says);
        }
    }

    /// Reports tasks that have changed their host although a volume of theirs has no home, and so stayed behind.
    fn data_left_behind(&self, explanation: &mut Explanation) {
        let name = self.name();
        let storage = own_storage(self.service, &self.service.spec.task);
        let mut local = storage.filter(|storage| !storage.is_shared).map(|storage| storage.mount);
        let Some(mount) = local.find(|mount| mount.kind == MountKind::Volume && !mount.source.is_empty()) else {
            return;
        };
        let labels = mount.volume.iter().map(|volume| &volume.labels);
        let is_meant = labels.chain([&self.service.spec.labels]).any(is_node_scoped);
        let runs = |task: &Task| task.is_live() && task.is_ready();
        let moved = self.with(|task| runs(task) && !self.follows_home(task));
        let Some((task, earlier)) = moved.iter().find_map(|task| Some((task, self.ran_elsewhere(task)?))) else {
            return;
        };
        let before = hosts(self.view, std::slice::from_ref(earlier));
        let says = format!(
            "{} runs on {} with an empty or older copy of the volume {}: it ran on {before} before, and the data \
             stayed there.",
            self.view.task_name(task),
            hosts(self.view, std::slice::from_ref(task)),
            mount.source
        );
        if is_meant {
            explanation.past.push(says);
        } else {
            let advice = format!(
                "Remove neither copy, since both may have writes. Stop further ones with `docker service scale \
                 {name}=0`, compare the copies, and keep the service on the host with the right one."
            );
            explanation.findings.push(finding(Topic::Data, says, advice));
        }
    }

    /// Returns the task that ran last in the slot before this one, if that was on another node.
    fn ran_elsewhere(&self, task: &Task) -> Option<&Arc<Task>> {
        let earlier = self.tasks.iter().filter(|other| {
            let has_run = other.ran_since.is_some() && other.spec.container.mounts == task.spec.container.mounts;
            has_run && other.id != task.id && other.slot.is_some() && other.slot == task.slot
        });
        earlier.max_by_key(|other| other.meta.created_at).filter(|other| other.node_id != task.node_id)
    }
}

//! Records the results of backups in each volume's backup history. The leader edits working copies of these histories
//! during one reconciliation pass.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::data::backup::{BackupFailure, BackupHistory, Job, JobResult, TargetSlot, Trial};
use skep_model::resource::Resource;
use skep_store::View;

use crate::plan::Plan;

/// Delays before the attempts that follow a failed backup. After the last, the next due time is awaited.
const RETRIES: [Duration; 3] = [Duration::from_mins(1), Duration::from_mins(5), Duration::from_mins(30)];
/// An upkeep may be what ends its daemon, so it is not repeated for ever.
const MAX_UPKEEP_ATTEMPTS: u32 = 3;

/// Working copies of one target's histories, by the volume's name.
pub(in crate::volumes) struct Histories {
    slot: TargetSlot,
    by_name: BTreeMap<String, BackupHistory>,
}

impl Histories {
    pub(super) fn of(view: &View, slot: TargetSlot) -> Self {
        let own = view
            .all::<BackupHistory>()
            .filter_map(|stored| Some((slot.volume_of(stored.name)?.to_owned(), stored.spec.clone())));
        Self { slot, by_name: own.collect() }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &BackupHistory)> {
        self.by_name.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&String, &mut BackupHistory)> {
        self.by_name.iter_mut()
    }

    pub(super) fn get(&self, name: &str) -> Option<&BackupHistory> {
        self.by_name.get(name)
    }

    pub(super) fn edit(&mut self, name: &str) -> &mut BackupHistory {
        self.by_name.entry(name.to_owned()).or_default()
    }

    pub(super) fn note_success(&mut self, name: &str, job: &Job, result: &JobResult, now: Timestamp) {
        match (job, result) {
            (_, JobResult::Saved { snapshot, .. }) => {
                let history = self.edit(name);
                history.dump_bytes = if let Job::Save { dump_bytes, .. } = job {
                    dump_bytes.filter(|_| !snapshot.is_dump())
                } else {
                    None
                };
                let mut snapshot = snapshot.clone();
                // The target does not store the release, so the host reports none.
                if let Job::Save { details, .. } = job {
                    snapshot.details.release.clone_from(&details.release);
                }
                (history.last_good, history.failure, history.needs_upkeep) = (Some(snapshot), None, true);
            }
            (Job::Upkeep { trial, .. }, _) => {
                let history = self.edit(name);
                history.upkeep_failure = None;
                history.is_append_only = matches!(result, JobResult::Tidied { is_append_only: true, .. });
                if let Some(snapshot) = trial {
                    history.trial = Some(Trial { at: now, snapshot: snapshot.clone() });
                }
            }
            (_, JobResult::Restored | JobResult::Tidied { .. }) => {}
        }
    }

    pub(super) fn note_failed_backup(&mut self, name: &str, reason: &str, now: Timestamp) {
        let history = self.edit(name);
        let earlier = history.failure.as_ref().map_or(0, |failure| failure.attempts);
        let delay = RETRIES.get(earlier as usize).filter(|_| history.schedule.is_some());
        let retry_at = delay.map(|delay| now.plus(*delay));
        history.failure = Some(BackupFailure { retry_at, ..failure(reason, earlier, now) });
    }

    pub(super) fn note_failed_upkeep(&mut self, name: &str, reason: &str, now: Timestamp) {
        let history = self.edit(name);
        let earlier = history.upkeep_failure.as_ref().map_or(0, |failure| failure.attempts);
        history.upkeep_failure = Some(failure(reason, earlier, now));
    }

    /// An upkeep whose host went away is repeated, since the next backup may be far off.
    pub(super) fn note_interrupted_upkeep(&mut self, name: &str) {
        let history = self.edit(name);
        history.needs_upkeep |= history.upkeep_failure.as_ref().is_some_and(|it| it.attempts < MAX_UPKEEP_ATTEMPTS);
    }

    /// Plans the histories that have changed, and the removal of those that say nothing.
    pub(in crate::volumes) fn write(self, plan: &mut Plan) {
        for (name, history) in self.by_name {
            let (view, name) = (plan.view(), self.slot.history_name(&name));
            let is_blank = history.schedule.is_none() && history.last_good.is_none() && history.failure.is_none();
            let change = if is_blank && history.unscheduled_at.is_none() {
                view.delete::<BackupHistory>(&name)
            } else if view.get::<BackupHistory>(&name).is_some_and(|stored| *stored.spec == history) {
                None
            } else {
                Some(view.put(Resource::new(&name, history)))
            };
            if let Some(change) = change {
                plan.push(change);
            }
        }
    }
}

fn failure(reason: &str, earlier_attempts: u32, now: Timestamp) -> BackupFailure {
    BackupFailure { at: now, reason: reason.to_owned(), attempts: earlier_attempts.saturating_add(1), retry_at: None }
}

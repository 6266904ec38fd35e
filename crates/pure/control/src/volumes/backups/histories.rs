//! Records the results of backups in each volume's backup history. The leader edits working copies of these histories
//! during one reconciliation pass.

use std::collections::BTreeMap;

use skep_model::Timestamp;
use skep_model::data::backup::{
    BackupFailure, BackupHistory, DatabaseTest, DatabaseTests, Job, JobResult, TargetSlot, Trial,
};
use skep_model::resource::Resource;
use skep_store::View;

use crate::plan::Plan;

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
            (_, JobResult::Postponed(reason)) => self.note_interrupted_upkeep(name, reason, now),
            (Job::DatabaseTest(test), JobResult::Opened) => {
                let (history, trial) = (self.edit(name), Trial { at: now, snapshot: test.snapshot.clone() });
                history.trial = Some(trial.clone());
                history.database_tests = DatabaseTests {
                    opened: Some(trial),
                    has_opened_dump: test.is_dump,
                    last_tested: test.snapshot.clone(),
                    ..DatabaseTests::default()
                };
            }
            (Job::DatabaseTest(test), JobResult::NotOpened(reason)) if test.is_partial => {
                let reason = format!("the test has only one of its volumes, and {reason:.1000}");
                self.note_unfinished_test(name, test, &reason, now);
            }
            (Job::DatabaseTest(test), JobResult::NotOpened(reason)) => {
                let tests = &mut self.edit(name).database_tests;
                let refusal = BackupFailure::after(tests.refusal.as_ref(), &format!("{reason:.1000}"), now);
                (tests.refusal, tests.doubt) = (Some(BackupFailure { retry_at: None, ..refusal }), None);
                tests.last_tested.clone_from(&test.snapshot);
            }
            (Job::Upkeep { trial, .. }, _) => {
                let history = self.edit(name);
                history.upkeep_failure = None;
                history.is_append_only = matches!(result, JobResult::Tidied { is_append_only: true, .. });
                if let Some(snapshot) = trial {
                    history.trial = Some(Trial { at: now, snapshot: snapshot.clone() });
                }
            }
            (_, JobResult::Restored | JobResult::Tidied { .. } | JobResult::Opened | JobResult::NotOpened(_)) => {}
        }
    }

    /// After its last retry, the next due time is awaited.
    pub(super) fn note_failed_backup(&mut self, name: &str, reason: &str, now: Timestamp) {
        let history = self.edit(name);
        let mut failure = BackupFailure::after(history.failure.as_ref(), reason, now);
        failure.retry_at.take_if(|_| history.schedule.is_none());
        history.failure = Some(failure);
    }

    pub(super) fn note_failed_upkeep(&mut self, name: &str, reason: &str, now: Timestamp) {
        let failure = &mut self.edit(name).upkeep_failure;
        *failure = Some(BackupFailure { retry_at: None, ..BackupFailure::after(failure.as_ref(), reason, now) });
    }

    /// An upkeep that has found out nothing is repeated, until the lock of a dead job has expired. Then it has failed,
    /// because it may be what ends its daemon. It never hides an earlier failure.
    pub(super) fn note_interrupted_upkeep(&mut self, name: &str, reason: &str, now: Timestamp) {
        let history = self.edit(name);
        if history.upkeep_failure.as_ref().is_none_or(|earlier| earlier.retry_at.is_some()) {
            let failure = BackupFailure::after(history.upkeep_failure.as_ref(), reason, now);
            history.needs_upkeep |= failure.retry_at.is_some();
            history.upkeep_failure = Some(failure);
        }
    }

    pub(super) fn note_unfinished_test(&mut self, name: &str, test: &DatabaseTest, reason: &str, now: Timestamp) {
        let tests = &mut self.edit(name).database_tests;
        tests.doubt = Some(BackupFailure::doubt_after(tests.doubt.as_ref(), reason, now));
        tests.last_tested.clone_from(&test.snapshot);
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

//! The later stages of a sealed copy: waits until its services have come up, gives it the release, and judges the
//! result.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::deploys::stack::sealed::{CopyPurpose, CopyStage};
use skep_model::deploys::stack::{Failure, Outcome, Phase, Stack};
use skep_model::resource::Resource;
use skep_model::services::task::TaskState;

use super::{Work, failure};

/// The state of the revision that the copy is deploying.
pub(super) enum Deploy {
    UnderWay,
    Succeeded,
    Failed(Failure),
}

impl Work<'_> {
    /// Fails if a user has changed or removed the copy.
    pub(super) fn deploy(&self) -> Result<Deploy, Failure> {
        let stack = self.view.get::<Stack>(&self.progress.stack).filter(|it| !it.spec.is_edited && !it.spec.is_removed);
        let stack = stack.ok_or_else(|| failure("the copy was changed or removed by hand".to_owned()))?;
        let phase = stack.status.rollout.as_ref().map(|rollout| &rollout.phase);
        Ok(match (stack.status.ended.get(&stack.spec.wanted).map(|ended| &ended.outcome), phase) {
            (Some(Outcome::Deployed), _) => Deploy::Succeeded,
            (Some(outcome), _) => Deploy::Failed(
                outcome.failure().cloned().unwrap_or_else(|| failure("the copy's deploy was interrupted".to_owned())),
            ),
            (None, Some(Phase::TakingBack { failure, .. })) => Deploy::Failed(failure.clone()),
            (None, _) => Deploy::UnderWay,
        })
    }

    pub(super) fn await_start(&mut self) -> Result<(), Failure> {
        match (self.deploy()?, &self.request.purpose) {
            (Deploy::UnderWay, _) => {}
            // Production may be broken, and the release may be its cure. Only the lack of the data ends the try.
            (Deploy::Failed(failure), CopyPurpose::Release(_)) if self.has_services() => {
                let name = failure.service.strip_prefix(&format!("{}_", self.progress.stack)).unwrap_or("a service");
                self.progress.notes.push(format!("On the copy, {name} did not come up before the release, either."));
                self.give_release();
            }
            (Deploy::Failed(failure), _) => return Err(failure),
            (Deploy::Succeeded, CopyPurpose::Release(_)) => self.give_release(),
            (Deploy::Succeeded, CopyPurpose::BackupCheck(Some(command))) => self.begin_command(command)?,
            (Deploy::Succeeded, CopyPurpose::BackupCheck(None)) => self.end(None),
        }
        Ok(())
    }

    fn has_services(&self) -> bool {
        self.view.services_of(&self.progress.stack).next().is_some()
    }

    fn give_release(&mut self) {
        // The clean-up of old revisions may have changed the stack in this decision.
        let view = self.plan.view().clone();
        let Some(stack) = view.get::<Stack>(&self.progress.stack) else { return };
        let spec = Stack { wanted: stack.spec.wanted + 1, ..stack.spec.clone() };
        self.plan.push(view.put(Resource::with_status(stack.name, spec, stack.status.clone())));
        self.progress.stage = CopyStage::Releasing;
    }

    pub(super) fn await_release(&mut self) -> Result<(), Failure> {
        match self.deploy()? {
            Deploy::UnderWay => {}
            Deploy::Succeeded => self.end(None),
            Deploy::Failed(failure) => return Err(failure),
        }
        Ok(())
    }

    /// Returns the time from the creation of each migration's task to its end.
    pub(super) fn migration_times(&self) -> BTreeMap<String, Duration> {
        let Some(release) = self.view.last_good(&self.progress.stack) else { return BTreeMap::new() };
        let migrations = self.view.services_of(&release.stack).filter(|it| release.content.is_migration(&it.spec.name));
        let times = migrations.filter_map(|service| {
            let complete = self.view.tasks_of_service(&service.id).filter(|it| it.status.state == TaskState::Complete);
            let time = complete.map(|task| task.meta.updated_at.since(task.meta.created_at)).max()?;
            Some((service.spec.short_name().to_owned(), time))
        });
        times.collect()
    }
}

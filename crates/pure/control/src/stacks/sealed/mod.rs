//! The leader's state machine for *sealed copies*: temporary copies of a stack that can reach nothing (ADR 0061).
//!
//! ```text
//!   Waiting --> BackingUp --> Measuring --> Measured --> Starting --+--> Releasing -----------------------+--> Ended
//!               (a release)   (the nodes)                           +--> RunningCommand --> CommandEnded -+
//! ```
//!
//! The copy is a stack of its own, so the usual deploy restores its data, starts it and judges it. Its first revision
//! has the services as they run in production, and its second revision has the release that is tried. Any copy that no
//! unfinished request names is removed, so nothing is left behind after a failure or a change of the leader.
//!
//! `start` makes the copy, `room` chooses its nodes, `follow` judges it, `command` runs the owner's command on it, and
//! `checks` keeps the schedule and the results of backup checks.

mod checks;
mod command;
mod follow;
mod room;
mod start;

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::deploys::stack::previews::Preview;
use skep_model::deploys::stack::sealed::{CopyEnd, CopyProgress, CopyPurpose, CopyStage, SealedCopy};
use skep_model::deploys::stack::{Failure, Phase, Revision, Rollout, Stack};
use skep_model::nodes::disk::is_nearly_full;
use skep_model::resource::{Owner, Resource, ResourceKey, Stored};
use skep_model::time::in_words;
use skep_store::View;

pub use self::command::{DueCommand, command_ended, due_command};
pub use self::room::{awaiting_measurement, measured};
use super::{Next, enter};
use crate::ctx::IdSource;
use crate::plan::Plan;

/// Time after which a copy is given up, so that a migration or a command that hangs does not keep it for ever.
const LONGEST_LIFE: Duration = Duration::from_hours(6);
/// Time for which a copy that has failed is kept, so that a client can read the last lines of its task.
const LOGS_KEPT: Duration = Duration::from_secs(5);

/// One step in the life of one sealed copy.
struct Work<'a> {
    plan: &'a mut Plan,
    view: &'a View,
    ids: &'a mut dyn IdSource,
    request: &'a SealedCopy,
    progress: CopyProgress,
    /// True if this step has found no node for the copy.
    lacks_room: bool,
}

/// A failure that is no service's.
fn failure(reason: String) -> Failure {
    Failure { service: String::new(), task: None, reason }
}

/// Asks for the sealed copy of a revision that is tried. Returns `None` for any other revision.
pub(super) fn begin_try(plan: &mut Plan, view: &View, wanted: &Revision, rollout: &mut Rollout) -> Option<Next> {
    if !wanted.is_tried {
        return None;
    }
    let copy = SealedCopy { production: wanted.stack.clone(), purpose: CopyPurpose::Release(wanted.number) };
    let key = copy.key();
    let owner = Owner::Resource(ResourceKey::of::<Revision>(&key));
    plan.push(view.put(Resource::new(&key, copy).owned_by(Some(owner))));
    *rollout = enter(wanted.number, Phase::Trying, plan.now());
    Some(Next::Wait)
}

/// Returns `None` once the revision has come up on its sealed copy.
pub(super) fn await_try(view: &View, wanted: &Revision) -> Option<Next> {
    let Some(copy) = view.get::<SealedCopy>(&Revision::key(&wanted.stack, wanted.number)) else {
        return Some(Next::Fail(failure("the try on a sealed copy was interrupted; deploy again".to_owned())));
    };
    let Some(end) = copy.status.end() else { return Some(Next::Wait) };
    let failure = end.failure.clone()?;
    Some(Next::Fail(Failure { reason: format!("on a sealed copy, {}", failure.reason), ..failure }))
}

pub(super) fn reconcile(plan: &mut Plan, view: &View, ids: &mut dyn IdSource) {
    checks::keep_schedules(plan, view);
    let mut unfinished = Vec::from_iter(view.all::<SealedCopy>().filter(|copy| copy.status.end().is_none()));
    // Somebody waits for a deploy, so a release comes before a backup check, and even takes the place of one.
    unfinished.sort_by_key(|copy| {
        let is_check = matches!(copy.spec.purpose, CopyPurpose::BackupCheck(_));
        (is_check, copy.status.stage == CopyStage::Waiting, copy.meta.updated_at)
    });
    let turn = unfinished.iter().position(|copy| copy.status.stage != CopyStage::Waiting || may_begin(view, copy.spec));
    for (position, copy) in unfinished.iter().enumerate() {
        let mut work = Work { plan, view, ids, request: copy.spec, progress: copy.status.clone(), lacks_room: false };
        if !is_wanted(view, copy.spec) {
            work.end(Some(failure("it was cancelled".to_owned())));
        } else if Some(position) != turn {
            work.progress = CopyProgress::default();
        } else if let Err(failure) = work.advance() {
            work.end(Some(failure));
        }
        let Work { progress, lacks_room, .. } = work;
        if progress != *copy.status {
            checks::record(plan, view, copy.spec, &progress, lacks_room);
            plan.push(view.put(copy.with_status(progress)));
        }
    }
    remove_unused(plan, view);
}

/// Whether anybody still waits for the copy's result.
fn is_wanted(view: &View, copy: &SealedCopy) -> bool {
    let stack = view.get::<Stack>(&copy.production);
    match copy.purpose {
        CopyPurpose::Release(number) => stack
            .and_then(|stack| stack.status.rollout.as_ref())
            .is_some_and(|rollout| rollout.revision == number && rollout.phase == Phase::Trying),
        CopyPurpose::BackupCheck(_) => {
            stack.is_none_or(|stack| !stack.spec.is_removed) && view.services_of(&copy.production).next().is_some()
        }
    }
}

fn may_begin(view: &View, copy: &SealedCopy) -> bool {
    matches!(copy.purpose, CopyPurpose::Release(_)) || checks::is_settled(view, &copy.production)
}

/// Removes every copy that is not at work.
fn remove_unused(plan: &mut Plan, view: &View) {
    for (stack, _) in view.sealed_copies() {
        let is_in_use = |copy: Stored<'_, SealedCopy>| {
            copy.status.stack == stack
                && copy.status.end().is_none_or(|end| {
                    let has_logs = end.failure.as_ref().is_some_and(|failure| failure.task.is_some());
                    has_logs && !plan.has_come(end.at.believed(plan.now()).plus(LOGS_KEPT))
                })
        };
        let is_removed = view.get::<Preview>(stack).is_some_and(|preview| preview.spec.is_removed);
        // The copy's own deploy may have changed its stack in this decision.
        if !is_removed && !view.all::<SealedCopy>().any(is_in_use) {
            skep_access::stack_removal(plan.view(), stack).into_iter().for_each(|change| plan.push(change));
        }
    }
}

impl Work<'_> {
    fn advance(&mut self) -> Result<(), Failure> {
        if self.progress.stage != CopyStage::Waiting {
            self.check_limits()?;
        }
        match self.progress.stage.clone() {
            // The services of the last copy would count in the measurement of free memory.
            CopyStage::Waiting if self.view.sealed_copies().any(|(it, _)| self.view.get::<Stack>(it).is_some()) => {
                Ok(())
            }
            CopyStage::Waiting => self.begin(),
            CopyStage::BackingUp(run) => self.await_backup(&run),
            CopyStage::Measuring | CopyStage::Ended(_) => Ok(()),
            CopyStage::Measured(room) => self.create(&room),
            CopyStage::Starting => self.await_start(),
            CopyStage::Releasing => self.await_release(),
            CopyStage::RunningCommand(task) => self.await_command(&task),
            CopyStage::CommandEnded(reason) => {
                self.end(reason.map(failure));
                Ok(())
            }
        }
    }

    /// The copy yields to production: it ends when it would fill a disk.
    fn check_limits(&mut self) -> Result<(), Failure> {
        if self.plan.has_come(self.progress.began_at.believed(self.plan.now()).plus(LONGEST_LIFE)) {
            return Err(failure(format!("the work did not end within {}", in_words(LONGEST_LIFE))));
        }
        for id in &self.progress.nodes {
            let name = self.view.node_name(id);
            match self.view.node(id).filter(|_| !self.view.is_down(id)) {
                None => return Err(failure(format!("the copy's node {name} went down"))),
                Some(node) if is_nearly_full(node) => {
                    return Err(failure(format!("the copy was given up, because the disk of {name} is nearly full")));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    fn end(&mut self, failure: Option<Failure>) {
        let (own, production) = (format!("{}_", self.progress.stack), format!("{}_", self.request.production));
        let as_in_production = |text: String| match self.progress.stack.is_empty() {
            true => text,
            false => text.replace(&own, &production),
        };
        let failure = failure.map(|Failure { service, task, reason }| Failure {
            service: as_in_production(service),
            task,
            reason: as_in_production(reason),
        });
        let migrations = if failure.is_none() { self.migration_times() } else { BTreeMap::new() };
        self.progress.stage = CopyStage::Ended(CopyEnd { at: self.plan.now(), failure, migrations });
    }
}

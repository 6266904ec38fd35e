//! Starts the backup checks that schedules call for, and records the result of each check.
//!
//! A *backup check* starts a stack from its last backup on a sealed copy. If several due times were missed, a single
//! check makes up for all of them.

use skep_model::STACK_LABEL;
use skep_model::data::backup::{BackupFailure, BackupRun, Work};
use skep_model::data::volume::Volume;
use skep_model::deploys::stack::Stack;
use skep_model::deploys::stack::sealed::{
    BackupCheck, CheckHistory, CopyProgress, CopyPurpose, PassedCheck, SealedCopy,
};
use skep_model::nodes::disk::is_nearly_full;
use skep_model::resource::{Resource, Stored};
use skep_store::{Format, View};

use crate::plan::Plan;

/// A schedule outlasts its stack, as the policy of a volume does. It rests until the stack is deployed again.
pub(super) fn keep_schedules(plan: &mut Plan, view: &View) {
    for check in view.all::<BackupCheck>() {
        let last = view.get::<SealedCopy>(&SealedCopy::key_of_check(check.name));
        if last.as_ref().is_some_and(|last| last.status.end().is_none()) {
            continue;
        }
        if view.services_of(check.name).next().is_some() {
            start_if_due(plan, view, &check, last.map(|last| last.spec));
            continue;
        }
        let of_check = view.delete::<BackupCheck>(check.name).filter(|_| check.spec.schedule.is_none());
        let of_copy = last.and_then(|last| view.delete::<SealedCopy>(last.name));
        of_check.into_iter().chain(of_copy).for_each(|removal| plan.push(removal));
    }
}

fn start_if_due(plan: &mut Plan, view: &View, check: &Stored<'_, BackupCheck>, last: Option<&SealedCopy>) {
    let covered_until = check.status.covered_until.believed(plan.now());
    let due = check.spec.schedule.as_ref().and_then(|schedule| schedule.next_after(covered_until));
    let retry = check.status.doubt.as_ref().and_then(|doubt| doubt.retry_at).zip(last);
    let purpose = match retry {
        _ if view.is_passive() => return,
        _ if due.is_some_and(|due| plan.has_come(due)) => CopyPurpose::BackupCheck(check.spec.command.clone()),
        Some((at, last)) if plan.has_come(at) => last.purpose.clone(),
        Some(_) | None => return,
    };
    let copy = SealedCopy { production: check.name.to_owned(), purpose };
    plan.push(view.put(Resource::new(&copy.key(), copy)));
    plan.push(view.put(check.with_status(CheckHistory { covered_until: plan.now(), ..check.status.clone() })));
}

/// Whether the stack's last backup fits the services that run. A deploy is followed by a backup of its data.
pub(super) fn is_settled(view: &View, stack: &str) -> bool {
    let is_own = |name: &String| {
        view.get::<Volume>(name).is_some_and(|it| it.spec.labels.get(STACK_LABEL).is_some_and(|own| own == stack))
    };
    let mut runs = view.all::<BackupRun>().filter(|run| !run.status.stage.has_ended());
    !view.get::<Stack>(stack).is_some_and(|stored| stored.spec.is_busy(stored.status))
        && !runs.any(|run| matches!(&run.spec.work, Work::Backup(names) if names.iter().any(is_own)))
}

/// Adds the result of a backup check that has just ended to its stack's history. `lacked_room` says that the hosts had
/// no room for the copy.
pub(super) fn record(plan: &mut Plan, view: &View, copy: &SealedCopy, progress: &CopyProgress, lacked_room: bool) {
    let (CopyPurpose::BackupCheck(_), Some(end)) = (&copy.purpose, progress.end()) else { return };
    let stored = view.get::<BackupCheck>(&copy.production);
    let (settings, mut history) = stored.map(|it| (it.spec.clone(), it.status.clone())).unwrap_or_default();
    let was_disturbed = progress.nodes.iter().any(|id| {
        view.node(id)
            .is_none_or(|node| node.status.since > progress.began_at || view.is_down(id) || is_nearly_full(node))
    });
    let doubt = history.doubt.take();
    match &end.failure {
        // A stack that is being removed needs no alert.
        Some(_) if !super::is_wanted(view, copy) => {}
        // That says nothing about the backup.
        Some(failure) if (lacked_room || was_disturbed) && view.format() >= Format::FIFTH => {
            history.doubt = Some(BackupFailure::doubt_after(doubt.as_ref(), &failure.reason, end.at));
        }
        Some(failure) => history.failure = Some(failure.reason.clone()),
        None => {
            history.failure = None;
            history.last_good = Some(PassedCheck { at: end.at, took: end.at.since(progress.began_at) });
        }
    }
    history.doubt.iter().filter_map(|doubt| doubt.retry_at).for_each(|at| plan.wake(at));
    // A check that takes longer than its schedule's period must not follow itself without a pause.
    history.covered_until = end.at;
    plan.push(view.put(Resource::with_status(&copy.production, settings, history)));
}

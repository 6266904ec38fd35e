//! Describes sealed copies for users: the try of a release, and the checks of a stack's backup.

use std::time::Duration;

use skep_model::deploys::stack::sealed::{BackupCheck, CheckHistory, CopyProgress, CopyPurpose, CopyStage, SealedCopy};
use skep_model::deploys::stack::{Phase, Revision, Stack};
use skep_model::monitoring::alerts::Problems;
use skep_model::monitoring::overview::{BackupCheckRow, FailureReport, Tone};
use skep_model::resource::Stored;
use skep_model::text::plain;
use skep_model::time::in_words;
use skep_model::{TaskId, Timestamp};
use skep_store::View;

use crate::health::stopped;
use crate::rows::hostname;

pub(crate) fn of_revision<'a>(view: &'a View, stack: &str, number: u64) -> Option<Stored<'a, SealedCopy>> {
    view.get(&Revision::key(stack, number))
}

/// Whether the stack is a sealed copy, or was the last one of a try or a check.
pub(crate) fn is_copy(view: &View, stack: &str) -> bool {
    view.sealed_copy_of(stack).is_some() || view.all::<SealedCopy>().any(|copy| copy.status.stack == stack)
}

/// Returns a sentence about what the copy is doing.
pub(crate) fn progress(view: &View, copy: &Stored<'_, SealedCopy>) -> String {
    let name = &copy.status.stack;
    let rollout = view.get::<Stack>(name).and_then(|stack| stack.status.rollout.as_ref());
    let has_data = rollout.is_some_and(|it| !matches!(it.phase, Phase::Fetching | Phase::Restoring(_)))
        || view.services_of(name).next().is_some();
    let (production, is_check) = (&copy.spec.production, matches!(copy.spec.purpose, CopyPurpose::BackupCheck(_)));
    let is_deploying = view.get::<Stack>(production).is_some_and(|stack| stack.spec.is_busy(stack.status));
    let is_at_work =
        |other: &Stored<'_, SealedCopy>| !matches!(other.status.stage, CopyStage::Waiting | CopyStage::Ended(_));
    let ahead = view.all::<SealedCopy>().find(is_at_work).map(|other| other.spec.production.as_str());
    match &copy.status.stage {
        CopyStage::Waiting if let Some(other) = ahead.or(view.sealed_copies().next().map(|(_, of)| of)) => {
            format!("Waiting for a copy of {other} to end.")
        }
        CopyStage::Waiting if is_check && is_deploying => format!("Waiting for the deploy of {production} to end."),
        CopyStage::Waiting => "A sealed copy is being made.".to_owned(),
        CopyStage::BackingUp(_) => "Backing up the present data for a sealed copy.".to_owned(),
        CopyStage::Measuring | CopyStage::Measured(_) => "Looking for room for a sealed copy.".to_owned(),
        CopyStage::Starting | CopyStage::Releasing if !has_data => format!("Preparing the sealed copy {name}."),
        CopyStage::Starting => "Starting the services on the copy, as they run in production.".to_owned(),
        CopyStage::Releasing => "Trying the release on the copy.".to_owned(),
        CopyStage::RunningCommand(_) | CopyStage::CommandEnded(_) => "Running the command on the copy.".to_owned(),
        CopyStage::Ended(end) if end.failure.is_some() => "The try has failed.".to_owned(),
        CopyStage::Ended(_) => "The release has come up on the copy.".to_owned(),
    }
}

/// Returns the sentences that follow a deploy which was tried.
pub(crate) fn notes_of_try(progress: &CopyProgress) -> Vec<String> {
    let Some(end) = progress.end() else { return Vec::new() };
    let mut notes = Vec::new();
    match &end.failure {
        None => {
            let took = in_words(end.at.since(progress.began_at).max(Duration::from_secs(1)));
            notes.push(format!("The release first came up on a sealed copy. That try took {took}."));
        }
        Some(failure) if !failure.service.is_empty() => notes.push(
            "The copy could reach neither the internet nor other stacks. Only if the release needs them, skip the try \
             with `skep deploy --no-try`."
                .to_owned(),
        ),
        Some(_) => {}
    }
    let times = end.migrations.iter();
    notes.extend(times.map(|(name, time)| format!("The migration {name} took {:.1} s there.", time.as_secs_f64())));
    if end.failure.is_some() {
        notes.extend(progress.notes.iter().cloned());
    }
    notes
}

/// Returns the checks of all deployed stacks that have a schedule, a result, or a check under way.
pub fn checks(view: &View, now: Timestamp) -> Vec<BackupCheckRow> {
    let of_copies = view.all::<SealedCopy>().filter(|copy| matches!(copy.spec.purpose, CopyPurpose::BackupCheck(_)));
    let stacks =
        view.all::<BackupCheck>().map(|check| check.name).chain(of_copies.map(|it| it.spec.production.as_str()));
    let deployed = std::collections::BTreeSet::from_iter(stacks.filter(|it| view.services_of(it).next().is_some()));
    deployed.into_iter().map(|stack| BackupCheckRow { output: Vec::new(), ..check(view, stack, now).0 }).collect()
}

/// Returns a stack's checks, and the task whose output explains the last failure.
pub fn check(view: &View, stack: &str, now: Timestamp) -> (BackupCheckRow, Option<TaskId>) {
    let stored = view.get::<BackupCheck>(stack).map(|check| (check.spec.clone(), check.status.clone()));
    let (settings, history) = stored.unwrap_or_default();
    let copy = view.get::<SealedCopy>(&SealedCopy::key_of_check(stack));
    let task = copy.as_ref().and_then(|copy| copy.status.end()?.failure.as_ref()?.task.clone());
    let running = copy.as_ref().filter(|copy| copy.status.end().is_none());

    let mut sentences =
        Vec::from_iter(history.failure.as_ref().map(|it| stopped(&format!("The last check failed: {it}"))));
    let doubt = history.doubt.as_ref().map(|doubt| format!("The last check has come to no result: {}", doubt.reason));
    sentences.extend(doubt.as_ref().map(|doubt| format!("{} It is repeated.", stopped(doubt))));
    sentences.push(match &history.last_good {
        Some(good) => {
            let [age, took] = [now.since(good.at), good.took].map(|time| in_words(time.max(Duration::from_secs(1))));
            format!("It last started from its backup {age} ago, which took {took}.")
        }
        None => "It has not yet started from its backup.".to_owned(),
    });
    sentences.extend(running.map(|_| "A check is under way.".to_owned()));
    sentences.extend(settings.schedule.as_ref().map(|schedule| format!("Checks have the schedule {schedule}.")));
    let failed_task = task.as_ref().and_then(|id| view.task(id));
    let task_name =
        failed_task.and_then(|it| Some(format!("{}@{}", view.task_name(it), hostname(view, it.node_id.as_ref()?))));
    let row = BackupCheckRow {
        stack: stack.to_owned(),
        schedule: settings.schedule.map(|schedule| schedule.to_string()).unwrap_or_default(),
        passed_at: crate::rows::time(history.last_good.as_ref().map(|good| good.at)),
        took_seconds: history.last_good.map_or(0, |good| good.took.as_secs().max(1)),
        progress: running.map(|copy| progress(view, copy)).unwrap_or_default(),
        failure: doubt.or(history.failure).map(|reason| FailureReport {
            reason: stopped(&reason),
            task: task_name.unwrap_or_default(),
            ..FailureReport::default()
        }),
        summary: sentences.join(" "),
        notes: copy.as_ref().map(|copy| copy.status.notes.clone()).unwrap_or_default(),
        output: copy.iter().flat_map(|copy| copy.status.output.lines()).map(plain).collect(),
    };
    (row, failed_task.map(|task| task.id.clone()))
}

/// Returns the history of a deployed stack's backup checks.
pub(crate) fn check_history<'a>(view: &'a View, stack: &str) -> Option<&'a CheckHistory> {
    view.services_of(stack).next()?;
    Some(view.get::<BackupCheck>(stack)?.status)
}

/// Returns an alert for each deployed stack whose last backup check has failed, or whose checks keep lacking a result.
pub(crate) fn failed_checks(view: &View) -> Problems {
    let failed = view.all::<BackupCheck>().filter_map(|check| {
        let (stack, history) = (check.name, check_history(view, check.name)?);
        let text = match (&history.failure, &history.doubt) {
            (Some(reason), _) => format!("The backup check of stack {stack} failed: {reason:.400}"),
            (None, Some(doubt)) if doubt.is_lasting() => {
                format!("The backup of stack {stack} could not be checked: {:.400}", doubt.reason)
            }
            (None, _) => return None,
        };
        Some((format!("backup-check/{stack}"), stopped(&text)))
    });
    failed.collect()
}

/// Returns the timeline's sentence for a copy that has ended.
pub(crate) fn result(view: &View, copy: &Stored<'_, SealedCopy>) -> Option<(Tone, String)> {
    let (stack, end) = (&copy.spec.production, copy.status.end()?);
    let took = in_words(end.at.since(copy.status.began_at).max(Duration::from_secs(1)));
    match (&copy.spec.purpose, &end.failure) {
        (CopyPurpose::Release(number), Some(failure)) => {
            Some((Tone::Warning, format!("Revision {number} of {stack} did not pass its try: {}", failure.reason)))
        }
        (CopyPurpose::Release(number), None) => {
            Some((Tone::Good, format!("Revision {number} of {stack} came up on a sealed copy in {took}")))
        }
        (CopyPurpose::BackupCheck(_), None) => {
            Some((Tone::Good, format!("Stack {stack} started from its backup in {took}")))
        }
        (CopyPurpose::BackupCheck(_), Some(failure))
            if check_history(view, stack).is_some_and(|it| it.doubt.is_some()) =>
        {
            Some((Tone::Warning, format!("The backup check of stack {stack} came to no result: {}", failure.reason)))
        }
        (CopyPurpose::BackupCheck(_), Some(failure)) => {
            Some((Tone::Bad, format!("The backup check of stack {stack} failed: {}", failure.reason)))
        }
    }
}

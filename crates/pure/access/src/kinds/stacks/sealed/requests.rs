//! Admits the two uses of a sealed copy: a deploy that tries its release first, and a check of a stack's backup.

use skep_model::data::backup::TargetSlot;
use skep_model::deploys::stack::sealed::{
    BackupCheck, BackupCheckRequest, CheckCommand, CheckHistory, CopyPurpose, MAX_COMMAND_BYTES, SealedCopy, TRY_LABEL,
    TryLabel,
};
use skep_model::deploys::stack::{Content, DataStep, Origin, Phase};
use skep_model::resource::Resource;
use skep_store::apply::same_template;
use skep_store::{Change, Format, View};

use super::{SealedStack, seal};
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::kinds::stacks::chores;
use crate::kinds::stacks::present::{Present, conflict};
use crate::request::Request;

/// The parts of a new revision that decide about its try.
pub(in crate::kinds::stacks) struct Release<'a> {
    pub(in crate::kinds::stacks) content: &'a Content,
    pub(in crate::kinds::stacks) origin: &'a Origin,
    pub(in crate::kinds::stacks) data_step: &'a DataStep,
    /// The user's choice. Without one, the labels decide.
    pub(in crate::kinds::stacks) tries: Option<bool>,
}

impl Release<'_> {
    /// Whether the revision is tried on a sealed copy first.
    pub(in crate::kinds::stacks) fn is_tried(&self, present: &Present<'_>) -> bool {
        if let Some(is_asked_for) = self.tries {
            return is_asked_for;
        }
        if present.view.as_preview(present.name).is_some() || matches!(self.origin, Origin::Rollback { .. }) {
            return false;
        }
        // A new variable or secret builds on the deploy that is under way, and must not take that deploy past its try.
        let rollout = present.stored.as_ref().and_then(|stored| stored.status.rollout.as_ref());
        let has_passed = |number| {
            rollout.is_some_and(|it| it.revision == number && !matches!(it.phase, Phase::Fetching | Phase::Trying))
        };
        let continues_try = present.coming.is_some_and(|coming| coming.is_tried && !has_passed(coming.number))
            && matches!(self.origin, Origin::Variables { .. } | Origin::Rotation { .. });
        let mut specs = self.content.services.values().map(|entry| &entry.spec);
        let is_always = specs.clone().any(|spec| TryLabel::read(&spec.labels) == Ok(Some(TryLabel::Always)));
        let has_new_tasks =
            specs.any(|spec| present.live_spec(&spec.name).is_none_or(|live| !same_template(spec, live)));
        continues_try || (is_always && has_new_tasks)
    }

    /// Refuses a revision that cannot be tried. Returns the sentences about its copy.
    pub(in crate::kinds::stacks) fn check(&self, present: &Present<'_>) -> Result<Vec<String>> {
        let (view, stack) = (present.view, present.name);
        let sealed = match self.data_step {
            DataStep::Convert(_) => {
                Err("its database gets a new major version, which needs production's own dump".into())
            }
            DataStep::Skip => try_to_seal(view, stack, Some(self.content), Backup::Last),
            DataStep::BackUp | DataStep::Restore(_) => try_to_seal(view, stack, Some(self.content), Backup::New),
        };
        sealed.map(|sealed| sealed.notes.into_iter().collect()).map_err(|reason| {
            let way_around = match self.tries {
                Some(_) => String::new(),
                None => format!(". The label {TRY_LABEL} asks for the try, and `skep deploy --no-try` does without it"),
            };
            Denied::BadRequest(format!("the release cannot be tried on a copy of {stack}: {reason}{way_around}"))
        })
    }
}

/// The backup from which a copy gets its data.
#[derive(PartialEq, Eq)]
enum Backup {
    /// It is yet to be made.
    New,
    Last,
}

fn try_to_seal(
    view: &View,
    stack: &str,
    release: Option<&Content>,
    backup: Backup,
) -> std::result::Result<SealedStack, String> {
    if view.format() < Format::FOURTH || !view.has_full_backups() {
        return Err("a host runs an older release of skep, so upgrade the swarm first".to_owned());
    }
    if view.as_preview(stack).is_some() {
        return Err("it is a preview, which is a copy already".to_owned());
    }
    let mut last_id = 0;
    let sealed = seal(view, stack, release, &mut || {
        last_id += 1;
        last_id
    })?;
    if !sealed.original_volumes().is_empty() && view.backup_target(TargetSlot::First).is_none() {
        return Err("the copy gets its data from a backup, so run `skep backup target set` first".to_owned());
    }
    if backup == Backup::Last || view.is_rehearsal() {
        sealed.restorations(view)?;
    }
    Ok(sealed)
}

/// Starts a backup check, or stores the schedule and the command of later checks.
pub(crate) fn check_backup(request: &Request<'_>, stack: &str, requested: &BackupCheckRequest) -> Result<Admitted> {
    let view = request.view;
    let stored = view.get::<BackupCheck>(stack);
    if requested.schedule == "off" {
        Present::open(request, stack, "")?;
        if requested.command.is_some() {
            return Err(Denied::BadRequest("a schedule that is off takes no command".to_owned()));
        }
        let has_none = || Denied::BadRequest(format!("the backups of {stack} are not checked"));
        let history = CheckHistory { failure: None, doubt: None, ..stored.ok_or_else(has_none)?.status.clone() };
        let change = view.put(Resource::with_status(stack, BackupCheck::default(), history));
        return Ok(request.admit_as("stack.check-schedule", stack, vec![change]));
    }
    chores::open(request, stack)?;
    let refuse = |reason: String| Denied::BadRequest(format!("the backup of {stack} cannot be checked: {reason}"));
    let starts_now = requested.schedule.is_empty();
    let sealed = try_to_seal(view, stack, None, if starts_now { Backup::Last } else { Backup::New }).map_err(refuse)?;
    if sealed.original_volumes().is_empty() {
        return Err(refuse("it has no volume that is backed up".to_owned()));
    }
    let command = requested.command.clone().or_else(|| stored.as_ref()?.spec.command.clone().filter(|_| starts_now));
    if let Some(command) = &command {
        check_words(command).and_then(|()| sealed.check_service_of(command)).map_err(refuse)?;
    }
    if starts_now {
        return Ok(request.admit_as("stack.check", stack, vec![start(view, stack, command)?]));
    }
    let schedule =
        requested.schedule.parse().map_err(|invalid| refuse(format!("its schedule is invalid: {invalid}")))?;
    let history = stored.map(|stored| stored.status.clone()).unwrap_or_default();
    let history = CheckHistory { covered_until: request.facts.now, ..history };
    let change = view.put(Resource::with_status(stack, BackupCheck { schedule: Some(schedule), command }, history));
    Ok(request.admit_as("stack.check-schedule", stack, vec![change]))
}

fn check_words(command: &CheckCommand) -> std::result::Result<(), String> {
    let bytes: usize = command.words.iter().map(|word| word.len() + 1).sum();
    if command.words.is_empty() || bytes > MAX_COMMAND_BYTES || command.words.iter().any(|word| word.contains('\0')) {
        return Err(format!("name a service, and then a command of at most {MAX_COMMAND_BYTES} bytes"));
    }
    Ok(())
}

fn start(view: &View, stack: &str, command: Option<CheckCommand>) -> Result<Change> {
    let copy = SealedCopy { production: stack.to_owned(), purpose: CopyPurpose::BackupCheck(command) };
    if view.get::<SealedCopy>(&copy.key()).is_some_and(|stored| stored.status.end().is_none()) {
        return Err(conflict(format!("a check of {stack} is under way: `skep backup status` shows how it ends")));
    }
    Ok(view.put(Resource::new(&copy.key(), copy)))
}

//! Sets and removes the swarm's backup target, which is the place where its backups are stored (ADR 0030).

use skep_model::data::backup::policy::SCHEDULE_LABEL;
use skep_model::data::backup::{BackupRun, BackupTarget, RecoveryKey, Retention, Target, TargetSlot, USUAL_SCHEDULE};
use skep_model::error::Invalid;
use skep_model::resource::Resource;
use skep_model::services::service::ServiceSpec;
use skep_store::{Change, Format, View};

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::facts::{FactRequest, TargetContent};
use crate::intent::TargetRequest;
use crate::kinds::storage::backup_uploads;
use crate::kinds::storage::volumes::check_has_homes;
use crate::request::Request;
use crate::target_address::is_same_place;
use crate::volume_use::policy_labels;

/// The text of every refusal that is due to a missing target.
pub const NO_BACKUP_TARGET: &str =
    "the swarm has no backup target: an admin sets one with `skep backup target set URL`";

/// The reason why a restored swarm makes no backup.
pub const REHEARSAL: &str =
    "this swarm is a rehearsal, and only reads its backup target; `skep backup end-rehearsal` makes it production";

pub(crate) fn find(view: &View, slot: TargetSlot) -> Result<&BackupTarget> {
    check_has_homes(view)?;
    let missing = if slot.is_first() { NO_BACKUP_TARGET } else { "the swarm has no second backup target" };
    stored(view, slot).ok_or_else(|| Denied::BadRequest(missing.to_owned()))
}

fn stored(view: &View, slot: TargetSlot) -> Option<&BackupTarget> {
    view.backup_target(slot).map(|stored| stored.spec)
}

fn check_second(view: &View, requested: &TargetRequest) -> Result<()> {
    find(view, TargetSlot::First)?;
    if !view.has_full_backups() {
        return Err(Denied::BadRequest("a second target needs a newer release of skep on every host".to_owned()));
    }
    if !requested.schedule.is_empty() || !requested.retention.is_empty() {
        return Err(Denied::BadRequest(
            "the second target has the first one's schedule and retention: set them there".to_owned(),
        ));
    }
    Ok(())
}

pub(crate) fn set(request: &Request<'_>, requested: &TargetRequest) -> Result<Admitted> {
    let (view, slot) = (request.view, requested.slot);
    check_has_homes(view)?;
    if !slot.is_first() {
        check_second(view, requested)?;
    }
    let (present, other) = (stored(view, slot), stored(view, slot.other()));
    let fresh_key = RecoveryKey::new(request.facts.keys[0]);
    // Both targets have the same key.
    let mut wanted = settings(requested, present, other.map_or(&fresh_key, |other| &other.key))
        .map_err(|invalid| Denied::BadRequest(invalid.0))?;
    if other.is_some_and(|other| is_same_place(&other.target, &wanted.target)) {
        return Err(Denied::BadRequest(format!("{} is the swarm's other target already", wanted.target)));
    }
    let replaced = present.filter(|old| old.key != wanted.key || !is_same_place(&old.target, &wanted.target));
    if replaced.is_some() {
        check_idle(view, slot, "replace")?;
    }
    let is_key_new = wanted.key == fresh_key;
    let content = probe(request, &wanted, is_key_new)?;
    wanted.was_empty |= content == TargetContent::New && view.format() >= Format::FIFTH;
    wanted.is_schedule_off = slot.is_first() && wanted.schedule.is_none() && view.format() >= Format::FIFTH;

    let mut warnings = Vec::new();
    if is_key_new {
        warnings.push(
            "Keep this recovery key outside the swarm. It is shown only now, and no backup can be read without it."
                .to_owned(),
        );
    }
    if present.is_some() && replaced.is_none() && content == TargetContent::New {
        warnings.push("The target had lost all its backups. If its disk is not mounted, mount it now.".to_owned());
    }
    warnings.extend(replaced.filter(|old| !is_same_place(&old.target, &wanted.target)).map(left_behind));
    if other.is_some_and(|other| other.key == wanted.key) {
        warnings.push("The same recovery key opens both targets.".to_owned());
    }
    if present.is_none() && slot.is_first() && requested.schedule.is_empty() {
        warnings.push("Volumes are backed up daily; --schedule changes that.".to_owned());
    }
    if replaced.is_some() || present.is_none_or(|present| slot.is_first() && present.schedule.is_none()) {
        warnings.extend(backup_uploads::of_target(view, slot, &wanted));
    }
    warnings.extend(pitfalls(view, slot, &wanted));

    let place = wanted.target.to_string();
    let resource = Resource::new(slot.resource_name(), wanted);
    // The time of its creation tells the leader which backups went to an earlier target.
    let emptied = present.filter(|_| content == TargetContent::New);
    let changes = match replaced.or(emptied).and_then(|_| view.delete::<BackupTarget>(slot.resource_name())) {
        Some(removal) => vec![removal, Change::Put(Box::new(resource))],
        None => vec![view.put(resource)],
    };
    let mut admitted = request.admit_as("backup-target.set", place, changes).warning(warnings);
    admitted.reply.recovery_key = is_key_new.then(|| fresh_key.printable());
    Ok(admitted)
}

/// The same place keeps its key. The schedule and the retention belong to the data, so they also go to a new place.
fn settings(
    requested: &TargetRequest,
    present: Option<&BackupTarget>,
    fresh_key: &RecoveryKey,
) -> std::result::Result<BackupTarget, Invalid> {
    let target = requested.address.resolve(present.map(|present| &present.target))?;
    let kept = present.filter(|present| is_same_place(&present.target, &target));
    let key = match requested.recovery_key.as_str() {
        "" => kept.map_or(fresh_key, |kept| &kept.key).clone(),
        text => text.parse()?,
    };
    let schedule = match requested.schedule.as_str() {
        "" if present.is_some() || !requested.slot.is_first() => present.and_then(|present| present.schedule.clone()),
        "off" => None,
        given => {
            let text = if given.is_empty() { USUAL_SCHEDULE } else { given };
            Some(text.parse().map_err(|problem| Invalid(format!("invalid schedule {text:.200}: {problem}")))?)
        }
    };
    let retention = match requested.retention.as_str() {
        "" => present.map_or(Retention::USUAL, |present| present.retention),
        text => text.parse().map_err(|problem| Invalid(format!("invalid retention {text:.200}: {problem}")))?,
    };
    let was_empty = kept.is_some_and(|kept| kept.was_empty);
    Ok(BackupTarget { target, key, schedule, retention, was_empty, is_schedule_off: false })
}

/// Comes after all other checks, because it writes to the target.
fn probe(request: &Request<'_>, wanted: &BackupTarget, is_key_new: bool) -> Result<TargetContent> {
    let place = &wanted.target;
    match request.facts.target_content {
        None => {
            Err(Denied::Lacks(FactRequest::ProbeTarget { target: Box::new(place.clone()), key: wanted.key.clone() }))
        }
        Some(TargetContent::HasOtherKey) if is_key_new => Err(Denied::BadRequest(format!(
            "{place} has backups already: give their recovery key with --recovery-key-file, or choose an empty place"
        ))),
        Some(TargetContent::HasOtherKey) => Err(Denied::WrongRecoveryKey(format!(
            "wrong recovery key for the backups in {place}: give the key that was printed when they were set up"
        ))),
        Some(content) => Ok(content),
    }
}

fn pitfalls(view: &View, slot: TargetSlot, wanted: &BackupTarget) -> Vec<String> {
    let mut warnings = Vec::new();
    if matches!(wanted.target, Target::Folder(_)) && view.nodes().nth(1).is_some() {
        warnings.push("Every node must have this very folder, for example by NFS.".to_owned());
    }
    if wanted.schedule.is_none() && slot.is_first() {
        warnings.push(format!(
            "The target has no schedule, so only volumes with the label {SCHEDULE_LABEL} are backed up by themselves."
        ));
    }
    warnings
}

pub(crate) fn remove(request: &Request<'_>, slot: TargetSlot) -> Result<Admitted> {
    let view = request.view;
    let present = find(view, slot)?;
    if slot.is_first() && stored(view, TargetSlot::Second).is_some() {
        return Err(Denied::BadRequest(
            "the swarm has a second target: remove that first with --second, or replace this one".to_owned(),
        ));
    }
    check_idle(view, slot, "remove")?;
    let changes = Vec::from_iter(view.delete::<BackupTarget>(slot.resource_name()));
    let admitted = request.admit_as("backup-target.remove", present.target.to_string(), changes);
    Ok(admitted
        .warning(slot.is_first().then(|| "No volume is backed up any more.".to_owned()))
        .warning([left_behind(present)]))
}

fn left_behind(old: &BackupTarget) -> String {
    format!("The backups in {} stay there. Reading them needs their recovery key, so keep your copy of it.", old.target)
}

/// An upkeep or a test that nobody waits for does not count: the leader ends it with its target.
pub(super) fn volume_in_work(view: &View, slot: TargetSlot) -> Option<String> {
    let counts = |run: &BackupRun| run.slot == slot && !run.is_local && (run.is_requested || !run.work.is_chore());
    let mut under_way = view.all::<BackupRun>().filter(|run| counts(run.spec) && !run.status.stage.has_ended());
    under_way.find_map(|run| run.spec.work.volumes().pop_first().map(str::to_owned))
}

fn check_idle(view: &View, slot: TargetSlot, verb: &str) -> Result<()> {
    match volume_in_work(view, slot) {
        Some(name) => Err(Denied::BadRequest(format!(
            "cannot {verb} the backup target while it is in use for {name}: wait, or run `skep volume cancel {name}`"
        ))),
        None => Ok(()),
    }
}

/// Returns a warning for a service that asks for backups which cannot be made.
pub(in crate::kinds) fn warn_if_missing(view: &View, spec: &ServiceSpec) -> Option<String> {
    let is_scheduled = policy_labels(spec).into_iter().any(|(_, key, value)| key == SCHEDULE_LABEL && value != "off");
    (is_scheduled && stored(view, TargetSlot::First).is_none())
        .then(|| format!("the label {SCHEDULE_LABEL} makes no backups yet, because {NO_BACKUP_TARGET}"))
}

//! Lists all data in the swarm, and says for each item whether backups protect it. The list shows what would be lost if
//! all hosts died now.

use std::collections::BTreeSet;

use skep_access::{PlainCopy, data_without_home, database_test, plain_copies, why_not_loadable};
use skep_model::data::backup::{BackupHistory, BackupRun, IMAGES, SWARM_STATE, Snapshot, TEST_PERIOD, TargetSlot};
use skep_model::data::volume::claims::split_volume_name;
use skep_model::data::volume::mounts::FOLDER_LABEL;
use skep_model::data::volume::{HostVolumes, Volume};
use skep_model::deploys::stack::{Outcome, Stack};
use skep_model::monitoring::overview::{BackupRow, BackupStatus, DataKind, DataRow, ProtectionLevel};
use skep_model::resource::Stored;
use skep_model::time::in_words;
use skep_model::{STACK_LABEL, Timestamp};
use skep_store::View;

use crate::backups;
use crate::rows::{hostname, report, time};

pub(crate) const REHEARSAL: &str = "This swarm is a rehearsal: it makes no backup, runs no schedule, follows no branch, \
    sends no alert and orders no certificate. `skep backup end-rehearsal` makes it production.";
/// The values of [`DataRow::protection`], the gravest first.
const LEVELS: [ProtectionLevel; 5] = [
    ProtectionLevel::Unprotected,
    ProtectionLevel::Failing,
    ProtectionLevel::Pending,
    ProtectionLevel::Off,
    ProtectionLevel::Protected,
];
const EVERYTHING: &str = "everything";

pub fn status(view: &View, now: Timestamp) -> BackupStatus {
    let homed = view.all::<Volume>().filter(|volume| volume.status.home.node().is_some());
    let mut data = Vec::from_iter(homed.map(|volume| unless_on_own_disk(view, of_volume(view, &volume, now))));
    data.extend(of_state(view, now));
    data.extend(
        plain_copies(view).iter().map(|(name, copy)| unless_on_own_disk(view, of_plain(view, name, copy, now))),
    );
    data.extend(data_without_home(view).into_iter().map(|found| DataRow {
        node: Vec::from_iter(found.hosts).join(", "),
        stack: found.stack,
        ..unsaved(&found.name, found.kind, found.advice)
    }));
    // A sealed copy's data is thrown away within minutes, so nothing of it can be lost.
    data.retain(|row| view.sealed_copy_of(&row.stack).is_none());
    data.sort_by_cached_key(|row| (LEVELS.iter().position(|level| *level == row.protection), row.name.clone()));

    let mut notes = Vec::from_iter(view.is_rehearsal().then(|| REHEARSAL.to_owned()));
    if view.backup_target(TargetSlot::First).is_none() {
        notes.push("The swarm has no backup target: `skep backup target set URL` sets one.".to_owned());
    }
    let plain = view.all::<HostVolumes>().flat_map(|report| &report.spec.servers).map(|server| server.name.as_str());
    let plain = Vec::from_iter(BTreeSet::from_iter(plain)).join(", ");
    if !plain.is_empty() && view.backup_target(TargetSlot::First).is_some() {
        notes.push(format!(
            "Of plain containers, only the volumes are saved, and neither settings nor images: {plain}."
        ));
    }
    for slot in TargetSlot::BOTH {
        let is_append_only = view.backup_history(slot, SWARM_STATE).is_some_and(|history| history.is_append_only);
        let target = view.backup_target(slot).filter(|_| is_append_only);
        notes.extend(
            target.map(|it| format!("The keys for {} cannot delete, so all its snapshots stay.", it.spec.target)),
        );
    }
    BackupStatus { rehearsal: view.is_rehearsal(), data, notes, checks: crate::sealed_copies::checks(view, now) }
}

fn unsaved(name: &str, kind: DataKind, note: String) -> DataRow {
    DataRow {
        name: name.to_owned(),
        kind,
        protection: ProtectionLevel::Unprotected,
        would_lose: EVERYTHING.to_owned(),
        note,
        ..DataRow::default()
    }
}

/// Describes one repository. `is_taken_along` says that the schedule of another saves it, too.
fn saved(view: &View, name: &str, kind: DataKind, is_taken_along: bool, now: Timestamp) -> DataRow {
    let [first, second] = TargetSlot::BOTH.map(|slot| backups::row(view, slot, name, now).unwrap_or_default());
    let is_scheduled = is_taken_along || !first.schedule.is_empty();
    let has_target = view.backup_target(TargetSlot::First).is_some();
    let (protection, note) = if view.protection(name).is_some_and(|policy| policy.off.is_some()) {
        (ProtectionLevel::Off, String::new())
    } else if !has_target || view.is_rehearsal() {
        (ProtectionLevel::Unprotected, String::new())
    } else if !is_scheduled && !first.failing {
        (
            ProtectionLevel::Unprotected,
            "It has no schedule: `skep backup target set URL --schedule @daily` gives one to all.".to_owned(),
        )
    } else if first.failing {
        (if is_scheduled { ProtectionLevel::Failing } else { ProtectionLevel::Unprotected }, first.summary.clone())
    } else if second.failing {
        (ProtectionLevel::Failing, format!("In the second target: {}", second.summary))
    } else if first.last_good.is_none() {
        let is_running =
            view.all::<BackupRun>().any(|run| !run.status.stage.has_ended() && run.status.parts.contains_key(name));
        let note = if is_running {
            "Its first backup is under way."
        } else {
            "It has no backup yet: `skep backup now` makes one."
        };
        (ProtectionLevel::Pending, note.to_owned())
    } else if second.last_good.is_none() && view.backup_target(TargetSlot::Second).is_some() {
        (ProtectionLevel::Pending, "The second target has no backup of it yet: `skep backup now` makes one.".to_owned())
    } else if let Some(interrupted) =
        view.backup_history(TargetSlot::First, name).and_then(|it| it.upkeep_failure.as_ref())
    {
        let reason = interrupted.reason.trim_end_matches('.');
        (ProtectionLevel::Pending, format!("Its test restore or clean-up was interrupted, and is repeated: {reason}."))
    } else if first.tried_at.is_empty() && kind != DataKind::State {
        (ProtectionLevel::Pending, "Its backup has yet to be restored in a test.".to_owned())
    } else {
        (ProtectionLevel::Protected, String::new())
    };
    let moment = |row: &BackupRow| row.last_good.as_ref().map(|last| last.moment.clone()).unwrap_or_default();
    let age = last_good(view, name).filter(|_| first.last_good.is_some()).map(|last| now.since(last.moment));
    DataRow {
        protection,
        last_backup: moment(&first),
        second_backup: moment(&second),
        would_lose: age.map_or_else(|| EVERYTHING.to_owned(), |age| format!("the last {}", in_words(age))),
        schedule: first.schedule,
        proved: if first.tried_at.is_empty() { String::new() } else { "restored".to_owned() },
        tried_at: first.tried_at,
        ..unsaved(name, kind, note)
    }
}

fn last_good<'a>(view: &'a View, name: &str) -> Option<&'a Snapshot> {
    view.backup_history(TargetSlot::First, name)?.last_good.as_ref()
}

fn of_plain(view: &View, name: &str, copy: &PlainCopy, now: Timestamp) -> DataRow {
    let mut row = saved(view, name, DataKind::Volume, false, now);
    if copy.policy.off.is_some() {
        (row.protection, row.note) = (ProtectionLevel::Off, String::new());
    }
    DataRow { stack: copy.stack.clone().unwrap_or_default(), node: hostname(view, &copy.node), ..row }
}

fn of_volume(view: &View, volume: &Stored<'_, Volume>, now: Timestamp) -> DataRow {
    let name = volume.name;
    let folder = volume.spec.labels.get(FOLDER_LABEL);
    let kind = match (folder, split_volume_name(name)) {
        (Some(_), _) => DataKind::Folder,
        (None, Some(_)) => DataKind::Claim,
        (None, None) => DataKind::Volume,
    };
    let mut row = saved(view, name, kind.clone(), false, now);
    row.stack = volume.spec.labels.get(STACK_LABEL).cloned().unwrap_or_default();
    row.node = volume.status.home.node().map(|home| hostname(view, home)).unwrap_or_default();
    let Some(last) = last_good(view, name)
        .filter(|_| matches!(row.protection, ProtectionLevel::Pending | ProtectionLevel::Protected))
    else {
        return row;
    };
    let check = crate::sealed_copies::check_history(view, &row.stack);
    let is_behind = |other: &&String| {
        view.backup_history(TargetSlot::First, other).is_some()
            && last_good(view, other).is_none_or(|it| it.moment < last.moment)
    };
    if last.is_hollow() {
        row.protection = ProtectionLevel::Failing;
        EVERYTHING.clone_into(&mut row.would_lose);
        "Its last backup holds nothing: `skep backup now` makes another.".clone_into(&mut row.note);
    } else if let Some(other) = last.details.companions.iter().find(is_behind) {
        row.protection = ProtectionLevel::Failing;
        row.would_lose = saved(view, other, kind, false, now).would_lose;
        row.note = format!("It comes back only together with {other}, whose backup is older.");
    } else if let Some(reason) = last.is_dump().then(|| why_not_loadable(view, name, last)).flatten() {
        row.protection = ProtectionLevel::Failing;
        row.note = format!("Its dump would not come back by itself, because {reason}.");
    } else if check.is_some_and(|check| check.failure.is_some()) {
        row.protection = ProtectionLevel::Failing;
        row.note = format!("Its stack's backup check failed: `skep backup check -p {}` checks again.", row.stack);
    } else if row.protection == ProtectionLevel::Protected || row.tried_at.is_empty() {
        let of_check = check
            .and_then(|check| check.doubt.as_ref())
            .map(|_| "The last check of its stack's backup has come to no result, and is repeated.".to_owned());
        if let Some(note) = note_proof(view, volume, last, &mut row, now).or(of_check) {
            (row.protection, row.note) = (ProtectionLevel::Pending, note);
        }
    }
    row
}

/// Enters what a database has proved of its backup. Returns a note if that proof is missing.
fn note_proof(
    view: &View,
    volume: &Stored<'_, Volume>,
    last: &Snapshot,
    row: &mut DataRow,
    now: Timestamp,
) -> Option<String> {
    report(view, volume.status.home.node()?).filter(|report| report.knows_new_jobs)?;
    database_test(view, volume.name, last)?;
    let tests = &view.backup_history(TargetSlot::First, volume.name)?.database_tests;
    let passed_check = crate::sealed_copies::check_history(view, &row.stack).and_then(|it| it.last_good.as_ref());
    // A weekly check is a little late now and then.
    let recent_check = passed_check.filter(|check| now.since(check.at) < 2 * TEST_PERIOD);
    let (at, proved) = match (tests.proof_of(last), &tests.doubt, recent_check) {
        (Some(opened), None, _) => (opened.at, if last.is_dump() { "dump loaded" } else { "database started" }),
        (_, Some(_), Some(check)) => (check.at, "stack started"),
        (_, Some(doubt), None) => {
            return Some(format!(
                "skep could not find out whether the database opens its backup, and tries again: {}. \
                 `skep backup check` proves it, too.",
                doubt.reason.trim_end_matches('.')
            ));
        }
        (None, None, _) => return Some("The database has yet to open its backup in a test.".to_owned()),
    };
    row.tried_at = time(Some(at));
    proved.clone_into(&mut row.proved);
    None
}

/// Backups on the data's own disk undo a mistake, but are lost with that disk.
fn unless_on_own_disk(view: &View, mut row: DataRow) -> DataRow {
    let backups =
        TargetSlot::BOTH.into_iter().filter_map(|slot| view.backup_history(slot, &row.name)?.last_good.as_ref());
    let backups = Vec::from_iter(backups);
    if let Some(last) = backups.first().filter(|_| backups.iter().all(|it| it.details.is_on_own_disk)) {
        EVERYTHING.clone_into(&mut row.would_lose);
        if row.protection == ProtectionLevel::Protected {
            row.protection = ProtectionLevel::Unprotected;
            row.note = format!(
                "Its backups can be restored, but are on its own disk, so they would be lost with {}. Add a target \
                 elsewhere: `skep backup target set --second URL`.",
                last.host
            );
        }
    }
    row
}

/// Returns the stacks whose release a recovery would not have.
fn deployed_since_backup(view: &View, now: Timestamp) -> Vec<&str> {
    let Some(last) = last_good(view, SWARM_STATE) else { return Vec::new() };
    let lasting =
        view.all::<Stack>().filter(|it| view.as_preview(it.name).is_none() && view.sealed_copy_of(it.name).is_none());
    let unsaved = lasting.filter(|stack| {
        let ended = stack.status.ended.get(&stack.spec.wanted);
        ended.is_some_and(|ended| ended.outcome == Outcome::Deployed && last.moment < ended.at && ended.at <= now)
    });
    unsaved.map(|stack| stack.name).collect()
}

/// The swarm's state, and the images that only the nodes have.
fn of_state(view: &View, now: Timestamp) -> Vec<DataRow> {
    let is_taken_along = view.all::<BackupHistory>().any(|history| history.spec.schedule.is_some());
    let mut state = saved(view, SWARM_STATE, DataKind::State, is_taken_along, now);
    let unsaved_stacks = deployed_since_backup(view, now);
    if state.protection == ProtectionLevel::Protected && !unsaved_stacks.is_empty() {
        state.protection = ProtectionLevel::Pending;
        state.note =
            format!("It lacks the last deploy of {}, which is being saved with its images.", unsaved_stacks.join(", "));
    }
    let state = unless_on_own_disk(view, state);
    let details = last_good(view, SWARM_STATE).map(|last| &last.details);
    let mut rows = Vec::new();
    if let Some(details) = details.filter(|details| !details.images.is_empty()) {
        let name = format!("{IMAGES} ({})", details.images.len());
        rows.push(DataRow { name, kind: DataKind::Image, note: String::new(), ..state.clone() });
    }
    let lacking = details.into_iter().flat_map(|details| &details.unsaved_images);
    rows.extend(
        lacking.map(|(name, reason)| unsaved(name, DataKind::Image, format!("It could not be saved: {reason}."))),
    );
    rows.push(state);
    rows
}

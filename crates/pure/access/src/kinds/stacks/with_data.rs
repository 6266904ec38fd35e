//! Finds the backup snapshots for a rollback that restores a stack's data as well as its services (ADR 0043).
//!
//! A rollback returns to an old *revision*, which is the stack as an earlier deploy left it. The matching snapshots are
//! those that a later deploy took just before it changed that revision's data.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::data::backup::{ReleaseBackup, Restoration, TargetSlot};
use skep_model::data::volume::Volume;
use skep_model::deploys::stack::{Content, DataStep, Outcome, Revision, Stack};
use skep_store::View;

use crate::denied::{Denied, Result};
use crate::kinds::recovery::backups::list;
use crate::kinds::recovery::restores::{check_restorable, consequences, in_place};
use crate::kinds::storage::earlier_states::{Choice, name_newer};
use crate::kinds::storage::volumes::report_of;
use crate::request::Request;
use crate::volume_use::written_mounts;

/// Returns the volumes' snapshots, and sentences on the writes that are set aside.
pub(super) fn restorations(
    request: &Request<'_>,
    target: &Revision,
) -> Result<(BTreeMap<String, Restoration>, Vec<String>)> {
    let (view, stack, number) = (request.view, &target.stack, target.number);
    request.authorize(|_| Err("restoring data needs the role admin".to_owned()))?;
    let refuse = |reason: String| {
        Denied::BadRequest(format!("cannot return {stack} to the data of revision {number}: {reason}"))
    };
    let (before, release) = find(view, target).ok_or_else(|| {
        let others = view.revisions(stack).into_iter().filter(|it| find(view, it).is_some()).map(|it| it.number);
        let other = others.max().map(|other| format!(" `skep rollback {stack} {other} --with-data` has one."));
        let (cause, restore) = match view.backup_target(TargetSlot::First) {
            Some(_) => ("", format!(", and `skep backup restore --stack {stack}` takes any snapshot")),
            None => (" Without a backup target, only the newest two snapshots are kept.", String::new()),
        };
        refuse(format!(
            "no later deploy has taken a backup of it.{cause}{} A rollback without --with-data needs none{restore}",
            other.unwrap_or_default()
        ))
    })?;
    let mut volumes = BTreeMap::new();
    for (name, snapshot) in &release.snapshots {
        let source =
            check_restorable(view, name).and_then(|()| in_place(view, name, snapshot, "", Some(&target.content)));
        let source = source.map_err(|reason| refuse(format!("{name}: {reason}")))?;
        let kept_on = release.nodes.get(name).cloned();
        let keeper = kept_on.as_ref().map(|node| report_of(view, node)).transpose();
        keeper.map_err(|reason| refuse(format!("{reason}, and has the only snapshot of {name}")))?;
        volumes.insert(name.clone(), Restoration { kept_on, ..source });
    }
    let mut sentences = vec![format!("The data returns to the backup before revision {before}.")];
    sentences.extend(consequences(view, &volumes, None, request.facts.now));
    for (name, snapshot) in &release.snapshots {
        let choice = Choice { volume: name, id: snapshot.short_id(), moment: snapshot.moment, is_named: true };
        sentences.extend(name_newer(view, &choice, None, request.facts.now).map_err(refuse)?);
    }
    sentences.extend(before_first_try(view, target, before));
    sentences.push("`skep volume undo VOLUME` brings those writes back.".to_owned());
    let written = view.services_of(stack).flat_map(|service| written_mounts(view, service)).map(|mount| mount.name);
    let others =
        BTreeSet::from_iter(written.filter(|name| !volumes.contains_key(name) && view.get::<Volume>(name).is_some()));
    sentences.extend(
        (!others.is_empty()).then(|| format!("That backup lacks {}, whose data stays as it is.", list(others))),
    );
    Ok((volumes, sentences))
}

/// A failed release may have changed the data without a migration, so the backup before the first one is named too.
fn before_first_try(view: &View, target: &Revision, chosen: u64) -> Option<String> {
    let backup_of = |number| Some((number, view.get::<ReleaseBackup>(&Revision::key(&target.stack, number))?.spec));
    let (first, backup) = (target.number + 1..chosen).find_map(backup_of)?;
    // Only a rollback restores a local snapshot.
    if backup.is_local() || backup.snapshots.is_empty() {
        return None;
    }
    let commands = backup.snapshots.iter().map(|(name, it)| format!("`skep volume undo {name} {}`", it.short_id()));
    Some(format!(
        "Revision {first} ran before that backup. If it has damaged data, go further back: {}.",
        list(commands)
    ))
}

/// Returns the number of the revision that owns the backup to which a rollback to `target` returns.
pub fn revision_with_backup_of(view: &View, target: &Revision) -> Option<u64> {
    find(view, target).map(|(number, _)| number)
}

/// Returns the last backup that surely has data in the revision's form, and the revision that it came before.
fn find<'a>(view: &'a View, target: &Revision) -> Option<(u64, &'a ReleaseBackup)> {
    let since = view.backup_target(TargetSlot::First).map(|target| target.meta.created_at);
    let is_kept = |backup: &ReleaseBackup| backup.is_local() || Some(backup.target_since) == since;
    let ended = &view.get::<Stack>(&target.stack)?.status.ended;
    let old_spec = |name: &str| target.content.services.get(name).map(|entry| &entry.spec);
    let mut found = None;
    // A revision that was removed since may have changed the data.
    for later in (target.number + 1..).map_while(|number| view.revision(&target.stack, number)) {
        let release = view.get::<ReleaseBackup>(&Revision::key(&later.stack, later.number)).map(|stored| stored.spec);
        let outcome = ended.get(&later.number).map(|ended| &ended.outcome);
        // The first try of a release that keeps failing may have changed the data, as the next one has.
        let first_try = found.and_then(|(number, _)| view.revision(&target.stack, number));
        let is_retry = matches!(outcome, Some(Outcome::TakenBack { .. }))
            && first_try.is_some_and(|first| images(&first.content).eq(images(&later.content)));
        found = release.filter(|it| is_kept(it) && !is_retry).map(|it| (later.number, it)).or(found);
        let has_left_data = match outcome {
            Some(Outcome::TakenBack { migrations, .. }) => migrations.is_empty() && !later.takes_back_writers,
            // It never got past its backup.
            Some(Outcome::Superseded | Outcome::Interrupted) => {
                release.is_none() && later.data_step == DataStep::BackUp
            }
            _ => false,
        };
        if !has_left_data && later.content.data_changer(old_spec).is_some() {
            break;
        }
    }
    found
}

fn images(content: &Content) -> impl Iterator<Item = &String> {
    content.services.values().flat_map(|entry| entry.spec.task.containers()).map(|container| &container.image)
}

/// Leaves out the migrations whose work the old data lacks, so that the next deploy runs them again.
pub(super) fn drop_migrations(old: &Content, content: &mut Content) {
    let has_run = |name: &String| old.is_migration(name) && old.services[name].spec != content.services[name].spec;
    let dropped = BTreeSet::from_iter(content.services.keys().filter(|name| has_run(name)).cloned());
    content.services.retain(|name, _| !dropped.contains(name));
    content.services.values_mut().for_each(|entry| entry.gates.retain(|gate| !dropped.contains(&gate.service)));
}

//! Creates the backup runs that schedules call for. If several due times were missed, a single run makes up for all of
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::admin::access::LastRevocation;
use skep_model::data::backup::{BackupHistory, MAX_VOLUMES_PER_RUN, Method, ReleaseBackup, SWARM_STATE, Work};
use skep_model::deploys::stack::{DataStep, Revision, Stack};
use skep_model::resource::ONLY;

use super::run::{Run, Scene};
use crate::volumes::policies::{self, stack_of};

/// Time that a database without a health check gets to open its restored files.
const SERVER_START: Duration = Duration::from_secs(30);

/// Volumes that are backed up at one moment if they have the same schedule. The swarm's state sorts first, so that
/// the runs of volumes need not save it again.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Circle {
    SwarmState,
    Stack(String),
    /// A group without a stack, by its first volume.
    Group(String),
}

pub(super) fn add_due(scene: &mut Scene<'_>, runs: &mut Vec<Run>) {
    if !scene.may_write() {
        return;
    }
    let mut circles: BTreeMap<(Circle, String), Vec<(String, BackupHistory)>> = BTreeMap::new();
    for (name, history) in scene.histories.iter() {
        if let Some(schedule) = &history.schedule {
            let key = (circle(scene, name), schedule.to_string());
            circles.entry(key).or_default().push((name.clone(), history.clone()));
        }
    }
    let mut due: BTreeMap<Circle, BTreeSet<String>> = BTreeMap::new();
    for ((circle, _), members) in circles {
        let is_any_due = members.iter().any(|(name, history)| is_due(scene, name, history));
        if is_any_due && !members.iter().any(|(name, _)| is_being_saved(runs, name)) {
            due.entry(circle).or_default().extend(members.into_iter().map(|(name, _)| name));
        }
    }
    for names in due.into_values() {
        // The backup of restored data must not push out the snapshot that the user wants next.
        let is_extra = names.iter().filter_map(|name| scene.histories.get(name)).any(BackupHistory::lacks_present_data);
        names.iter().for_each(|name| cover(scene, name));
        for names in Vec::from_iter(names).chunks(MAX_VOLUMES_PER_RUN) {
            let mut run = Run::new(scene, Work::Backup(names.iter().cloned().collect()));
            run.spec.is_extra = is_extra;
            runs.push(run);
        }
    }
    add_after_deploys(scene, runs);
    add_after_revocation(scene, runs);
}

/// Saves the state after a person has removed or replaced a credential, so that a recovery does not bring it back.
fn add_after_revocation(scene: &mut Scene<'_>, runs: &mut Vec<Run>) {
    let Some(revoked_at) = scene.view.get::<LastRevocation>(ONLY).map(|last| last.spec.at) else { return };
    let is_behind = scene.histories.get(SWARM_STATE).is_some_and(|history| {
        history.covered_until < revoked_at && history.last_good.is_some() && revoked_at <= scene.plan.now()
    });
    if is_behind && !is_being_saved(runs, SWARM_STATE) {
        add_extra(scene, runs, BTreeSet::from([SWARM_STATE.to_owned()]));
    }
}

/// Adds a run whose snapshots push out none of the schedule's.
fn add_extra(scene: &mut Scene<'_>, runs: &mut Vec<Run>, names: BTreeSet<String>) {
    names.iter().for_each(|name| cover(scene, name));
    let mut run = Run::new(scene, Work::Backup(names));
    run.spec.is_extra = true;
    runs.push(run);
}

/// Saves the state after a deploy, so that a recovery brings that release. If the deploy may have changed the form of
/// the data, the volumes go with it.
fn add_after_deploys(scene: &mut Scene<'_>, runs: &mut Vec<Run>) {
    let (view, now) = (scene.view, scene.plan.now());
    let is_in_use = scene.histories.get(SWARM_STATE).is_some_and(|history| history.last_good.is_some());
    for stack in view
        .all::<Stack>()
        .filter(|stack| is_in_use && view.has_full_backups() && view.as_preview(stack.name).is_none())
    {
        let Some(ended) = stack.status.ended.get(&stack.spec.wanted).filter(|ended| ended.at <= now) else { continue };
        let is_behind = |name: &String| {
            let Some(history) = scene.histories.get(name) else { return false };
            history.covered_until < ended.at && history.last_good.as_ref().is_some_and(|last| last.moment < ended.at)
        };
        let revision = view.revision(stack.name, stack.spec.wanted);
        let release = view.get::<ReleaseBackup>(&Revision::key(stack.name, stack.spec.wanted));
        let mut names = BTreeSet::from_iter(release.iter().flat_map(|it| it.spec.snapshots.keys().cloned()));
        if let Some(DataStep::Restore(volumes)) = revision.map(|revision| &revision.data_step) {
            names.extend(volumes.keys().cloned());
        }
        names.retain(|name| scene.records.get(name).is_some_and(|volume| volume.home().is_some()));
        names.insert(SWARM_STATE.to_owned());
        names.retain(is_behind);
        if !names.is_empty() && !names.iter().any(|name| is_being_saved(runs, name)) {
            add_extra(scene, runs, names);
        }
    }
}

/// Whether data that has replaced the earlier one can be saved. A dump needs a server that has started.
fn is_settled(scene: &mut Scene<'_>, name: &str) -> bool {
    let view = scene.view;
    if scene.records.get(name).is_none_or(|volume| volume.is_getting_other_data() || !volume.is_at_hand(view)) {
        return false;
    }
    let Method::Hook { service, .. } = policies::method(scene.uses, name) else { return true };
    let ready_since = view.tasks_of_service(&service).filter(|task| task.is_live() && task.is_ready());
    let ready_since = ready_since.map(|task| task.meta.updated_at).min();
    ready_since.is_some_and(|since| scene.plan.has_come(scene.plan.at_the_latest(since).plus(SERVER_START)))
}

/// A volume's first backup waits for no due time, only until its writers have set their files up. The same delay lets
/// the owner leave out a volume that the target's plan has listed.
fn is_first_due(scene: &mut Scene<'_>, name: &str, history: &BackupHistory) -> bool {
    let view = scene.view;
    let since = history.scheduled_since.max(history.target_since);
    let is_own_target = scene.target.is_some_and(|target| target.was_empty)
        || scene.histories.get(SWARM_STATE).is_some_and(|state| state.last_good.is_some());
    if !is_own_target || history.last_good.is_some() || history.failure.is_some() || history.covered_until > since {
        return false;
    }
    if scene.plain.contains_key(name) {
        return scene.plan.has_come(since.plus(SERVER_START)) && scene.holder(name).is_some();
    }
    let Some(volume) = scene.records.get(name).filter(|it| it.is_at_hand(view) && !it.is_getting_other_data()) else {
        return false;
    };
    let stack = stack_of(scene.uses, volume).and_then(|stack| view.get::<Stack>(&stack));
    let writers = scene.uses.mounts(name).filter(|(_, mount)| mount.is_written).map(|(service, _)| service);
    let tasks =
        Vec::from_iter(writers.flat_map(|service| view.tasks_of_service(&service.id)).filter(|it| it.is_live()));
    let started_at = tasks.iter().map(|task| task.meta.created_at).fold(since, Timestamp::max);
    // The timer comes first, because the end of a deploy or of a start may wake nobody.
    let has_waited = scene.plan.has_come(started_at.plus(SERVER_START));
    let is_starting =
        stack.is_some_and(|stack| stack.spec.is_busy(stack.status)) || tasks.iter().any(|task| !task.is_ready());
    if has_waited && is_starting {
        scene.plan.wake(scene.plan.now().plus(SERVER_START));
    }
    has_waited && !is_starting
}

fn circle(scene: &Scene<'_>, name: &str) -> Circle {
    if let Some(copy) = scene.plain.get(name) {
        return copy.stack.clone().map_or_else(|| Circle::Group(copy.volume.clone()), Circle::Stack);
    }
    let Some(volume) = scene.records.get(name) else { return Circle::SwarmState };
    match stack_of(scene.uses, volume) {
        Some(stack) => Circle::Stack(stack),
        None => {
            Circle::Group(scene.uses.group(scene.view, name).names.first().cloned().unwrap_or_else(|| name.to_owned()))
        }
    }
}

/// A failed backup is tried again only when the volume's data is within reach, because its whole stack pauses for it.
fn is_due(scene: &mut Scene<'_>, name: &str, history: &BackupHistory) -> bool {
    if history.lacks_present_data() {
        return is_settled(scene, name);
    }
    if is_first_due(scene, name, history) {
        return true;
    }
    let is_at_hand = name == SWARM_STATE || scene.holder(name).is_some();
    let retry_at = history.failure.as_ref().and_then(|failure| failure.retry_at).filter(|_| is_at_hand);
    // The time of a snapshot from the future would hide that later backups are missing.
    let is_misdated = history.last_good.as_ref().is_some_and(|last| last.is_from_future(scene.plan.now()));
    let is_first_since = history.covered_until == history.scheduled_since && history.failure.is_none();
    (is_misdated && is_first_since && scene.view.has_full_backups())
        || history.next_due().into_iter().chain(retry_at).min().is_some_and(|at| scene.plan.has_come(at))
}

fn is_being_saved(runs: &[Run], name: &str) -> bool {
    let mut unfinished = runs.iter().filter(|run| !run.status.stage.has_ended());
    unfinished.any(|run| matches!(&run.spec.work, Work::Backup(names) if names.contains(name)))
}

/// Records that the due times so far have their run. It is written together with the run.
fn cover(scene: &mut Scene<'_>, name: &str) {
    let history = scene.histories.edit(name);
    history.covered_until = history.covered_until.max(scene.plan.now());
    if let Some(failure) = &mut history.failure {
        failure.retry_at = None;
    }
    if let Some(next) = history.next_due() {
        scene.plan.wake(next);
    }
}

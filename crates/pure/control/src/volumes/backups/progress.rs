//! Advances a backup or restore run by the hosts' reports: records the result of each volume, and moves the run through
//! its stages.

use std::collections::BTreeSet;

use skep_model::data::backup::{Job, JobResult, JobState, Part, Stage, Work};
use skep_model::nodes::disk::is_nearly_full;
use skep_model::nodes::node::NodeState;
use skep_store::View;

use super::run::{CANCELLED, GivenUp, HOST_AWAITED, Run, Scene};
use super::{restore, set_aside};
use crate::volumes::record::report;

const TARGET_REPLACED: &str = "the backup target was replaced or removed meanwhile";

pub(super) fn advance(scene: &mut Scene<'_>, run: &mut Run) {
    if run.status.parts.is_empty() {
        return restore::await_homes(scene, run);
    }
    if run.status.target_since != scene.target_since && !run.spec.is_local {
        return fail_all(scene, run, TARGET_REPLACED);
    }
    let is_restore = matches!(run.spec.work, Work::Restore { .. });
    for (name, part) in run.status.parts.clone() {
        let state = state(scene.view, run, &name, &part);
        let is_restored = restore::has_copy(scene.view, &part);
        if let Some(JobState::Done(result)) = state.filter(|_| !is_restore) {
            succeed(scene, run, &name, &part, result);
        } else if restore::is_doomed(scene, &name, &part) {
            fail(scene, run, &name, "the restored copy was deleted");
        } else if !is_restored && let Some(reason) = failure(scene, run, &name, &part, state) {
            if matches!(part.job, Job::Upkeep { .. }) && !matches!(state, Some(JobState::Failed(_))) {
                scene.histories.note_interrupted_upkeep(&name, &reason, scene.plan.now());
                run.status.parts.remove(&name);
                run.status.failures.insert(name, reason);
            } else {
                fail(scene, run, &name, &reason);
            }
        } else if let Some(part) = run.status.parts.get_mut(&name) {
            part.has_begun |= is_restored || state.is_some();
        }
    }
    if run.spec.is_cancelled {
        fail_all(scene, run, CANCELLED);
    } else if !is_restore {
        run.status.stage = next_stage(scene, run);
    } else if let Some(failed) = run.status.failures.keys().next() {
        fail_all(scene, run, &format!("{failed} could not be restored, so no volume was changed"));
    } else if run.status.parts.values().all(|part| restore::has_copy(scene.view, part)) {
        return restore::swap(scene, run);
    }
    run.end_if_done(scene.plan.now());
}

fn state<'a>(view: &'a View, run: &Run, name: &str, part: &Part) -> Option<&'a JobState> {
    report(view, &part.node)?.job(&run.name, name)
}

/// The reason why a part cannot succeed any more.
fn failure(scene: &mut Scene<'_>, run: &Run, name: &str, part: &Part, state: Option<&JobState>) -> Option<String> {
    let host = scene.view.node_name(&part.node);
    if let Some(JobState::Failed(reason)) = state {
        return Some(format!("{host}: {reason:.1000}"));
    }
    if let Some(reason) = super::loaders::failure(scene.view, &run.name, part) {
        return Some(reason);
    }
    let Some(node) = scene.view.node(&part.node) else { return Some(format!("the node {host} was removed")) };
    if matches!(part.job, Job::DatabaseTest(_)) && is_nearly_full(node) {
        return Some(format!("the disk of {host} is nearly full"));
    }
    if set_aside::has_lost_its_copy(scene, name, part) {
        return Some(CANCELLED.to_owned());
    }
    if let Job::Save { marker, is_plain: false, .. } = &part.job {
        let home = scene.records.get(name).and_then(|volume| volume.home());
        if home.is_none_or(|home| home != (&part.node, marker.clone())) {
            return Some(format!("the volume {name} was moved or replaced meanwhile"));
        }
    }
    let plan = &mut *scene.plan;
    if node.status.state == NodeState::Down {
        let others_are_frozen = matches!(run.status.stage, Stage::Freezing(_));
        let awaited_until = plan.at_the_latest(node.status.since).plus(HOST_AWAITED);
        return (others_are_frozen || plan.has_come(awaited_until)).then(|| format!("{host} went down"));
    }
    match (state, part.has_begun) {
        (Some(_), _) => None,
        (None, true) => Some(format!("the daemon of {host} was restarted")),
        (None, false) => {
            let awaited_until = plan.at_the_latest(run.status.started_at).plus(HOST_AWAITED);
            plan.has_come(awaited_until).then(|| format!("{host} did not begin; see its log"))
        }
    }
}

/// Hosts freeze when all are prepared, and thaw when all have frozen. So there is an instant at which all are frozen.
fn next_stage(scene: &Scene<'_>, run: &Run) -> Stage {
    let saves = Vec::from_iter(run.status.parts.iter().filter(|(_, part)| matches!(part.job, Job::Save { .. })));
    let has = |name: &str, part: &Part, wanted: JobState| state(scene.view, run, name, part) == Some(&wanted);
    let mut pausing = saves.iter().filter(|(_, part)| part.job.pauses());
    match run.status.stage {
        Stage::Preparing
            if !saves.is_empty() && saves.iter().all(|(name, part)| has(name, part, JobState::Prepared)) =>
        {
            let hosts = BTreeSet::from_iter(pausing.map(|(_, part)| &part.node));
            if hosts.len() > 1 { Stage::Freezing(scene.plan.now()) } else { Stage::Thawing(scene.plan.now()) }
        }
        Stage::Freezing(moment) if pausing.all(|(name, part)| has(name, part, JobState::Frozen)) => {
            Stage::Thawing(moment)
        }
        stage => stage,
    }
}

fn succeed(scene: &mut Scene<'_>, run: &mut Run, name: &str, part: &Part, result: &JobResult) {
    if let (Job::Save { details, .. }, JobResult::Saved { snapshot, .. }) = (&part.job, result)
        && snapshot.details.folder != details.folder
    {
        let host = scene.view.node_name(&part.node);
        return fail(
            scene,
            run,
            name,
            &format!("{host} runs a release of skep that cannot back up folders; upgrade it"),
        );
    }
    // The consent counts only once a whole snapshot exists.
    if run.gives_up(scene, name) == Some(GivenUp::BrokenSnapshots) {
        scene.histories.edit(name).gives_up_broken = true;
    }
    if matches!(part.job, Job::SaveSetAside { .. }) {
        set_aside::note_end(scene, name, part, true);
    } else if !run.spec.is_local {
        scene.histories.note_success(name, &part.job, result, scene.plan.now());
    }
    run.status.parts.remove(name);
    run.status.results.insert(name.to_owned(), result.clone());
}

/// Ends the run's work on one volume, whether or not that has a part yet.
pub(super) fn fail(scene: &mut Scene<'_>, run: &mut Run, name: &str, reason: &str) {
    let (part, now) = (run.status.parts.remove(name), scene.plan.now());
    match (&run.spec.work, part) {
        (Work::Restore { .. }, Some(part)) => restore::discard(scene, name, &part),
        (Work::DatabaseTest(_), Some(Part { job: Job::DatabaseTest(test), .. })) => {
            scene.histories.note_unfinished_test(name, &test, reason, now);
        }
        (Work::SaveSetAside(_), Some(part)) => set_aside::note_end(scene, name, &part, false),
        (Work::Restore { .. } | Work::SaveSetAside(_), None)
        | (Work::RestorePath { .. } | Work::RestoreImages(_) | Work::DatabaseTest(_), _) => {}
        (Work::Backup(_) | Work::Upkeep(_), _) if run.spec.is_cancelled || run.spec.is_local => {}
        // The histories are about the present target, of which this says nothing.
        (Work::Backup(_) | Work::Upkeep(_), _) if reason == TARGET_REPLACED => {}
        (Work::Backup(_), _) => scene.histories.note_failed_backup(name, reason, now),
        (Work::Upkeep(_), _) => scene.histories.note_failed_upkeep(name, reason, now),
    }
    run.status.failures.insert(name.to_owned(), reason.to_owned());
}

/// Ends the run. Volumes that have a result or a failure keep it.
pub(super) fn fail_all(scene: &mut Scene<'_>, run: &mut Run, reason: &str) {
    let status = &run.status;
    let names = run.spec.work.volumes().into_iter().chain(status.parts.keys().map(String::as_str));
    let open = names.filter(|name| !status.results.contains_key(*name) && !status.failures.contains_key(*name));
    for name in BTreeSet::from_iter(open.map(str::to_owned)) {
        fail(scene, run, &name, reason);
    }
    run.end_if_done(scene.plan.now());
}

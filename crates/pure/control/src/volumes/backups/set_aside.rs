//! Backs up data that a restore or a removal has set aside, when its day is over. Only then may its node delete it
//! (ADR 0064).

use std::time::Duration;

use skep_model::data::backup::{Details, Job, Part, Work};
use skep_model::data::volume::{SetAsideCopy, SpentCopy};

use super::run::{CANCELLED, Run, Scene, details};
use crate::volumes::policies::stack_of;
use crate::volumes::record::{Record, is_ready, report};

/// Time for which a copy is kept longer after its backup has failed. Then that is tried again.
const RETRY: Duration = Duration::from_hours(6);

pub(super) fn add_due(scene: &mut Scene<'_>, runs: &mut Vec<Run>) {
    if !scene.may_write() || !scene.slot.is_first() {
        return;
    }
    let due = scene.records.iter().filter(|volume| first_due(scene, volume).is_some());
    for work in Vec::from_iter(due.map(|volume| Work::SaveSetAside(volume.name.clone()))) {
        if !runs.iter().any(|run| run.spec.work == work) {
            runs.push(Run::new(scene, work));
        }
    }
}

/// Returns a copy that waits for nothing but its backup. That of a replicated volume is a device, which no job reads.
fn first_due<'a>(scene: &'a Scene<'_>, volume: &'a Record) -> Option<(&'a SpentCopy, &'a SetAsideCopy)> {
    let is_over = |copy: &&SpentCopy| copy.kept_until.is_some_and(|until| until <= scene.plan.now());
    volume.status.spent.iter().filter(|copy| copy.is_only_copy).filter(is_over).find_map(|copy| {
        let report =
            report(scene.view, &copy.node).filter(|it| it.knows_new_jobs && is_ready(scene.view, &copy.node))?;
        let is_off = scene.protection(&volume.name).is_some_and(|policy| policy.off.is_some());
        let has_files = !report.block_copies.contains_key(&copy.key);
        Some((copy, report.set_aside.get(&copy.key).filter(|_| has_files && !is_off)?))
    })
}

pub(super) fn begin(scene: &Scene<'_>, run: &mut Run, name: &str) {
    let due = scene.records.get(name).and_then(|volume| Some((volume, first_due(scene, volume)?)));
    let Some((volume, (spent, copy))) = due else {
        run.status.failures.insert(name.to_owned(), CANCELLED.to_owned());
        return;
    };
    let policy = scene.protection(name).unwrap_or_default();
    let details = Details {
        labels: volume.spec.labels.clone(),
        stack: stack_of(scene.uses, volume),
        folder: policy.folder,
        excluded: policy.excluded,
        is_set_aside: true,
        supersedes: Vec::new(),
        ..details(scene, name)
    };
    let job = Job::SaveSetAside { key: spent.key.clone(), moment: volume.status.in_use_until(copy), details };
    run.status.parts.insert(name.to_owned(), Part { node: spent.node.clone(), job, has_begun: false });
}

/// Whether a user has brought the part's copy back or purged it meanwhile.
pub(super) fn has_lost_its_copy(scene: &Scene<'_>, name: &str, part: &Part) -> bool {
    let mut spent = scene.records.get(name).into_iter().flat_map(|volume| &volume.status.spent);
    matches!(part.job, Job::SaveSetAside { .. }) && !spent.any(|copy| is_of(part, copy) && copy.is_only_copy)
}

/// Lets the copy go, or keeps it until the next attempt.
pub(super) fn note_end(scene: &mut Scene<'_>, name: &str, part: &Part, is_saved: bool) {
    let Some(mut volume) = scene.records.get(name).cloned() else { return };
    let now = scene.plan.now();
    let next_look = if is_saved { now } else { now.plus(RETRY) };
    for copy in volume.status.spent.iter_mut().filter(|copy| is_of(part, copy) && copy.is_only_copy) {
        (copy.is_only_copy, copy.kept_until) = (!is_saved, Some(next_look));
    }
    scene.plan.wake(next_look);
    scene.records.replace(vec![volume]);
}

fn is_of(part: &Part, copy: &SpentCopy) -> bool {
    matches!(&part.job, Job::SaveSetAside { key, .. } if *key == copy.key && part.node == copy.node)
}

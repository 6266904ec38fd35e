//! Has each database open its first backup, and one backup each week (ADR 0063).
//!
//! A test is a run of its own that only reads the target, so no backup, restore or deploy waits for it.

use skep_access::database_test;
use skep_model::NodeId;
use skep_model::data::backup::{DatabaseTest, Job, Part, Work};
use skep_model::deploys::stack::Stack;

use super::releases;
use super::run::{CANCELLED, Run, Scene};
use crate::volumes::record::report;

/// The name that a test reserves in place of its volume's, so that the swarm has one temporary server at a time.
pub(super) const TURN: &str = "/database-tests";

pub(super) fn add_due(scene: &mut Scene<'_>, runs: &mut Vec<Run>) {
    if !scene.may_write() || !scene.slot.is_first() {
        return;
    }
    let now = scene.plan.now();
    let scheduled = scene.histories.iter().filter(|(_, history)| history.schedule.is_some());
    let due = Vec::from_iter(scheduled.filter_map(|(name, history)| {
        Some((name.clone(), history.database_tests.due_at(history.last_good.as_ref()?, history.needs_upkeep, now)?))
    }));
    for (name, due_at) in due {
        if scene.plan.has_come(due_at) && !is_under_way(runs, &name) && prepare(scene, &name).is_some() {
            runs.push(Run::new(scene, Work::DatabaseTest(name)));
        }
    }
}

pub(super) fn is_under_way(runs: &[Run], name: &str) -> bool {
    let mut unfinished = runs.iter().filter(|run| !run.status.stage.has_ended());
    unfinished.any(|run| matches!(&run.spec.work, Work::DatabaseTest(own) if own == name))
}

/// Returns `None` unless the volume has a database whose present release is the one that has made the last backup.
fn prepare(scene: &Scene<'_>, name: &str) -> Option<(NodeId, DatabaseTest)> {
    let view = scene.view;
    let home = scene.records.get(name).filter(|volume| volume.is_at_hand(view))?.status.home.node()?;
    report(view, home).filter(|report| report.knows_new_jobs)?;
    let snapshot = scene.histories.get(name)?.last_good.as_ref()?;
    let test = database_test(view, name, snapshot)?;
    let stack = snapshot.details.stack.as_ref().and_then(|stack| view.get::<Stack>(stack));
    let is_deploying = stack.is_some_and(|stack| stack.spec.is_busy(stack.status));
    (!is_deploying && snapshot.details.release == releases::release_of(scene, name)).then(|| (home.clone(), test))
}

pub(super) fn begin(scene: &Scene<'_>, run: &mut Run, name: &str) {
    if let Some((node, test)) = prepare(scene, name) {
        run.status
            .parts
            .insert(name.to_owned(), Part { node, job: Job::DatabaseTest(Box::new(test)), has_begun: false });
    } else {
        // The test stays due.
        run.status.failures.insert(name.to_owned(), CANCELLED.to_owned());
    }
}

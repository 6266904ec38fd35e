//! Keeps each history in line with the volume's labels and with the target.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::backup::{BackupHistory, SWARM_STATE};
use skep_model::schedule::CLOCK_MARGIN;
use skep_model::schedule::Schedule;

use super::run::Scene;
use crate::volumes::policies;

/// Time for which a failure is shown if no schedule will try again.
const FAILURE_SHOWN: Duration = Duration::from_hours(24);

/// Enters the schedules that the labels and the target give, and empties the histories of volumes that are gone.
pub(super) fn follow_policies(scene: &mut Scene<'_>) {
    let (now, usual) = (scene.plan.now(), scene.target.and_then(|target| target.schedule.as_ref()));
    let mut schedules = BTreeMap::from([(SWARM_STATE, usual.cloned())]);
    for volume in scene.records.iter() {
        let policy = policies::for_backups(scene.uses, &volume.name).map(|(policy, _)| policy);
        let policy = policy.filter(|policy| !policy.is_off && volume.home().is_some());
        schedules.insert(&volume.name, policy.and_then(|policy| policy.schedule.or(usual.cloned())));
    }
    for (_, history) in scene.histories.iter_mut().filter(|(name, _)| !schedules.contains_key(name.as_str())) {
        *history = BackupHistory::default();
    }
    for (name, schedule) in schedules {
        let history = scene.histories.edit(name);
        if history.target_since != scene.target_since {
            follow_target(history, scene.target_since);
        }
        follow_schedule(history, schedule, now);
    }
}

/// A new target has none of the earlier snapshots.
fn follow_target(history: &mut BackupHistory, target_since: Timestamp) {
    *history = BackupHistory {
        target_since,
        schedule: history.schedule.take(),
        scheduled_since: history.scheduled_since,
        covered_until: history.covered_until,
        ..BackupHistory::default()
    };
}

fn follow_schedule(history: &mut BackupHistory, schedule: Option<Schedule>, now: Timestamp) {
    if history.schedule != schedule || history.covered_until > now.plus(CLOCK_MARGIN) {
        (history.schedule, history.scheduled_since, history.covered_until) = (schedule, now, now);
    }
    if history.schedule.is_none() {
        for failure in [&mut history.failure, &mut history.upkeep_failure] {
            failure.take_if(|failure| failure.at.plus(FAILURE_SHOWN) <= now);
        }
    }
}

//! The part of a volume's policy that stays when its labels go: with a deploy, with its service, or between two runs
//! of a job. The method of a backup does not stay, because it describes the program that runs.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Policy, Retention};
use crate::schedule::Schedule;

/// The resource has the volume's name, and is owned by the volume's record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Protection {
    /// `None` stands for the target's.
    pub schedule: Option<Schedule>,
    pub off: Option<Off>,
    /// `None` stands for the target's.
    pub retention: Option<Retention>,
    pub standby: Option<Duration>,
    pub promote_within: Option<Duration>,
    /// The path of the host that the volume stands for. Unlike a label, no user can set it.
    pub folder: Option<String>,
}

/// How long a volume is left out of backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Off {
    /// Until a service writes to it without the label `skep.backup=off`.
    UntilUsed,
    /// Until a label or a command gives it a schedule.
    UntilScheduled,
}

impl Protection {
    /// Takes over what the labels of the volume's writers say. A label that is missing ends nothing.
    pub fn follow(&mut self, labels: &Policy) {
        self.off.take_if(|off| *off == Off::UntilUsed);
        if labels.is_off || labels.schedule.is_some() {
            self.schedule.clone_from(&labels.schedule);
            self.off = labels.is_off.then_some(Off::UntilUsed);
        }
        self.retention = labels.retention.or(self.retention);
        if labels.is_standby_off || labels.standby.is_some() {
            self.standby = labels.standby;
            self.promote_within = labels.promote_within;
        }
    }

    /// The schedule in force, given the target's.
    pub fn schedule_with(&self, of_target: Option<&Schedule>) -> Option<Schedule> {
        self.schedule.as_ref().or(of_target).filter(|_| self.off.is_none()).cloned()
    }
}

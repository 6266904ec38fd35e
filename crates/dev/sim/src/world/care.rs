//! The service labels with which simulated users ask for backups and for standbys. A standby is a volume's copy on a
//! second node.

use std::time::Duration;

use skep_model::STACK_LABEL;
use skep_model::data::backup::policy::{
    CONSISTENCY_LABEL, HOOK_LABEL, MAX_PAUSE_LABEL, PROMOTE_LABEL, SCHEDULE_LABEL, STANDBY_LABEL,
};
use skep_model::deploys::validate::STOP_AFTER_LABEL;
use skep_model::services::service::{ServiceSpec, UpdateOrder};
use skep_model::services::task::VolumeOptions;

use crate::dice::Dice;

/// Period of every simulated schedule. A settled world rests for some seconds between two runs.
pub(crate) const PERIOD: Duration = Duration::from_secs(6);
/// Most time of writes that an automatic promotion may give up.
pub(crate) const PROMOTE_WITHIN: Duration = Duration::from_secs(8);
pub(crate) const STACK: &str = "shop";

/// Labels that a simulated user gives to a service with volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Care {
    Stack,
    Scheduled,
    Live,
    Hook,
    ShortPause,
    Standby,
    /// A standby that is promoted without a user.
    Failover,
}

pub(crate) fn schedule() -> String {
    format!("@every {}s", PERIOD.as_secs())
}

impl Care {
    pub(crate) fn named(word: &str) -> Option<Self> {
        Some(match word {
            "stack" => Self::Stack,
            "scheduled" => Self::Scheduled,
            "live" => Self::Live,
            "hook" => Self::Hook,
            "short-pause" => Self::ShortPause,
            "standby" => Self::Standby,
            "failover" => Self::Failover,
            _ => return None,
        })
    }

    /// The service must have its mounts already.
    pub(crate) fn give(self, spec: &mut ServiceSpec) {
        let (key, value) = match self {
            Self::Stack => {
                let labels = [(STACK_LABEL.to_owned(), STACK.to_owned())];
                for mount in &mut spec.task.container.mounts {
                    mount.volume = Some(VolumeOptions { labels: labels.clone().into(), ..VolumeOptions::default() });
                }
                (STACK_LABEL, STACK.to_owned())
            }
            Self::Scheduled => (SCHEDULE_LABEL, schedule()),
            Self::Live => (CONSISTENCY_LABEL, "live".to_owned()),
            Self::Hook => (HOOK_LABEL, "dump".to_owned()),
            Self::ShortPause => (MAX_PAUSE_LABEL, "2s".to_owned()),
            Self::Standby => (STANDBY_LABEL, "2s".to_owned()),
            Self::Failover => {
                Self::Standby.give(spec);
                spec.labels.insert(STOP_AFTER_LABEL.to_owned(), "3s".to_owned());
                for update in spec.update.iter_mut().chain(&mut spec.rollback) {
                    update.order = UpdateOrder::StopFirst;
                }
                (PROMOTE_LABEL, format!("{}s", PROMOTE_WITHIN.as_secs()))
            }
        };
        spec.labels.insert(key.to_owned(), value);
    }
}

pub(crate) fn give_any_care(spec: &mut ServiceSpec, dice: &mut Dice) {
    let method = if dice.percent(50) { Care::Live } else { Care::Hook };
    let standby = if dice.percent(75) { Care::Failover } else { Care::Standby };
    for (care, chance) in
        [(Care::Stack, 80), (Care::Scheduled, 50), (method, 10), (Care::ShortPause, 40), (standby, 60)]
    {
        if dice.percent(chance) {
            care.give(spec);
        }
    }
}

//! The settings and state of a canary: extra tasks that run a service's new version and get a share of its requests.
//! Their error rate is compared with that of the old tasks.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::policy::{DAY, Policy, SECOND, duration, value};
use crate::error::Invalid;
use crate::routing::load::Comparison;
use crate::{Labels, Timestamp};

pub const LABEL: &str = "skep.canary";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Canary {
    /// Share of the requests.
    pub percent: u8,
    pub duration: Duration,
}

impl Policy for Canary {
    fn read(labels: &Labels) -> Result<Option<Self>, Invalid> {
        value(labels, LABEL, "a share from 1% to 50% and a time from 5s to 24h, such as 10%,10m", |text| {
            let (share, time) = text.split_once(',')?;
            let percent =
                share.trim().strip_suffix('%')?.trim().parse().ok().filter(|share| (1..=50).contains(share))?;
            Some(Self { percent, duration: duration(time.trim(), SECOND * 5..=DAY)? })
        })
    }
}

/// The test of one template.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Trial {
    pub spec_version: u64,
    pub started_at: Timestamp,
    /// Time at which its first task ran.
    pub serving_since: Option<Timestamp>,
    pub counts: Comparison,
    pub verdict: Option<TrialVerdict>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrialVerdict {
    Passed,
    Failed(String),
    /// The service got another template.
    Superseded,
}

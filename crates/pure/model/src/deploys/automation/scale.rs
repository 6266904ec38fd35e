//! The policy and state of autoscaling, by which a service's number of tasks follows its load.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::policy::{DAY, Policy, SECOND, duration, value};
use crate::Labels;
use crate::error::Invalid;
use crate::size::parse_bytes;

pub const LABEL: &str = "skep.scale";
pub const CPU_LABEL: &str = "skep.scale.cpu";
pub const MEMORY_LABEL: &str = "skep.scale.memory";
pub const REQUESTS_LABEL: &str = "skep.scale.requests";
pub const IGNORE_LABEL: &str = "skep.scale.ignore";
pub(super) const WARM_UP_LABEL: &str = "skep.scale.warm-up";
/// Operators need no admin for this many replicas.
const MAX_TASKS: u64 = 1000;
const DEFAULT_COOLDOWN: Duration = Duration::from_mins(5);
const DEFAULT_WARM_UP: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, PartialEq)]
pub struct Scale {
    pub min: u64,
    pub max: u64,
    /// Target of cores for each task.
    pub cpu: Option<f64>,
    /// Target of bytes of memory for each task.
    pub memory: Option<u64>,
    /// Target of requests in flight for each task.
    pub requests: Option<f64>,
    /// Time for which the load must have been lower before tasks are removed.
    pub cooldown: Duration,
    /// Time after a task's start in which its CPU and memory do not count.
    pub warm_up: Duration,
    /// Rule of the proxy for requests that neither count nor wake the service.
    pub ignore: Option<String>,
}

impl Policy for Scale {
    fn read(labels: &Labels) -> Result<Option<Self>, Invalid> {
        let bounds = value(labels, LABEL, "MIN..MAX such as 2..10, with a MAX from 1 to 1000", |text| {
            let (min, max) = text.split_once("..")?;
            let (min, max): (u64, u64) = (min.trim().parse().ok()?, max.trim().parse().ok()?);
            (min <= max && (1..=MAX_TASKS).contains(&max)).then_some((min, max))
        })?;
        let Some((min, max)) = bounds else { return Ok(None) };
        let target = |text: &str| text.parse().ok().filter(|target| (0.001..=1e6).contains(target));
        let size = |text: &str| parse_bytes(text).ok().filter(|bytes| *bytes > 0);
        let cooldown =
            value(labels, "skep.scale.cooldown", "a duration from 4s to 24h", |text| duration(text, SECOND * 4..=DAY))?;
        let warm_up =
            value(labels, WARM_UP_LABEL, "a duration from 0s to 1h", |text| duration(text, Duration::ZERO..=DAY / 24))?;
        Ok(Some(Self {
            min,
            max,
            cpu: value(labels, CPU_LABEL, "the cores for each task, such as 0.5", target)?,
            memory: value(labels, MEMORY_LABEL, "the memory for each task, such as 512M", size)?,
            requests: value(labels, REQUESTS_LABEL, "the requests in flight for each task, such as 20", target)?,
            cooldown: cooldown.unwrap_or(DEFAULT_COOLDOWN),
            warm_up: warm_up.unwrap_or(DEFAULT_WARM_UP),
            ignore: labels.get(IGNORE_LABEL).cloned(),
        }))
    }
}

impl Scale {
    pub fn may_sleep(&self) -> bool {
        self.min == 0
    }

    /// Whether the hosts must measure what the tasks use.
    pub fn needs_usage(&self) -> bool {
        self.cpu.is_some() || self.memory.is_some()
    }

    /// Whether the proxies must count the service's requests.
    pub fn needs_proxy(&self) -> bool {
        self.may_sleep() || self.requests.is_some()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scaling {
    pub count: u64,
    /// The template at the time of the last change. A sleeping service wakes for another, so that it is tried.
    pub spec_version: u64,
    pub obstacle: Option<Obstacle>,
}

/// A reason why the count does not follow the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    AtMaximum,
    Unmeasured,
}

//! The labels and state for automatic placement: rebalancing, affinity between services, and priority.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::policy::{DAY, Policy, SECOND, duration, value};
use crate::error::Invalid;
use crate::{Labels, NodeId, TaskId, Timestamp};

pub const REBALANCE_LABEL: &str = "skep.rebalance";
pub const WITH_LABEL: &str = "skep.place.with";
pub const APART_LABEL: &str = "skep.place.apart";
pub const PRIORITY_LABEL: &str = "skep.priority";
/// Begins the name of a service outside the stack.
pub const OUTSIDE: char = '/';
const MAX_NAMES: usize = 20;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementRules {
    /// Time for which a node must have been ready before tasks are moved to it.
    pub rebalance: Option<Duration>,
    pub with: Vec<String>,
    pub apart: Vec<String>,
    pub priority: i32,
}

impl Policy for PlacementRules {
    fn read(labels: &Labels) -> Result<Option<Self>, Invalid> {
        let names = |key| {
            value(labels, key, "up to 20 services, such as db,cache", |text| {
                let names = Vec::from_iter(text.split(',').map(|name| name.trim().to_owned()));
                let is_name = |name: &String| crate::names::name(name.strip_prefix(OUTSIDE).unwrap_or(name)).is_ok();
                (names.len() <= MAX_NAMES && names.iter().all(is_name)).then_some(names)
            })
        };
        let priority = |text: &str| text.parse().ok().filter(|number| (-1000..=1000).contains(number));
        let readiness = "the time for which a node must have been ready, from 1s to 24h, such as 5m";
        let rules = Self {
            rebalance: value(labels, REBALANCE_LABEL, readiness, |text| duration(text, SECOND..=DAY))?,
            with: names(WITH_LABEL)?.unwrap_or_default(),
            apart: names(APART_LABEL)?.unwrap_or_default(),
            priority: value(labels, PRIORITY_LABEL, "a whole number from -1000 to 1000", priority)?.unwrap_or(0),
        };
        Ok((rules != Self::default()).then_some(rules))
    }
}

/// The moves of one template's running tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Moves {
    pub spec_version: u64,
    pub current: Option<TaskMove>,
    /// Nodes to which a move has failed. None is tried again, so that the swarm comes to rest.
    pub failed_on: BTreeSet<NodeId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskMove {
    /// It runs until its successor does.
    pub task: TaskId,
    pub successor: TaskId,
    pub to: NodeId,
    pub since: Timestamp,
}

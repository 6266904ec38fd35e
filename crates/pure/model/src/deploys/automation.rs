//! Automation: features such as autoscaling, schedules and image updates, in which the leader changes a service by
//! itself because a label asks for it (ADR 0038).
//!
//! Each feature has a [`Policy`], which is read from the service's labels. The leader keeps the feature's state in the
//! service's [`AutomationRecord`].

pub mod canary;
pub mod commands;
pub mod cron;
pub mod images;
pub mod other_tools;
pub mod placement;
mod policy;
mod record;
mod rules;
pub mod scale;
#[cfg(test)]
mod tests;

pub use self::policy::Policy;
pub use self::record::{AutomationRecord, Feature, Note};
pub use self::rules::{check, is_asked_for};

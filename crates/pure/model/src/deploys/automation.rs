//! Automation: what the leader does to a service by itself because a label asks for it (ADR 0038).
//!
//! Each feature has a [`Policy`], which is read from the service's labels, and a part of the service's
//! [`AutomationRecord`], which the leader writes.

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

//! Monitoring: the overview that clients show, the timeline, usage, signals, verdicts, explanations and alerts.

pub mod alerts;
pub mod explain;
pub mod log_level;
pub mod overview;
pub mod signals;
pub mod timeline;
pub mod usage;
pub mod verdict;

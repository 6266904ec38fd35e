//! The data types of monitoring: status overviews, the timeline of events, resource usage, abnormal measurements, the
//! results of test requests to services, `skep explain`, and alerts.

pub mod alerts;
pub mod explain;
pub mod log_level;
pub mod overview;
pub mod signals;
pub mod timeline;
pub mod usage;
pub mod verdict;

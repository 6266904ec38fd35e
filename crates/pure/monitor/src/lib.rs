//! The logic of monitoring: computes what users see of a swarm, such as its overview, the state of its stacks, volumes
//! and backups, usage, alerts and the timeline.
//!
//! The crate does no I/O, and must not know how samples are taken or how alerts are sent. The crate `observer` takes
//! the samples and sends the alerts.
//!
//! Read first: [`overview`], then [`sampling`] and [`Metrics`], then [`signals`], [`alerts`] and [`notices`].

#![forbid(unsafe_code)]

pub mod alerts;
pub mod automation;
pub mod backups;
pub mod blobs;
pub mod causes;
pub mod exposure;
mod health;
mod history;
mod key_change;
pub mod leaderless;
pub mod maintenance;
mod metrics;
pub mod missed_guards;
pub mod notices;
pub mod open_ports;
pub mod overview;
pub mod pods;
pub mod protection;
pub mod quotes;
pub mod recovery;
mod rows;
pub mod runs;
pub mod sampling;
mod saturation;
pub mod sealed_copies;
pub mod search;
pub mod sentences;
mod services;
pub mod signals;
pub mod silences;
pub mod stacks;
pub mod timeline;
mod traffic;
pub mod urls;
mod verdict;
pub mod volumes;

pub use history::{Chart, History, Span, series_of};
pub use metrics::Metrics;

pub use services::row_of_service;
pub use traffic::RouteTraffic;

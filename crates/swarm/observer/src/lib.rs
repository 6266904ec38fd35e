//! The monitoring loops that run on every manager: they collect usage metrics, keep the timeline of events, and send
//! alerts.
//!
//! On the leader, the loops also send test requests to services, save the output of scheduled runs, and start scheduled
//! commands. This crate only does the I/O; the crates `monitor` and `control` make the decisions. It must not know API
//! routes or user roles.
//!
//! Read first: [`Observer`], then `sampler` and `alerts`.

#![forbid(unsafe_code)]

mod alerts;
mod check_command;
mod commands;
mod free_room;
mod heartbeat;
mod hosts;
mod logs;
mod observer;
mod run_output;
mod sampler;
mod timeline;
mod timeline_files;
mod visits;
mod way_in;

// Every public async function returns its future in a box: a plain one is compiled again in each crate that awaits it.
use skep_boxed::boxed;

pub use alerts::send_alerts;
pub use check_command::run_check_commands;
pub use commands::{Execute, run_commands};
pub use free_room::measure_room;
pub use observer::{Observer, seconds};
pub use run_output::keep_run_output;
pub use sampler::{HISTORY_PATH, SAMPLE_PATH, sample, take_samples};

pub use heartbeat::send_heartbeats;
pub use hosts::{Call, HostCall, TOO_OLD};
pub use logs::{SEARCH_PATH, quote_errors, search_logs};
pub use timeline::{ENTRIES_PATH, keep_timeline, share_timeline};
pub use visits::{QUESTION_PATH, visit_sites};
pub use way_in::test_way_in;

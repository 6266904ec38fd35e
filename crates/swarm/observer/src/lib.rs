//! The loops with which every manager watches the swarm: they take samples of usage and send alerts. On the leader
//! they also keep the output of scheduled runs, and start scheduled commands.
//!
//! Decides nothing: the crates `monitor` and `control` do. Must not know routes or roles.
//!
//! Read first: [`Observer`], then `sampler` and `alerts`.

#![forbid(unsafe_code)]

mod alerts;
mod commands;
mod observer;
mod run_output;
mod sampler;

// Every public async function returns its future in a box: a plain one is compiled again in each crate that awaits it.
use skep_boxed::boxed;

pub use alerts::send_alerts;
pub use commands::{Execute, run_commands};
pub use observer::{Observer, seconds};
pub use run_output::keep_run_output;
pub use sampler::{Fetch, HISTORY_PATH, SAMPLE_PATH, sample, take_samples};

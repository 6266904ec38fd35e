//! The input and output of monitoring: reads the host's statistics from `/proc`, checks that domains lead to the swarm,
//! and sends alerts and OpenTelemetry data to other systems.
//!
//! Must not know containers or swarms. The modules are independent.

#![forbid(unsafe_code)]

pub mod domain;
pub mod host;
pub mod http;
pub mod notify;
pub mod otlp;

mod error;

// Every public async function returns its future in a box: a plain one is compiled again in each crate that awaits it.
use skep_boxed::boxed;

pub use error::Error;

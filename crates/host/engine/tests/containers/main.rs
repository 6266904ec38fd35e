//! Tests with real busybox containers, as root: the engine and its supervisor, without networks.
//!
//! Every known trap of libcontainer has a test here, named after it.

#![allow(clippy::unwrap_used, reason = "a helper of tests may panic as a test may")]

mod crash;
mod devices;
mod files;
mod freezes;
mod groups;
mod host;
mod lifecycle;
mod replicated;
mod secrets;
mod speed;
mod traps;
mod v2;

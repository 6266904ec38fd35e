//! Tests of the container engine with real busybox containers, as root and without networks. The tests also cover the
//! supervisor, which is the parent process of all containers.
//!
//! Every known pitfall of libcontainer, the runtime library, has a test here that is named after the pitfall.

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

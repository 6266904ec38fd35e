//! Manages this host's copies of replicated volumes with DRBD, the kernel's replication of block devices (ADR 0054).
//!
//! Each copy is a stack of four layers. The right column names the modules that manage each layer:
//!
//! ```text
//! ext4                  file_system
//! /dev/drbdN            resource (configures it), status (reads its state), helper (handles its events)
//! two loop devices      loops
//! data.img, meta.img    folder, note (a record of the copy's state beside these files)
//! ```
//!
//! All calls block and need root. This crate decides nothing, and knows nothing of containers or swarms. Read first:
//! `replica`.

mod devices;
mod error;
mod file_system;
mod folder;
mod helper;
mod loops;
mod minors;
mod note;
mod programs;
mod replica;
mod resource;
mod status;
pub mod support;
mod sys;

pub use devices::is_device_of_a_copy;
pub use error::{Error, Result};
pub use file_system::FileSystem;
pub use replica::{Replica, Replicas};
pub use resource::Resource;
pub use status::summary;

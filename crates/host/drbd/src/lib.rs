//! The block copies of replicated volumes on one host (ADR 0054).
//!
//! ```text
//! ext4                  file_system
//! /dev/drbdN            resource changes it, status reads it, and the kernel calls helper
//! two loop devices      loops
//! data.img, meta.img    folder, with the note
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

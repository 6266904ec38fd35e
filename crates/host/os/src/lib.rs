//! Small services of the operating system that every other crate needs: files replaced atomically, clocks, threads for
//! blocking work, the size of the host's memory, its root certificates, and facts about sockets.
//!
//! Knows nothing of containers, images or swarms.

pub mod clock;
pub mod file;
pub mod memory;
pub mod roots;
pub mod socket;

mod blocking;
mod sys;

pub use blocking::{Interrupted, blocking, locked, on_own_thread, try_blocking};

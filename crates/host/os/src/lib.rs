//! Small wrappers around the operating system that the other crates share.
//!
//! They cover atomic and synced file writes, clocks, threads for blocking work, the boot id, the host's memory, root
//! certificates, sockets and name look-ups. There are also modules for helper processes that outlive the daemon, for
//! records of crashes, and for answering an HTTP request early without a connection reset.
//!
//! This crate knows nothing of containers, images or swarms. The modules that the client needs also build for macOS and
//! Windows.

#[cfg(target_os = "linux")]
pub mod boot;
pub mod clock;
#[cfg(target_os = "linux")]
pub mod companion;
#[cfg(target_os = "linux")]
pub mod crashes;
#[cfg(target_os = "linux")]
pub mod du;
pub mod file;
#[cfg(target_os = "linux")]
pub mod machine;
#[cfg(target_os = "linux")]
pub mod memory;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub mod names;
pub mod roots;
#[cfg(target_os = "linux")]
pub mod socket;
#[cfg(target_os = "linux")]
pub mod sync;
pub mod unread;

mod blocking;
#[cfg(target_os = "linux")]
mod sys;

pub use blocking::{
    Interrupted, blocking, in_background, locked, on_own_thread, read_locked, try_blocking, write_locked,
};
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub use sys::addresses::{AddrInfo, GetAddrInfo, getaddrinfo};

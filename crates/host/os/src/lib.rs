//! Small services of the operating system that every other crate needs: files replaced atomically and synced, clocks,
//! threads for blocking work, the id of this boot, the size of the host's memory, its root certificates, facts
//! about sockets, look-ups of names, closing HTTP requests without a reset, processes that outlive the daemon, and the
//! records of crashes.
//!
//! Knows nothing of containers, images or swarms. The modules that the client needs also build for macOS and Windows.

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

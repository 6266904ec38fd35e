//! Stands in for libcgroups 0.7 under libcontainer, and passes its calls to the engine, which knows the host's cgroups.
//! On cgroup v1 that crate parses the mount table fourteen times for each container.
//!
//! Remove this crate when libcontainer lets its caller supply the manager of cgroups.

#[path = "manager.rs"]
pub mod common;

use std::io;
use std::path::Path;
use std::sync::OnceLock;

use oci_spec::runtime::LinuxResources;

/// The engine's side. `group` is a path from the root of the hierarchies.
pub trait Groups: Send + Sync {
    fn is_v2(&self) -> bool;
    /// Creates the group if necessary, and moves the calling process there. That process has one thread.
    fn enter(&self, group: &Path) -> io::Result<()>;
    fn limit(&self, group: &Path, resources: &LinuxResources) -> io::Result<()>;
    fn freeze(&self, group: &Path, frozen: bool) -> io::Result<()>;
    fn pids(&self, group: &Path) -> Vec<i32>;
    /// Kills the group's processes first.
    fn remove(&self, group: &Path);
}

/// Must be set before libcontainer is called.
pub static GROUPS: OnceLock<Box<dyn Groups>> = OnceLock::new();

pub mod v2 {
    pub mod util {
        pub fn get_unified_mount_point() -> std::io::Result<std::path::PathBuf> {
            Ok("/sys/fs/cgroup".into())
        }
    }
}

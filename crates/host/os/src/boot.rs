//! The boot id of the host. While the id stays the same, the host has not rebooted, so files still hold everything that
//! was written to them, even without a sync.

use std::fs;
use std::path::Path;

use crate::file::{Durability, write};

const TOKEN: &str = "boot";

/// Returns the kernel's id of this boot.
pub fn of_kernel() -> String {
    read(Path::new("/proc/sys/kernel/random/boot_id"))
}

/// Returns the kernel's id, followed by a token that lasts as long as the directory `exec_root`. A host that is a
/// container or a lab's host boots without its kernel, and its disk may have lost data all the same.
pub fn of_host(exec_root: &Path) -> String {
    let path = exec_root.join(TOKEN);
    if read(&path).is_empty() {
        // Without a token, the kernel's id alone tells a real host's boots apart.
        let _ = write(&path, read(Path::new("/proc/sys/kernel/random/uuid")).as_bytes(), Durability::Renamed);
    }
    format!("{}\n{}", of_kernel(), read(&path))
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_changes_only_when_the_exec_root_is_emptied() {
        let exec_root = tempfile::tempdir().unwrap();
        let first = of_host(exec_root.path());
        assert_eq!(of_host(exec_root.path()), first);
        crate::file::empty_directory(exec_root.path()).unwrap();
        assert_ne!(of_host(exec_root.path()), first);
    }
}

//! The cgroups of a lab, which is a test cluster on one machine. Each host has the cgroup `/skep-lab/<lab>/<node>` in
//! every hierarchy, and the host's daemon uses that cgroup as its cgroup parent.

use std::path::{Path, PathBuf};

/// Parent of a host's container cgroups, as `--cgroup-parent` takes it.
pub(crate) fn parent(lab: &str, node: &str) -> String {
    format!("/skep-lab/{lab}/{node}")
}

/// Roots of all hierarchies: the folder of each v1 controller and the one of v2, or the single unified tree.
fn hierarchies() -> Vec<PathBuf> {
    let root = Path::new("/sys/fs/cgroup");
    let mut all = vec![root.to_owned()];
    all.extend(std::fs::read_dir(root).into_iter().flatten().flatten().map(|e| e.path()).filter(|p| p.is_dir()));
    all
}

fn remove_tree(folder: &Path) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|t| t.is_dir()) {
            remove_tree(&entry.path());
        }
    }
    // Not `remove_dir_all`: the files of a cgroup cannot be unlinked, and go with the folder.
    let _ = std::fs::remove_dir(folder);
}

fn thaw_tree(folder: &Path) {
    let _ = std::fs::write(folder.join("freezer.state"), "THAWED");
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            thaw_tree(&entry.path());
        }
    }
}

/// Thaws the containers of a host. On cgroup v1 a frozen process does not end when it is killed.
pub(crate) fn thaw(lab: &str, node: &str) {
    thaw_tree(Path::new(&format!("/sys/fs/cgroup/freezer{}", parent(lab, node))));
}

/// Removes the cgroups of a host, or of the whole lab if `node` is `None`. They must be empty.
pub(crate) fn remove(lab: &str, node: Option<&str>) {
    for hierarchy in hierarchies() {
        remove_tree(&hierarchy.join("skep-lab").join(lab).join(node.unwrap_or_default()));
    }
}

/// Removes `/skep-lab` itself, if it is empty.
pub(crate) fn remove_shared_parent() {
    for hierarchy in hierarchies() {
        let _ = std::fs::remove_dir(hierarchy.join("skep-lab"));
    }
}

//! Writes *shipped files* to disk: the files from a Compose project's folder that a deploy has uploaded. They go into a
//! new folder for a read-only mount, or into a volume that tasks write to.

mod database_versions;
mod folder;
mod private;
mod record;
mod seed;
mod survey;
#[cfg(test)]
mod tests;

use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt as _, lchown, symlink};
use std::path::Path;

use skep_model::containers::shipped::{Entry, FileRules, FileTree};

pub(crate) use self::folder::Owner;
pub use self::private::remove_private_files;
pub(crate) use self::seed::seed;
pub(crate) use self::survey::survey;

/// Adds the folders that other mounts need as their targets. They cannot be made later, in a read-only mount.
pub(crate) fn with_folders(mut tree: FileTree, paths: &[String]) -> FileTree {
    for path in paths {
        for end in path.match_indices('/').map(|(end, _)| end).chain([path.len()]) {
            // The tree refuses a path that it has already, or that leads through a link.
            let _ = tree.add(&path[..end], Entry::Folder { mode: 0o755 });
        }
    }
    tree
}

/// Writes a tree to `root`, which no container reaches yet. It replaces what an interrupted start has left.
pub(crate) fn unpack(tree: &FileTree, root: &Path, rules: &FileRules, user: Owner) -> io::Result<()> {
    if root.is_dir() {
        fs::remove_dir_all(root)?;
    }
    for (path, entry) in tree.entries() {
        let owner = user.of_file(rules.owner_of(path), user);
        let path = if path.is_empty() { root.to_owned() } else { root.join(path) };
        match entry {
            Entry::File { data, .. } => fs::write(&path, data)?,
            Entry::Folder { .. } => fs::create_dir(&path)?,
            Entry::Link { target } => symlink(target, &path)?,
        }
        lchown(&path, Some(owner.uid), Some(owner.gid))?;
        if let Entry::File { mode, .. } | Entry::Folder { mode } = entry {
            fs::set_permissions(&path, fs::Permissions::from_mode(*mode))?;
        }
    }
    Ok(())
}

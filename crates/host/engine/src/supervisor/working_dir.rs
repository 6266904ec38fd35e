//! Creates and enters a container's working directory. This happens after all mounts are made, because the directory
//! may be inside a mount.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::OFlags;

use super::protocol::WorkingDir;
use crate::rootfs::RootDir;

/// Runs in the container, as its user and with all capabilities. The process still has descriptors of the host, and
/// may see the host's processes. [`RootDir`] follows none of their links in `/proc`.
pub(super) fn enter(wanted: &WorkingDir) -> std::io::Result<()> {
    let root = RootDir::open(Path::new("/"))?;
    let path = root.mount_point(&wanted.path);
    create_folders(&root, &path, wanted.root_id)?;
    Ok(rustix::process::fchdir(root.directory(&path)?)?)
}

/// Creates the missing folders of a path. `root_id` is the host's id of the container's root.
pub(super) fn create_folders(root: &RootDir, path: &Path, root_id: u32) -> std::io::Result<()> {
    let missing: Vec<&Path> = path.ancestors().take_while(|folder| root.directory(folder).is_err()).collect();
    if !missing.is_empty() {
        root.create_dir_all(path)?;
    }
    // Root owns them, as with runc. A file server may refuse that, and the container can start all the same.
    for folder in missing {
        let _ = give_to_root(root, folder, root_id);
    }
    Ok(())
}

fn give_to_root(root: &RootDir, folder: &Path, root_id: u32) -> std::io::Result<()> {
    let folder = std::fs::File::from(root.open_inside(folder, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW)?);
    let inherits_group = folder.metadata()?.mode() & libc::S_ISGID != 0;
    std::os::unix::fs::fchown(&folder, Some(root_id), (!inherits_group).then_some(root_id))
}

//! Moves mounts from their staging folder to their targets inside a container, after the container's root has changed.
//! `spec/mount_targets.rs` explains why some mounts are staged.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::OFlags;
use rustix::mount::MoveMountFlags;

use super::working_dir::create_folders;
use crate::rootfs::RootDir;
use crate::spec::mount_targets::STAGE;

/// The error comes with the target that it is about.
pub(super) fn perform(moves: &[(String, String)], root_id: u32) -> Result<(), (&str, io::Error)> {
    if moves.is_empty() {
        return Ok(());
    }
    let root = RootDir::open(Path::new("/")).map_err(|error| ("/", error))?;
    // A mount on /dev hides the stage, so all is opened first.
    let open = |path: &str| root.open_inside(Path::new(path), OFlags::PATH).map_err(|error| (STAGE, error.into()));
    let sources = moves.iter().map(|(from, _)| open(from)).collect::<Result<Vec<_>, _>>()?;
    for (source, (_, to)) in sources.iter().zip(moves) {
        move_to(&root, source, Path::new(to), root_id).map_err(|error| (to.as_str(), error))?;
    }
    // Only the empty mount points are left. Below a user's /dev they are out of sight, and that folder is not ours.
    if moves.iter().all(|(_, to)| to != "/dev") {
        let _ = std::fs::remove_dir_all(STAGE);
    }
    Ok(())
}

/// The target is checked and used by one descriptor, because another container may be changing the links on its way.
fn move_to(root: &RootDir, source: &OwnedFd, to: &Path, root_id: u32) -> io::Result<()> {
    let path = root.mount_point(to);
    if root.open_inside(&path, OFlags::PATH).is_err() {
        let is_folder = rustix::fs::fstat(source)?.st_mode & libc::S_IFMT == libc::S_IFDIR;
        create_folders(root, if is_folder { &path } else { path.parent().unwrap_or(&path) }, root_id)?;
        if !is_folder {
            root.create_file(&path)?;
            let _ = std::os::unix::fs::lchown(&path, Some(root_id), Some(root_id));
        }
    }
    let target = root.open_inside(&path, OFlags::PATH)?;
    let identity = |fd: &OwnedFd| rustix::fs::fstat(fd).map(|stat| (stat.st_dev, stat.st_ino));
    let is_on = |folder: &str| io::Result::Ok(identity(&target)? == identity(&root.directory(Path::new(folder))?)?);
    let is_in_proc = rustix::fs::fstatfs(&target)?.f_type == rustix::fs::PROC_SUPER_MAGIC && !to.starts_with("/proc");
    if is_in_proc || is_on("/")? || (is_on("/dev")? && to != Path::new("/dev")) {
        return Err(io::Error::other("a link in a volume leads it onto /, /dev or /proc"));
    }
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    Ok(rustix::mount::move_mount(source, c"", &target, c"", flags)?)
}

//! Mounts the daemon's API sockets again in running containers after the daemon has restarted.
//!
//! A bind mount holds a file, not its path. A new daemon makes new sockets, so a container that has mounted the old
//! socket, such as a reverse proxy, would never reach the daemon again.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use nix::sched::{CloneFlags, setns, unshare};
use rustix::fs::CWD;
use rustix::mount::{self, MountFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags};

use super::Engine;
use crate::container::ListOptions;

impl Engine {
    /// Mounts the present `socket` in the running containers that have an earlier one of this path. Blocks.
    pub fn renew_socket_mounts(&self, socket: &Path) {
        let Ok(socket) = socket.canonicalize() else { return };
        // Another source may be on a network file system that hangs.
        let is_socket = |source: &Path| {
            source.file_name() == socket.file_name() && source.canonicalize().is_ok_and(|path| path == socket)
        };
        for record in self.list(ListOptions { all: false }).iter().filter(|record| record.state.pid > 0) {
            for mount in record.mounts.iter().filter(|mount| is_socket(mount.source.as_ref())) {
                let work = || replace(record.state.pid, &mount.destination, &socket);
                if let Err(error) = skep_os::on_own_thread("remount", work).flatten() {
                    tracing::warn!(%error, container = record.name, "cannot renew a mounted socket; restart the container");
                }
            }
        }
    }
}

/// Leaves the thread in the container's mount namespace, where no path leads to the host.
fn replace(pid: i32, destination: &str, socket: &Path) -> io::Result<()> {
    let identity = |file: &fs::Metadata| (file.dev(), file.ino());
    let present = fs::metadata(socket)?;
    let detached = mount::open_tree(CWD, socket, OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC)?;
    let namespace = File::open(format!("/proc/{pid}/ns/mnt"))?;
    unshare(CloneFlags::CLONE_FS)?;
    setns(namespace, CloneFlags::CLONE_NEWNS)?;
    let mounted = fs::metadata(destination)?;
    if !mounted.file_type().is_socket() || identity(&mounted) == identity(&present) {
        return Ok(());
    }
    // The kernel mounts nothing on top of a deleted file.
    mount::unmount(destination, UnmountFlags::DETACH)?;
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_SYMLINKS;
    mount::move_mount(detached, "", CWD, destination, flags)?;
    // A client can connect through a read-only mount, too.
    Ok(mount::mount_remount(destination, MountFlags::BIND | MountFlags::RDONLY, "")?)
}

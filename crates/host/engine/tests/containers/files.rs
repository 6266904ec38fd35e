//! Tests of access to a stopped container's files, on a host whose mounts are shared, as under systemd.

use std::path::Path;

use futures_util::StreamExt;
use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_change};

use crate::host::Host;

/// Unmounting a bind of a shared directory also unmounts what is mounted in the directory itself.
#[test]
fn files_of_a_stopped_container_are_copied_without_touching_the_hosts_mounts() {
    nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS).unwrap();
    mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC).unwrap();
    mount_change("/", MountPropagationFlags::SHARED | MountPropagationFlags::REC).unwrap();
    // Created here, so that its threads are in the namespace.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let host = Host::new().await;
        let outside = host.folder().join("outside");
        std::fs::create_dir_all(outside.join("disk")).unwrap();
        mount(c"tmpfs", outside.join("disk"), c"tmpfs", MountFlags::empty(), c"").unwrap();
        std::fs::write(outside.join("disk/file"), "kept").unwrap();
        let bind = format!("{}:/outside", outside.display());
        let id = host.create(&["true"], |_, host| host.binds.push(bind)).await;
        let before = std::fs::read_to_string("/proc/thread-self/mountinfo").unwrap();

        let (_, mut tar) = host.engine.archive(&id, "/outside/disk/file").await.unwrap();
        let mut bytes = Vec::new();
        while let Some(chunk) = tar.next().await {
            bytes.extend(chunk.unwrap());
        }

        let mut copied = tar::Archive::new(&bytes[..]);
        let entry = copied.entries().unwrap().next().unwrap().unwrap();
        assert_eq!(entry.path().unwrap(), Path::new("file"));
        host.engine.file_stat(&id, "/outside").await.unwrap();
        assert_eq!(std::fs::read_to_string(outside.join("disk/file")).unwrap(), "kept");
        assert_eq!(std::fs::read_to_string("/proc/thread-self/mountinfo").unwrap(), before);
        rustix::mount::unmount(outside.join("disk"), rustix::mount::UnmountFlags::DETACH).unwrap();
    });
}

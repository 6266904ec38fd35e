//! Tests that a container cannot open the host's devices on cgroup v2. That version has no device controller, so skep's
//! own BPF program enforces the device rules.

use std::path::Path;

use rustix::mount::mount_bind;

use crate::v2::{ROOT, V2};

/// Run as root in a container: creates a node for one of the host's disks, and tries to open it.
const READ_A_DISK: &str =
    "busybox mknod /tmp/disk b $0 $1 && echo made; true < /tmp/disk && echo open; true > /dev/null && echo null";

fn disk() -> [String; 2] {
    let disk = std::fs::read_dir("/sys/block").unwrap().next().unwrap().unwrap().path();
    let numbers = std::fs::read_to_string(disk.join("dev")).unwrap();
    let (major, minor) = numbers.trim().split_once(':').unwrap();
    [major.to_owned(), minor.to_owned()]
}

#[test]
fn on_v2_a_container_makes_no_cgroup() {
    V2::test(async |host| {
        for mode in ["private", "host"] {
            let (_, said) = host.run(&["mkdir", "/sys/fs/cgroup/own"], |_, h| h.cgroupns_mode = mode.into()).await;
            assert!(said.contains("Read-only file system"), "{mode}: {said}");
        }
    });
}

#[test]
fn on_v2_root_in_a_container_opens_no_disk_of_the_host() {
    V2::test(async |host| {
        let [major, minor] = disk();
        let command = ["sh", "-c", READ_A_DISK, &major, &minor];

        let (_, said) = host.run(&command, |_, _| {}).await;
        assert!(said.contains("made") && said.contains("null") && !said.contains("open\n"), "{said}");
        assert!(said.contains("Operation not permitted"), "{said}");
        let id = host.start(&["sleep", "1000"], |_, _| {}).await;
        let (_, exec) = host.exec(&id, &command, |_| {}).await;
        assert!(exec.contains("Operation not permitted") && !exec.contains("open\n"), "{exec}");
        host.engine.kill(&id, "KILL").await.unwrap();
        let (_, asked) = host.run(&command, |_, h| h.device_cgroup_rules = vec![format!("b {major}:{minor} r")]).await;
        assert!(asked.contains("open\n"), "{asked}");
        let (_, privileged) = host.run(&command, |_, h| h.privileged = true).await;
        assert!(privileged.contains("open\n"), "{privileged}");

        // libcontainer believes that it has moved the container into its group, but it has not.
        let id = host.create(&["sh", "-c", "echo ran"], |_, _| {}).await;
        let group = Path::new(ROOT).join(host.cgroup_parent()).join(&id);
        std::fs::create_dir_all(&group).unwrap();
        mount_bind("/dev/null", group.join("cgroup.procs")).unwrap();
        let refused = host.engine.start(&id).await.unwrap_err().to_string();
        assert!(refused.contains("failed to limit access to devices"), "{refused}");
        assert!(!host.logs(&id).await.contains("ran"));
        let _ = nix::mount::umount2(&group.join("cgroup.procs"), nix::mount::MntFlags::MNT_DETACH);
    });
}

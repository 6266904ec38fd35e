//! Tests that the daemon copes with two events on its host: the hostname is set after the daemon has started, and the
//! disk fills up.

use skep_e2e::{LATER, Lab, SOON, busybox_tar, eventually};

#[test]
fn the_daemon_handles_a_late_hostname_and_a_full_disk() {
    let lab = Lab::up(&["--managers", "1", "--workers", "0", "--disk", "512M"]);
    lab.give_busybox();
    // cloud-init and DHCP set the name this late.
    lab.on(1, &["hostname", "later"]).ok();
    assert_eq!(lab.docker(1, "info --format {{.Name}}").ok(), "later");
    if !lab.is_dockerd() {
        fill_disk(&lab);
    }
    let named = || lab.docker(1, "node ls --format {{.Hostname}}").stdout.trim() == "later";
    eventually(LATER, "the swarm knows the new name", named);
}

fn fill_disk(lab: &Lab) {
    lab.docker_with_input(1, &["import", "-", "big:latest"], &[busybox_tar(), vec![0; 1024]].concat()).ok();
    lab.docker(1, "run -d --name web --restart always busybox sleep 1000").ok();
    lab.docker(1, "create --name old busybox true").ok();
    let fill = lab.data_root(1).join("fill");
    let fill = fill.to_str().expect("a path");
    lab.on(1, &["dd", "if=/dev/zero", &format!("of={fill}"), "bs=4k"]).fails("No space left on device");
    let pid = lab.docker(1, "inspect --format {{.State.Pid}} web").ok();
    // The lab restarts a killed daemon, as systemd does.
    lab.on(1, &["sh", "-c", "kill -9 $(cat /run/skep.pid)"]).ok();
    let there = || lab.docker(1, "inspect --format {{.State.Pid}} web").stdout.trim() == pid;
    eventually(SOON, "the daemon starts on a full disk and has its container", there);
    // Commands that free space work on a full disk.
    lab.docker(1, "rm old").ok();
    lab.docker(1, "rmi big").ok();
    lab.on(1, &["rm", fill]).ok();
    lab.docker(1, "run --rm busybox true").ok();
    eventually(LATER, "the manager leads again", || lab.docker(1, "node update --label-add room=yes self").code == 0);
}

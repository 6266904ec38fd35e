//! Tests of a container's devices (CDI), its cgroup parent, its disk I/O limits, and mounts of other images into the
//! container.

use serde_json::json;
use skep_e2e::Lab;

/// A file in the form that `nvidia-ctk cdi generate` writes, with harmless devices.
const CDI: &str = r#"---
cdiVersion: 0.5.0
kind: nvidia.com/gpu
devices:
- name: "0"
  containerEdits:
    deviceNodes: [{path: /dev/nvidia0, hostPath: /dev/zero}]
- name: all
  containerEdits:
    deviceNodes: [{path: /dev/nvidia0, hostPath: /dev/zero}, {path: /dev/nvidia1, type: c, major: 1, minor: 5}]
containerEdits:
  env: [DRIVER=7]
  mounts:
  - {hostPath: FOLDER/library, containerPath: /usr/lib/library, options: [ro, nosuid, nodev, bind]}
  hooks:
  - {hookName: createContainer, path: /bin/sh, args: [sh, -c, "cat > FOLDER/state"]}
"#;

// conformance: works | docker run --device vendor/class=name
// conformance: works | docker run --gpus, by CDI files
#[test]
fn cdi_devices_bring_their_nodes_mounts_variables_and_hooks() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().to_str().expect("a path");
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).expect("a file");
    write("gpu.yaml", &CDI.replace("FOLDER", path));
    write("library", "code");
    write("daemon.conf", r#"{"features": {"cdi": true}}"#);
    let lab = Lab::host(&["--cdi-spec-dir", path, "--config-file", &format!("{path}/daemon.conf")]);
    let script = "echo /dev/nvidia* $DRIVER $(cat /usr/lib/library) $(head -c 3 /dev/nvidia0 | wc -c)";
    let run = |flag| lab.docker_words(1, &["run", "--rm", flag, "busybox", "sh", "-c", script]);
    if lab.speaks(44) {
        assert_eq!(run("--device=nvidia.com/gpu=0").ok(), "/dev/nvidia0 7 code 3");
        run("--device=nvidia.com/gpu=9").fails("unresolvable CDI devices nvidia.com/gpu=9");
    }
    // dockerd takes GPUs from CDI files since 29.2.
    if lab.is_dockerd() {
        return;
    }
    assert_eq!(run("--gpus=all").ok(), "/dev/nvidia0 /dev/nvidia1 7 code 3");
    assert!(std::fs::read_to_string(folder.path().join("state")).expect("the hook ran").contains("bundle"));
    assert_eq!(run("--gpus=1").ok(), "/dev/nvidia0 7 code 3");
    run("--gpus=2").fails("unresolvable CDI devices nvidia.com/gpu=1");
    write("gpu.yaml", "kind: [");
    assert!(run("--gpus=all").fails("could not select device driver").contains("gpu.yaml"));
}

// conformance: works | docker run --cgroup-parent
// conformance: works | docker run --device-read-bps, --device-write-bps, --device-read-iops, --device-write-iops
#[test]
fn a_container_gets_its_cgroup_parent_and_limits_for_a_disk() {
    let lab = Lab::host(&[]);
    let parent = format!("/skep-lab/{}/jobs", lab.name());
    // The last virtual disk is the least likely to be in use: other tests attach and detach the first loop devices.
    let disks = std::fs::read_dir("/sys/block").expect("disks").flatten();
    let (_, disk) = disks.map(|disk| (!disk.path().join("device").exists(), disk.file_name())).max().expect("a disk");
    // By the API, because Debian 13's docker CLI does not send --device-read-bps.
    let limit = json!({ "Path": format!("/dev/{}", disk.display()), "Rate": 1_048_576 });
    let host_config = json!({ "CgroupParent": parent, "BlkioDeviceReadBps": [limit] });
    let container = json!({ "Image": "busybox", "Cmd": ["sleep", "1000"], "HostConfig": host_config });
    assert_eq!(lab.api("POST", "/containers/create?name=box", &container).0, 201);
    lab.docker(1, "start box").ok();
    let id = lab.docker(1, "inspect -f {{.Id}} box").ok();
    let limits = || {
        let files = [
            format!("/sys/fs/cgroup/blkio{parent}/{id}/blkio.throttle.read_bps_device"),
            format!("/sys/fs/cgroup{parent}/{id}/io.max"),
        ];
        files.iter().find_map(|file| std::fs::read_to_string(file).ok())
    };
    assert!(limits().expect("a cgroup").contains("1048576"));
    for line in ["exec box true", "pause box", "unpause box"] {
        lab.docker(1, line).ok();
    }
    if !lab.is_dockerd() {
        assert_eq!(lab.api("POST", "/containers/box/update", &json!({ "BlkioDeviceReadBps": [] })).0, 200);
        assert_eq!(limits().as_deref(), Some(""));
    }
    lab.docker(1, "rm -f box").ok();
    assert_eq!(limits(), None);
}

// conformance: works | docker run --mount type=image
#[test]
fn an_image_is_mounted_read_only_and_outlives_its_name() {
    let lab = Lab::host(&[]);
    if !lab.can_test(48) {
        return;
    }
    lab.docker(1, "run --name maker busybox mkdir -p /model/weights").ok();
    lab.docker(1, "commit maker model").ok();
    let mount = "--mount type=image,src=model,dst=/data";
    lab.docker(1, &format!("run --rm {mount} busybox touch /data/model/x")).fails("Read-only file system");
    lab.docker(1, &format!("run --rm {mount},image-subpath=../.. busybox true")).fails("subpath");
    lab.docker(1, &format!("create --name user {mount},image-subpath=model busybox ls /data")).ok();
    lab.docker(1, "rmi -f model").ok();
    for _ in 0..2 {
        assert_eq!(lab.docker(1, "start -a user").ok(), "weights");
    }
}

//! Tests of container settings: wrong settings are refused, and no setting is silently ignored.

use serde_json::json;
use skep_e2e::{Following, Lab};

#[test]
fn wrong_settings_are_refused_and_leave_nothing() {
    let lab = Lab::host(&[]);
    lab.docker(1, "run -d --name box busybox sleep 1000").ok();
    for (flags, text) in [
        ("--ipc nosuch", "IPC mode"),
        ("-v data:/x:ro,zz", "invalid mode"),
        ("--tmpfs relative", "must be absolute"),
        ("--network container:box -p 80:80", "conflicting options"),
        ("--uts host --hostname x", "conflicting options"),
        ("-m 32m --memory-reservation 64m", "less than memory reservation"),
        ("--memory-swap 64m", "always set the Memory limit"),
        ("--volumes-from nosuch", "No such container"),
        ("-v one:/x -v two:/x", "Duplicate mount point"),
    ] {
        lab.docker(1, &format!("run --rm {flags} busybox true")).fails(text);
    }
    assert!(!lab.docker(1, "volume ls -q").ok().contains("two"));
    lab.docker(1, "update --restart nosuch box").fails("invalid restart policy");
    lab.docker(1, "network create other").ok();
    lab.docker(1, "network disconnect -f other box").fails("is not connected to");
    lab.docker(1, "tag busybox sha256:abc").fails("ambiguous tag");
    let exec = lab.docker(1, "exec -w /nosuch box true");
    assert!(exec.code > 125 && (exec.stdout + &exec.stderr).contains("chdir to cwd"));
    let exec = lab.docker(1, "exec -u nosuch box true");
    assert!((exec.stdout + &exec.stderr).contains("unable to find user nosuch"));
}

#[test]
fn settings_are_carried_out_and_kept() {
    let lab = Lab::host(&[]);
    let events =
        Following::start(lab.docker_command(1, &["events", "--since", "1", "--format", "{{.Type}} {{.Action}}"]));
    let body = json!({ "Image": "busybox", "Cmd": ["ls", "/sys/class/net"], "NetworkDisabled": true });
    assert_eq!(lab.api("POST", "/containers/create?name=web2", &body).0, 201);
    lab.docker(1, "commit web2 never-ran").ok();
    lab.docker(1, "cp web2:/etc/resolv.conf -").ok();
    assert!(!lab.docker(1, "start -a web2").ok().contains("eth0"));
    assert!(!lab.docker(1, "run --rm --ipc none busybox mount").ok().contains("/dev/shm"));

    lab.docker(1, "run -d --name web --restart always busybox sleep 1000").ok();
    lab.docker(1, "update --cpu-shares 512 web").ok();
    assert_eq!(lab.docker(1, "inspect -f {{.HostConfig.RestartPolicy.Name}} web").ok(), "always");
    // conformance: works | docker ps --filter name=^web$
    assert_eq!(lab.docker(1, "ps -a -f name=^web$ --format {{.Names}}").ok(), "web");

    // conformance: works | docker rm --link
    lab.docker(1, "create --name client --link web:site busybox cat /etc/hosts").ok();
    lab.docker(1, "rm --link client/site").ok();
    assert!(!lab.docker(1, "start -a client").ok().contains("site"));
    lab.docker(1, "system prune -f").ok();
    for event in ["container commit", "network connect", "network disconnect", "container prune", "network prune"] {
        events.await_text(event);
    }
}

#[test]
fn inspect_history_and_disk_usage_read_as_in_docker() {
    let lab = Lab::hosts(1);
    lab.give_busybox();
    lab.docker(1, "create --name box --health-cmd true --health-retries 2 busybox echo ran").ok();
    let url = format!("http://docker{}/containers/box/json", if lab.is_dockerd() { "" } else { "/v1.52" });
    let shown = lab.on(1, &["curl", "-s", "--unix-socket", "/run/docker.sock", &url]).ok();
    let shown: serde_json::Value = serde_json::from_str(&shown).expect("JSON");
    assert_eq!(shown["HostConfig"]["NetworkMode"], "bridge");
    assert_eq!(shown["Config"]["Healthcheck"], serde_json::json!({"Test": ["CMD-SHELL", "true"], "Retries": 2}));
    lab.docker_words(1, &["commit", "--change", "CMD other", "box", "made"]).ok();
    assert_eq!(lab.docker(1, "history --format {{.CreatedBy}} made").ok().lines().next(), Some("echo ran"));
    let usage = lab.on(1, &["curl", "-s", "--unix-socket", "/run/docker.sock", "http://docker/v1.41/system/df"]).ok();
    let usage: serde_json::Value = serde_json::from_str(&usage).expect("JSON");
    let made = usage["Images"].as_array().into_iter().flatten().find(|image| image["RepoTags"][0] == "made:latest");
    assert!(made.is_some_and(|image| image["SharedSize"] == image["Size"]), "{usage}");
}

#[test]
fn an_empty_subpath_of_a_volume_gets_the_images_files() {
    let lab = Lab::hosts(1);
    lab.give_busybox();
    lab.docker(1, "run --name maker -v data:/v busybox mkdir -p /v/part /seed/inside").ok();
    lab.docker(1, "commit maker seeded").ok();
    // By the API, because Debian 12's CLI lacks `volume-subpath`.
    let mount = json!({"Type": "volume", "Source": "data", "Target": "/seed", "VolumeOptions": {"Subpath": "part"}});
    let container = json!({"Image": "seeded", "Cmd": ["true"], "HostConfig": {"Mounts": [mount]}});
    assert_eq!(lab.api("POST", "/v1.45/containers/create?name=part", &container).0, 201);
    lab.docker(1, "start --attach part").ok();
    assert_eq!(lab.docker(1, "run --rm -v data:/v busybox find /v").ok(), "/v\n/v/part\n/v/part/inside");
}

#[test]
fn an_image_without_etc_has_no_changes_and_a_bare_port_is_tcp() {
    let lab = Lab::hosts(1);
    if lab.is_dockerd() {
        return;
    }
    let body = serde_json::json!({ "Image": "skep/whoami", "ExposedPorts": { "8080": {} } });
    skep_e2e::api::call(lab.socket(1), "POST", "/containers/create?name=box", &body, skep_e2e::SOON);
    lab.docker(1, "start box").ok();
    assert_eq!(lab.docker(1, "diff box").ok(), "");
    let (_, stored) = lab.api("GET", "/containers/box/json", &serde_json::Value::Null);
    assert_eq!(stored["Config"]["ExposedPorts"]["8080"], serde_json::json!({}), "{stored}");
    assert!(lab.docker(1, "inspect -f {{.NetworkSettings.Ports}} box").ok().contains("8080/tcp:"));
}

#[test]
fn a_container_that_joins_a_shareable_one_has_its_shared_memory() {
    let lab = Lab::swarm(1, 0);
    lab.give_busybox();
    lab.docker(1, "run -d --name owner --ipc shareable busybox sleep 1000").ok();
    lab.docker(1, "run --rm --ipc container:owner busybox touch /dev/shm/note").ok();
    assert_eq!(lab.docker(1, "exec owner ls /dev/shm").ok(), "note");
    lab.docker(1, "restart -t 0 owner").ok();
    assert_eq!(lab.docker(1, "run --rm --ipc container:owner busybox ls /dev/shm").ok(), "");
    lab.docker(1, "run --rm --tmpfs /proc busybox true").fails("/proc");
}

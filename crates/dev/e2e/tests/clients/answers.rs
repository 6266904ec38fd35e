//! Tests that the engine's settings and responses match dockerd's.

use serde_json::{Value, json};
use skep_e2e::{Following, Lab, SOON, eventually};

fn inspect(lab: &Lab, name: &str) -> Value {
    lab.api("GET", &format!("/v1.47/containers/{name}/json"), &Value::Null).1
}

#[test]
fn a_terminal_has_its_size_when_its_program_starts() {
    let lab = Lab::host(&[]);
    let size = json!({ "ConsoleSize": [31, 97], "NetworkMode": "none" });
    let container = json!({ "Image": "busybox", "Cmd": ["stty", "size"], "Tty": true, "HostConfig": size });
    assert_eq!(lab.api("POST", "/containers/create?name=sized", &container).0, 201);
    for _ in 0..5 {
        lab.api("POST", "/containers/sized/start", &Value::Null);
        lab.api("POST", "/containers/sized/wait", &Value::Null);
    }
    assert_eq!(lab.docker(1, "logs sized").stdout, "31 97\r\n".repeat(5));

    lab.docker(1, "run -dt --name box --network none busybox sleep 1000").ok();
    let exec = json!({ "Cmd": ["stty", "size"], "Tty": true, "AttachStdout": true });
    let id = lab.api("POST", "/containers/box/exec", &exec).1["Id"].as_str().expect("an id").to_owned();
    let start = json!({ "Tty": true, "ConsoleSize": [32, 98] });
    let output = std::io::read_to_string(super::hijack(&lab, &format!("/exec/{id}/start"), &start)).expect("output");
    assert!(output.ends_with("32 98\r\n"), "{output:?}");
    assert!(!lab.docker(1, "exec box env").ok().contains("TERM="), "an exec without a terminal has no TERM");
    assert_eq!(inspect(&lab, "box")["ExecIDs"], Value::Null);
    lab.docker(1, "kill box").ok();
    assert_eq!(lab.api("POST", &format!("/exec/{id}/resize?h=1&w=1"), &Value::Null).0, 409);
}

#[test]
fn limits_are_carried_out_and_shown_as_in_docker() {
    let lab = Lab::host(&[]);
    let flags = "-m 20m --oom-kill-disable --pids-limit 32 --security-opt writable-cgroups=true --health-cmd true";
    lab.docker(1, &format!("run -d --name box {flags} busybox sleep 1000")).ok();
    let info = lab.api("GET", "/v1.49/info", &Value::Null).1;
    assert_eq!(info["BridgeNfIp6tables"], false);
    let is_v2 = info["CgroupVersion"] == "2";
    let pids = if is_v2 { "/sys/fs/cgroup" } else { "/sys/fs/cgroup/pids" };
    if !is_v2 {
        assert!(
            lab.docker(1, "exec box cat /sys/fs/cgroup/memory/memory.oom_control").ok().contains("oom_kill_disable 1")
        );
    }
    lab.docker(1, &format!("exec box mkdir {pids}/own")).ok();
    for (version, limit) in [("1.39", "32"), ("1.40", "max")] {
        assert_eq!(lab.api("POST", &format!("/v{version}/containers/box/update"), &json!({ "PidsLimit": 0 })).0, 200);
        assert_eq!(lab.docker(1, &format!("exec box cat {pids}/pids.max")).ok(), limit);
    }
    let shown = inspect(&lab, "box");
    assert_eq!(shown["HostConfig"]["MemorySwap"], if info["SwapLimit"] == true { 40 << 20 } else { -1 });
    assert_eq!(shown["Config"]["Healthcheck"], json!({ "Test": ["CMD-SHELL", "true"] }));
    lab.api("POST", "/v1.39/containers/create?name=old", &json!({ "Image": "busybox" }));
    assert_eq!(inspect(&lab, "old")["HostConfig"]["IpcMode"], "shareable");
}

#[test]
fn logs_and_events_of_a_container_that_never_ran_end() {
    let lab = Lab::host(&[]);
    lab.docker(1, "create --name idle busybox").ok();
    lab.docker(1, "run -d --name failed busybox /nope").fails("/nope");
    for name in ["idle", "failed"] {
        assert_eq!(Following::start(lab.docker_command(1, &["logs", "-f", name])).await_end(), 0);
    }
    let until = inspect(&lab, "failed")["Created"].take();
    let until = until.as_str().expect("a time");
    assert_eq!(
        lab.docker(1, &format!("events --until {until} --filter container=idle --format {{{{.Action}}}}")).ok(),
        "create"
    );
}

#[test]
fn containers_are_found_by_their_mounts_links_and_ancestors() {
    let lab = Lab::host(&[]);
    let data_root = lab.data_root(1).display().to_string();
    lab.docker(1, &format!("create --name db -v first:/data -v {data_root}:/root busybox")).ok();
    lab.docker(1, "create --name web --link db:store --volumes-from db -v second:/data busybox").ok();
    let mounts = inspect(&lab, "web")["Mounts"].take();
    let mount =
        |path: &str| mounts.as_array().into_iter().flatten().find(|mount| mount["Destination"] == path).expect(path);
    assert_eq!(mount("/data")["Name"], "second");
    assert_eq!(mount("/root")["Propagation"], "rslave");
    let names =
        |filter: &str| lab.docker(1, &format!("ps -a --no-trunc --format {{{{.Names}}}} --filter {filter}")).ok();
    assert_eq!(names(&format!("volume={data_root}")), "web\ndb,web/store");
    assert_eq!(inspect(&lab, "web/store")["Name"], "/db");
    lab.docker(1, "commit db child").ok();
    lab.docker(1, "create --name heir child").ok();
    assert!(names("ancestor=busybox").starts_with("heir\n"));
    assert_eq!(names("ancestor=child"), "heir");
    lab.docker_with_input(1, &["build", "-t", "built", "-"], b"FROM busybox\nRUN touch /new").ok();
    lab.docker(1, "create --name later built").ok();
    assert!(names("ancestor=busybox").starts_with("later\n"));
}

#[test]
fn logs_of_a_service_have_the_details_that_its_log_options_name() {
    let lab = Lab::swarm(1, 0);
    lab.give_busybox();
    let flags = "--restart-condition none -e K=v --log-driver json-file --log-opt env=K";
    lab.docker(1, &format!("service create --detach --no-resolve-image --name once {flags} busybox echo said")).ok();
    eventually(SOON, "the line with its details", || {
        lab.docker(1, "service logs --details once").stdout.contains("K=v said")
    });
}

#[test]
fn a_working_directory_in_a_mount_is_created_and_never_outside_the_container() {
    let lab = Lab::host(&[]);
    let folder = tempfile::tempdir().expect("a folder");
    let (shared, outside) = (folder.path().join("shared"), folder.path().join("outside"));
    for path in [&shared, &outside] {
        std::fs::create_dir(path).expect("a folder");
    }
    let run = |flags: &str| {
        let line = format!("run --rm --net none {flags} busybox sh -c");
        lab.docker_words(1, &[Vec::from_iter(line.split(' ')), vec!["echo $(pwd -P; stat -c %u:%g:%a . ..)"]].concat())
    };
    run("-v workspace:/ci -w /ci/used").ok();
    // conformance: works | docker run --workdir in a volume, bind mount or tmpfs | it is created, and root owns it
    for mount in ["-v workspace:/ci".to_owned(), format!("-v {}:/ci", shared.display()), "--tmpfs /ci".to_owned()] {
        let flags = format!("{mount} --read-only --user 1000:1000 -w /ci/src/shop");
        assert_eq!(run(&flags).ok(), "/ci/src/shop 0:0:755 0:0:755", "{mount}");
    }
    run("-v workspace:/ci:ro -w /ci/other").fails("read-only file system");

    std::os::unix::fs::symlink(&outside, shared.join("absolute")).expect("a link");
    std::os::unix::fs::symlink("../outside", shared.join("relative")).expect("a link");
    for link in ["absolute", "relative"] {
        run(&format!("-v {}:/ci -w /ci/{link}/made", shared.display()));
    }
    assert_eq!(std::fs::read_dir(&outside).expect("a folder").count(), 0);
}

#[test]
fn parameters_of_requests_on_images_are_carried_out_or_refused() {
    let lab = Lab::host(&[]);
    let status = |method: &str, path: &str| lab.api(method, &format!("/v1.51/images/{path}"), &Value::Null).0;
    let foreign = "%7B%22os%22:%22linux%22,%22architecture%22:%22s390x%22%7D";
    // conformance: works | docker rmi --platform | an image has one platform; another one is refused
    assert_eq!(status("DELETE", &format!("busybox?force=1&platforms={foreign}")), 404);
    assert_eq!(status("DELETE", "busybox?platforms=%7B%7D"), 400);
    assert_eq!(status("GET", &format!("busybox/json?manifests=1&platform={foreign}")), 400);
    assert_eq!(status("POST", "busybox/tag?repo=shop:1&tag=2"), 201);
    let shown = lab.api("GET", "/v1.51/images/shop:2/json", &Value::Null).1;
    assert_eq!(shown["RepoTags"], json!(["busybox:latest", "shop:2"]));
    assert_eq!(["Hostname", "OnBuild"].map(|name| shown["Config"].get(name).is_some()), [false, true]);
    let usage = |path: &str| {
        let listed =
            lab.api("GET", &format!("{path}&filters=%7B%22reference%22:%7B%22shop%22:true%7D%7D"), &Value::Null).1;
        [&listed[0]["Containers"], &listed[0]["SharedSize"]].map(Value::as_i64)
    };
    assert_eq!(usage("/v1.51/images/json?all=0"), [Some(0), Some(-1)]);
    assert_eq!(usage("/v1.50/images/json?shared-size=1"), [Some(-1), Some(0)]);
    lab.docker(1, "create shop:2 true").ok();
    lab.docker(1, "rmi shop:2").ok();
    assert!(lab.docker(1, "ps -a --no-trunc --format {{.Image}}").ok().starts_with("sha256:"));
    if lab.is_dockerd() {
        return;
    }
    assert_eq!(lab.api("GET", "/v1.54/images/json?identity=1", &Value::Null).0, 400);
    let twice = format!("/v1.55/images/busybox/attestations?platform={foreign}&platform={foreign}");
    assert_eq!(lab.api("GET", &twice, &Value::Null).0, 400);
}

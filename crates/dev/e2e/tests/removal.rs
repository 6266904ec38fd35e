//! Tests of `skep teardown`, which removes skep from a host. The uninstall scripts of skep's Linux packages run that
//! command.

use skep_e2e::{Lab, SOON, eventually};

/// Lists the interfaces, rules, mounts, processes and files that skep creates. Prints nothing on a host without skep.
const TRACES: &str =
    "ip -brief link | grep -v '^lo \\|^eth0'; nft list tables; grep -e /run/skep/ -e /merged /proc/mounts
    grep -lsE 'skep-(supervisor|sockets|proxy|relay|tunnel)' /proc/[0-9]*/comm; ls -d /run/skep; true";

#[test]
fn removing_skep_ends_containers_in_order_and_leaves_nothing_but_data() {
    let lab = Lab::swarm(1, 0);
    if lab.is_dockerd() {
        return;
    }
    lab.give_busybox();
    let serve = "busybox httpd -f -p 80";
    lab.docker(1, &format!("service create -q --name web --stop-grace-period 1s --publish 8080:80 busybox {serve}"))
        .ok();
    lab.await_running("web", 1);
    lab.docker(1, "network create app").ok();
    lab.docker(
        1,
        &format!("run -d --name site --stop-timeout 1 --restart always --network app -p 8081:80 busybox {serve}"),
    )
    .ok();
    // The container still has its network and DNS names when it gets its stop signal.
    let script = "trap 'busybox nslookup site > /d/answer && mv /d/answer /d/stopped; exit' INT; touch /d/ready; while :; do sleep 0.1; done";
    let words = ["run", "-d", "--name", "db", "--network", "app", "--stop-signal", "INT", "-v", "db:/d", "busybox"];
    lab.docker_words(1, &[&words[..], &["sh", "-c", script]].concat()).ok();
    let volume = lab.volume_data(1, "db");
    eventually(SOON, "it listens to signals", || volume.join("ready").exists());

    let daemon = lab.on(1, &["sh", "-c", "tr '\\0' ' ' < /proc/$(cat /run/skep.pid)/cmdline"]).ok();
    let teardown = daemon.replacen(" daemon ", " teardown ", 1);
    lab.on(1, &["sh", "-c", &teardown]).fails("the daemon runs (PID ");
    let pid = lab.on(1, &["cat", "/run/skep.pid"]).ok();
    lab.on(1, &["kill", &pid]).ok();
    eventually(SOON, "the daemon is gone", || lab.on(1, &["kill", "-0", &pid]).code != 0);
    assert_ne!(lab.on(1, &["sh", "-c", TRACES]).ok(), "");

    lab.on(1, &["sh", "-c", &teardown]).ok();
    assert_eq!(lab.on(1, &["sh", "-c", TRACES]).ok(), "");
    let answer = std::fs::read_to_string(volume.join("stopped")).unwrap_or_default();
    assert!(answer.contains("172."), "its own signal, with names: {answer:?}");
    lab.on(1, &["sh", "-c", &teardown]).ok();

    // Start the daemon as if skep were installed again.
    lab.on(1, &["sh", "-c", &format!("setsid {daemon} < /dev/null > /run/daemon.log 2>&1 &")]).ok();
    eventually(SOON, "the daemon answers", || lab.docker(1, "version").code == 0);
    for port in [8080, 8081] {
        let url = format!("http://{}:{port}/", lab.address(1));
        eventually(SOON, "what ran runs again", || lab.curl(&url).code == 0);
    }
}

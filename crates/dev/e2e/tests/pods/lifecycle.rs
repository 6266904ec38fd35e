//! Tests the start order, restarts, probes and lifecycle hooks of a task with several containers. The tests configure
//! these features through service labels, with the stock docker CLI.

use super::{CREATE, STATES, TEMPLATE, swarm};

#[test]
fn a_job_runs_its_containers_in_order_and_completes() {
    let Some(shell) = swarm(0) else { return };
    let say = |text: &str| format!("echo {text} >>/shared/story");
    shell.sh(&format!("{CREATE} --name job --mode replicated-job -l skep.sidecars=side -l skep.init=one,two -l skep.share=/shared busybox sh -c '{}'", say("main"))).ok();
    shell.soon("skep explain job", "the service side, which does not exist");
    for name in ["two", "one"] {
        shell.sh(&format!("{TEMPLATE} --name {name} --user 1000 busybox sh -c '{}'", say(name))).ok();
    }
    let hooks =
        format!("-l skep.hook.post-start='umask 0; {}' -l skep.hook.pre-stop='{}; exit 7'", say("side"), say("hook"));
    let script = "trap \"xargs </shared/story; exit\" TERM; touch /up; sleep 1d & wait";
    shell
        .sh(&format!("{TEMPLATE} --name side {hooks} -l skep.probe.startup='cmd:ls /up' busybox sh -c '{script}'"))
        .ok();
    shell.soon("docker service ls -f name=job", "1/1 completed");
    shell.says("docker service logs --raw --details job", "skep.container=side side one two main hook\n");
    shell.says("skep pod logs job.node1.side", "the pre_stop hook failed: exit code 7");
}

#[test]
fn a_crashed_container_restarts_in_place_with_a_fresh_root() {
    let Some(shell) = swarm(1) else { return };
    shell.sh(&format!("docker network create -d overlay net; {TEMPLATE} --name side busybox sleep 1d")).ok();
    let script =
        "test ! -e /used; touch /used; echo >>/dev/shm/runs; echo run $(wc -l </dev/shm/runs); exec httpd -f -h /etc";
    let flags = "--name web --network net --constraint node.role==worker -l skep.sidecars=side -l skep.pid=shared";
    shell.sh(&format!("{CREATE} {flags} busybox sh -ec '{script}'")).ok();
    let identity = "docker service ps -q web; docker exec web.1 sh -c 'hostname -i; readlink /proc/self/ns/ipc'";
    shell.soon(STATES, "web.1.web ready 0");
    let before = shell.sh(identity).ok();
    assert_eq!(shell.sh(&identity.replace("web.1", "web.1.side")).ok(), before);
    shell.sh("skep pod logs --previous web.1.web").fails("no run of web.1.web has ended");
    for restarts in 1..=2 {
        shell.soon("docker exec web.1.side wget -qO- localhost/hosts", "127.0.0.1");
        shell.sh("docker exec web.1.side killall -9 httpd").ok();
        shell.soon(STATES, &format!("web.1.web ready {restarts}\nweb.1.side ready 0"));
    }
    shell.soon("skep pod logs web.1.web", "run 1\nrun 2\nrun 3");
    assert_eq!(shell.sh("skep pod logs --previous web.1.web").ok().trim(), "run 2");
    assert_eq!(shell.sh(identity).ok(), before);
    shell.says("curl -sS --unix-socket ${HOST1#unix://} http://d/metrics", "container=\"web\"} 2");
    shell.says("skep explain web", "web exited with code 137 (2 failures");
    assert_eq!(shell.sh("docker -H $HOST2 ps -q -f label=com.docker.swarm.task.id").ok().lines().count(), 1);

    shell.sh("docker service rm web").ok();
    shell.soon(
        "echo left: $(docker -H $HOST2 ps -aq; skep lab exec --name $LAB node2 -- grep /pods/ /proc/mounts).",
        "left: .",
    );
}

#[test]
fn each_kind_of_probe_passes_and_fails() {
    let Some(shell) = swarm(0) else { return };
    let server = env!("CARGO_BIN_EXE_echo-server");
    shell.lab.give_program("echo", server);
    shell.sh("docker network create -d overlay net").ok();
    let cases = [
        ("http://:80/?status=302", "ready"),
        ("http://:80/?status=503", "status 503"),
        ("http://:80/?wait=9000", "no answer within 1s"),
        ("tcp://localhost:7", "ready"),
        ("tcp://:81", "Connection refused"),
        ("grpc://:80/up", "ready"),
        ("grpc://:80/down", "is not SERVING"),
        ("https://:80/", "corrupt message"),
        ("cmd:[\"/nowhere\"]", "/nowhere"),
    ];
    for (number, (probe, _)) in cases.iter().enumerate() {
        let flags = format!("--network net -l skep.network.allow-from=none -l 'skep.probe.readiness={probe}'");
        shell.sh(&format!("{CREATE} --name web{number} {flags} echo {server}")).ok();
    }
    for (number, (_, expected)) in cases.iter().enumerate() {
        shell.soon(&format!("skep pod ls web{number} --format '{{{{.State}}}} {{{{.Reason}}}}'"), expected);
    }
    // The dashboard has a certificate that nobody has signed for this address.
    shell.sh("echo correct-horse | skep account create --role admin --password-stdin ada").ok();
    shell
        .sh(&format!("{CREATE} --name tls --network host -l skep.probe.readiness=https://:443/ busybox sleep 1d"))
        .ok();
    shell.soon(STATES, "tls.1.tls ready");
}

#[test]
fn a_failed_liveness_probe_restarts_only_its_container_unless_it_is_required() {
    let Some(shell) = swarm(0) else { return };
    let probe = "-l skep.probe.liveness='cmd:test ! -e /sick' -l skep.probe.liveness.timing=interval=300ms,timeout=20s,failures=1";
    shell.sh(&format!("{TEMPLATE} --name logs {probe} busybox sleep 1d")).ok();
    let connects = "-l skep.probe.startup='cmd:test ! -e /dev/shm/offline' -l skep.probe.startup.timing=interval=300ms,timeout=20s,failures=999";
    shell.sh(&format!("{TEMPLATE} --name vpn {probe} {connects} -l skep.devices=/dev/net/tun busybox sleep 1d")).ok();
    shell.sh(&format!("{CREATE} --name web -l skep.sidecars=logs,vpn:required busybox sleep 1d")).ok();
    shell.soon(STATES, "web.1.web ready 0");
    shell.sh("docker exec web.1.vpn test -c /dev/net/tun; docker exec web.1 test ! -e /dev/net/tun").ok();
    shell.sh("docker exec -d web.1.logs touch /sick").ok();
    shell.soon(STATES, "web.1.web ready 0\nweb.1.logs ready 1\nweb.1.vpn ready 0");
    shell.sh("docker exec -d web.1.vpn touch /dev/shm/offline /sick").ok();
    shell.soon(STATES, "web.1.vpn starting 1");
    assert_eq!(shell.sh("docker ps -q -f label=com.docker.swarm.task.id").ok(), "", "web runs without its VPN");
    shell.sh("docker exec web.1.logs rm /dev/shm/offline").ok();
    shell.soon(STATES, "web.1.web ready 1\nweb.1.logs ready 1\nweb.1.vpn ready 1");
}

#[test]
fn a_pod_waits_for_a_missing_image_and_starts_by_itself() {
    let Some(shell) = swarm(0) else { return };
    shell.sh(&format!("{TEMPLATE} --name side localhost:1/later sleep 1d")).ok();
    shell.sh(&format!("{CREATE} --name web -l skep.sidecars=side busybox sleep 1d")).ok();
    shell.soon("skep explain web", "waits for an image: No such image: localhost:1/later");
    shell.sh("docker tag busybox localhost:1/later").ok();
    shell.soon(STATES, "web.1.web ready 0");
    assert_eq!(shell.sh("docker service ps -q web").ok().lines().count(), 1);
}

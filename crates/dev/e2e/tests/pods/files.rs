//! Tests the manual's examples of tasks with several containers, with the stock docker CLI and with `skep deploy`.

use std::net::SocketAddr;
use std::time::Duration;

use skep_e2e::load::{Load, get_expecting};

use super::{STATES, swarm};

#[test]
fn a_stack_with_a_sidecar_loses_no_request_to_updates_and_an_unready_task_gets_none() {
    let Some(shell) = swarm(1) else { return };
    let deploy = |edit: &str| {
        shell.change(&format!(
            "sed '{edit}' $EXAMPLES/sidecar.yaml | docker stack deploy --resolve-image never -c - app"
        ))
    };
    let update = "docker service inspect -f '{{.UpdateStatus.Message}}' app_web";
    let servers = "echo $(for i in 1 2 3 4 5 6 7 8; do get http://web:8080/; done | sort -u | wc -l) answer";
    deploy("");
    shell.soon("docker service ls -f name=app_web", "2/2");
    shell.soon(servers, "2 answer");

    shell.sh("docker exec app_web.2.clock mv /site/index.html /site/away").ok();
    shell.soon("docker service ps --no-trunc app_web", "web fails its readiness probe: status 404");
    shell.soon(servers, "1 answer");
    shell.says("docker service ls -f name=app_web", "1/2");
    shell.sh("docker exec app_web.2 mv /site/away /site/index.html").ok();
    shell.soon(servers, "2 answer");
    shell.says(STATES, "app_web.2.web ready 0");

    let mesh = SocketAddr::new(shell.lab.address(1).parse().expect("an address"), 8080);
    let load = Load::start(2, Duration::from_millis(50), &[mesh], |host| get_expecting(host, "Hello"));
    deploy("s/Hello/Hello again/");
    shell.soon(update, "update completed");
    deploy("s/echo/false/");
    shell.soon(update, "rollback completed");
    shell.says("get http://web:8080/", "Hello again");
    let (answered, lost) = load.so_far();
    assert!(answered > 20 && lost.is_empty(), "{answered} answered, lost: {lost:?}");
}

#[test]
fn a_deploy_is_rolled_back_if_a_sidecar_crashes() {
    let Some(shell) = swarm(0) else { return };
    let deploy = "skep deploy -p app 2>&1";
    shell.sh(&format!("sed 's/replicas: 2/replicas: 1/' $EXAMPLES/sidecar.yaml >compose.yaml; {deploy}")).ok();
    let task = shell.sh("docker service ps -q app_web").ok();
    shell.says("sed -i 's/while :/exit 4; while :/' compose.yaml; skep stack plan -p app", "clock: command");
    shell.says(deploy, "clock exited with code 4");
    shell.soon("docker service ps -q -f desired-state=running app_web", &task);
    shell.says("get http://web:8080/", "Hello");
}

#[test]
fn a_service_in_the_network_of_another_has_its_hooks_and_its_data_follows_it() {
    let Some(shell) = swarm(1) else { return };
    let deploy = "skep deploy -f $EXAMPLES/vpn.yaml -p app --monitor 500ms 2>&1";
    assert!(shell.sh(deploy).ok().contains("web runs in the tasks of vpn"));
    shell.soon("get http://web:8080/", "prepared\nstarted");
    shell.says("docker exec app_vpn.1.web cat /etc/resolv.conf", "192.0.2.53");
    assert_eq!(shell.sh(&format!("({deploy}) >/dev/null; docker stack ps -q app")).ok().lines().count(), 1);
    shell.sh("skep node drain $(docker service ps --format '{{.Node}}' app_vpn)").ok();
    shell.soon("get http://web:8080/", "prepared\nstarted\nstopping\nprepared\nstarted");
    shell.change("docker service update -d --env-add NEW=1 app_vpn");
    shell.soon("get http://web:8080/ | grep -c started | sed s/^/starts:/", "starts:3");
}

#[test]
fn services_share_processes_memory_and_the_volumes_of_an_image() {
    let Some(shell) = swarm(1) else { return };
    shell.write("Dockerfile", "FROM busybox\nRUN mkdir /data; echo seeded >/data/file\nVOLUME /data\n");
    shell.write("motd", "shipped");
    shell.write(
        "compose.yaml",
        "services:
  db: { build: ., init: true, ipc: shareable, shm_size: 5m, command: sleep 7d }
  spy: { build: ., pid: 'service:db', ipc: 'service:db', command: sleep 1d, volumes: ['./motd:/motd:ro'] }
  reader: { image: busybox, init: true, volumes_from: ['db:ro'], command: sleep 1d, scale: 2 }
",
    );
    shell.sh("skep deploy -p app --monitor 500ms").ok();
    shell.sh("docker exec app_db.1 sh -c 'echo written | tee -a /data/file >/dev/shm/file'").ok();
    for (command, expected) in
        [("ps", "sleep 7d"), ("cat /dev/shm/file", "written"), ("df /dev/shm", "5120"), ("cat /motd", "shipped")]
    {
        shell.says(&format!("docker exec app_db.1.spy {command}"), expected);
    }
    shell.says("docker exec app_reader.2 cat /data/file", "seeded\nwritten");
    shell.sh("docker exec app_reader.1 touch /data/file").fails("Read-only");
}

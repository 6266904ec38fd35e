//! Tests of autoscaling by a service's HTTP traffic. This includes scaling an idle service to zero tasks, and starting
//! it again when a request arrives.

use std::io::{Read, Write};
use std::net::TcpStream;

use skep_e2e::{LATER, Lab, eventually};

use crate::automation::swarm::{DEPLOY, ECHO, Swarm, await_answers, get};

#[test]
fn the_count_follows_the_requests_and_neither_a_deploy_nor_a_leader_changes_it() {
    let Some(swarm) = Swarm::of(Lab::swarm(3, 1)) else { return };
    swarm.deploy("autoscaling", &[ECHO, ("0..10", "1..10"), ("\"20\"", "\"2\"")]);
    // Each client has one request in flight nearly all the time. It stays with one host, because the hosts measure at
    // different moments, and their sum must never exceed ten.
    let loads = [1, 2].map(|node| swarm.load(5, 0, &[node], |proxy| get(proxy, "/?wait=1500")));
    swarm.await_decision("app_web", "to 5: the load was");
    swarm.lab.await_running("app_web", 5);
    let decided = swarm.decisions("app_web", "");

    swarm.edit(
        "    labels:",
        "    environment: {NAME: two}\n    deploy: {update_config: {parallelism: 0}}\n    labels:",
    );
    swarm.sh(DEPLOY).ok();
    swarm.sh("skep rollback app").ok();
    swarm.change_leader();
    swarm.lab.lab(&["kill", "node4"]).ok();
    swarm.lab.await_node(1, 4, "Down");
    // The stock CLI waits for the present count, and does not store it.
    swarm.change("timeout 60 docker service update -q --label-add note=1 app_web");
    await_answers(&loads[0], 10);
    assert_eq!(swarm.decisions("app_web", ""), decided);
    assert_eq!(swarm.sh("docker service inspect -f '{{.Spec.Mode.Replicated.Replicas}}' app_web").ok(), "1");
    swarm.soon("docker service ls", "5/5");
    loads.iter().for_each(|load| assert_eq!(load.so_far().1, [""; 0]));

    drop(loads);
    swarm.change("docker service update -d --label-add skep.scale.cooldown=4s app_web");
    swarm.soon("docker service ls", "1/1");
}

#[test]
fn a_sleeping_service_starts_once_for_many_requests_and_a_websocket_keeps_it_awake() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 2)) else { return };
    swarm.deploy("autoscaling", &[ECHO, ("0..10", "0..1"), ("5m", "4s")]);
    swarm.await_decision("app_web", "to 0");
    swarm.soon("get http://web.test/health", "the service is asleep");
    let proxies = swarm.proxies(&[1, 2, 3]);
    let clients = Vec::from_iter(
        proxies.iter().copied().cycle().take(100).map(|proxy| std::thread::spawn(move || get(proxy, "/"))),
    );
    let mut socket = TcpStream::connect(proxies[1]).unwrap();
    socket.write_all(b"GET / HTTP/1.1\r\nHost: web.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n").unwrap();
    let mut status = [0; 12];
    socket.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 101");
    clients.into_iter().for_each(|client| client.join().unwrap().unwrap());

    // A service with twice the cooldown falls asleep meanwhile, and one grows by its CPU.
    let create = "docker service create -d --no-resolve-image --stop-grace-period 1s";
    let sleepy = "-l skep.http=http://idle.test -l skep.scale=0..1 -l skep.scale.cooldown=8s";
    let hungry = "--limit-cpu 0.05 -l skep.scale=1..2 -l skep.scale.cpu=0.005 -l skep.scale.warm-up=0s";
    swarm.sh(&format!("{create} --name idle {sleepy} skep/whoami")).ok();
    swarm.sh(&format!("{create} --name busy {hungry} busybox sh -c 'while :; do :; done'")).ok();
    swarm.await_decision("idle", "to 0");
    swarm.soon("skep explain busy", "needs more than the 2 tasks");
    assert_eq!(swarm.decisions("app_web", "Scaled").len(), 2);

    drop(socket);
    eventually(LATER, "it falls asleep", || swarm.decisions("app_web", "to 0").len() == 2);
    proxies.iter().for_each(|proxy| get(*proxy, "/").unwrap());
}

//! Tests of deploys with slow or busy nodes and registries. Slowness must not be mistaken for a missing image, and slow
//! work must stop when its client leaves.

use std::net::TcpListener;
use std::time::Duration;

use skep_e2e::build::Context;
use skep_e2e::shell::Shell;
use skep_e2e::{Following, Lab, Registry, SOON, busybox_tar};

use crate::deploy::project::{DEPLOY, Project, has, swarm};

/// Length of a stall or an outage. It is shorter than the time after which a slow node counts as down.
const STALL: Duration = Duration::from_secs(5);

fn compose(image: &str) -> String {
    format!("services: {{web: {{image: '{image}', command: sleep 1d, stop_grace_period: 0s}}}}")
}

#[test]
fn an_image_gets_its_pin_although_a_node_stalls_during_the_deploy() {
    let Some(shell) = swarm(1, 1) else { return };
    shell.sh("echo 'FROM busybox' | docker build -q -t app -").ok();
    let project = Project::new(&shell, "shop", &compose("app"));
    shell.lab.lab(&["pause", "node2"]).ok();
    let mut deploy = Following::start(shell.script(&format!("cd shop; {DEPLOY}")));
    std::thread::sleep(STALL);
    shell.lab.lab(&["resume", "node2"]).ok();
    assert_eq!(deploy.await_end(), 0, "{}", deploy.seen());
    has(&deploy.seen(), &["app:latest@"]);
    has(&project.deploy(0), &["Nothing"]);
}

#[test]
fn another_node_at_the_address_of_a_former_one_is_not_waited_for() {
    let Some(shell) = swarm(1, 1) else { return };
    let join = "docker -H $HOST2 swarm join --token $(docker swarm join-token -q worker) $NODE1:2377";
    shell.sh(&format!("docker -H $HOST2 swarm leave; {join}")).ok();
    let refusal = shell.sh(&format!("docker pull $NODE1:1/app@sha256:{}", "0".repeat(64))).fails("connection refused");
    assert!(!refusal.contains("may have the image"), "{refusal}");
}

/// The registry at `node1:5000` has the image `app`. The port 5001 is free for a proxy before it.
fn with_a_registry() -> Option<(Shell, Registry)> {
    let flags = ["--insecure-registry", "node1:5000", "--insecure-registry", "node1:5001"];
    let shell = Shell::of(Lab::up(&[&["--managers", "1", "--workers", "0", "--"], &flags[..]].concat()))?;
    let registry = Registry::start(&shell.lab);
    shell.lab.docker_with_input(1, &["import", "-", "node1:5000/app"], &busybox_tar()).ok();
    shell.sh("docker push node1:5000/app; docker rmi node1:5000/app").ok();
    Some((shell, registry))
}

/// The registry at `node1:5001` has the image `app`, and logs to `busy.log`.
fn with_a_busy_registry() -> Option<(Shell, Registry)> {
    let (shell, registry) = with_a_registry()?;
    // Each manifest fails for longer than one request is repeated, counted from the first request for it.
    let lines = [
        "bind :5001",
        "stick-table type string len 200 size 100 store gpt0",
        "http-request track-sc0 path",
        "http-request sc-set-gpt0(0) date(10) if { sc0_get_gpt0 eq 0 }",
        "http-request set-var(txn.now) date",
        "http-request return status 503 if { path_sub manifests } { sc0_get_gpt0,sub(txn.now) gt 0 }",
        "server registry 127.0.0.1:5000",
    ];
    shell.serve_haproxy(1, "busy", &lines);
    Some((shell, registry))
}

#[test]
fn a_deploy_outlasts_a_registry_that_is_busy_at_the_look_up_and_at_the_pull() {
    let Some((shell, _registry)) = with_a_busy_registry() else { return };
    Project::new(&shell, "shop", &compose("node1:5001/app")).deploy(0);
    shell.says("grep ' 503 ' busy.log", "/manifests/sha256:");
}

#[test]
fn an_unpushed_image_does_not_stand_in_for_that_of_a_busy_registry() {
    let Some((shell, _registry)) = with_a_registry() else { return };
    shell.serve_haproxy(1, "busy", &["bind :5001", "http-request return status 503"]);
    shell.sh("printf 'FROM node1:5000/app\\nENV UNPUSHED=1' | docker build -q -t node1:5001/app -").ok();
    Project::new(&shell, "shop", &compose("node1:5001/app"));
    shell.sh(&format!("cd shop; {DEPLOY}")).fails("cannot look up the image");
}

#[test]
fn a_build_outlasts_a_registry_that_is_busy_with_its_base_image() {
    let Some((shell, _registry)) = with_a_busy_registry() else { return };
    shell.sh("echo 'FROM node1:5001/app' | docker build -q -").ok();
    shell.says("grep ' 503 ' busy.log", "/manifests/latest");
}

#[test]
fn a_deploy_and_a_build_outlast_a_registry_that_restarts() {
    let Some((shell, _registry)) = with_a_registry() else { return };
    Project::new(&shell, "shop", &compose("node1:5001/app"));
    let commands = [format!("cd shop; {DEPLOY}"), "echo 'FROM node1:5001/app' | docker build -q -".to_owned()];
    let waiting = commands.map(|command| Following::start(shell.script(&command)));
    std::thread::sleep(STALL);
    shell.serve_haproxy(1, "restarted", &["bind :5001", "server registry 127.0.0.1:5000"]);
    shell.soon("docker service ls", "1/1");
    for mut command in waiting {
        assert_eq!(command.await_end(), 0, "{}", command.seen());
    }
}

#[test]
fn a_missing_image_is_reported_with_the_nodes_that_are_down() {
    let Some(shell) = swarm(1, 1) else { return };
    shell.lab.lab(&["kill", "node2"]).ok();
    shell.soon("docker node ls", "Down");
    Project::new(&shell, "shop", &compose("app"));
    shell.sh(&format!("cd shop; {DEPLOY}")).fails("A node that is down may have it: node2");
}

/// The plan waits for a server that never answers, which git would do for 30 s.
#[test]
fn a_plan_ends_when_its_client_leaves() {
    let Some(shell) = swarm(1, 0) else { return };
    let server = TcpListener::bind((shell.lab.machine_address(), 0)).unwrap();
    let plan = format!("exec $SKEP stack plan -p shop --git http://{}/shop#main", server.local_addr().unwrap());
    let client = Following::start(shell.script(&plan));
    let (mut from_git, _) = server.accept().unwrap();
    drop(client);
    from_git.set_read_timeout(Some(SOON)).unwrap();
    std::io::copy(&mut from_git, &mut std::io::sink()).expect("git is ended");
}

#[test]
fn a_build_outlasts_a_registry_that_is_busy_with_its_push() {
    let Some((shell, _registry)) = with_a_busy_registry() else { return };
    let context = Context::buildkit(&shell.lab);
    context.write("Dockerfile", "FROM scratch\nCOPY f /");
    context.docker("build --push -t node1:5001/pushed .").ok();
    shell.says("grep ' 503 ' busy.log", "/pushed/manifests/latest");
}

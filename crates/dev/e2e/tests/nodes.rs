//! Tests of promoting, demoting, removing and losing managers, with the docker CLI.

use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use skep_e2e::{LATER, Lab, eventually, skep_binary};

/// MANAGER STATUS of a node, as the manager `asked` shows it.
fn status(lab: &Lab, asked: usize, node: &str) -> String {
    let filter = format!("name={node}");
    lab.docker_words(asked, &["node", "ls", "--filter", &filter, "--format", "{{.ManagerStatus}}"]).stdout.trim().into()
}

fn await_status(lab: &Lab, asked: usize, node: &str, wanted: &str) {
    eventually(LATER, &format!("node{asked} shows {node} as '{wanted}'"), || status(lab, asked, node) == wanted);
}

#[test]
fn workers_become_managers_and_managers_workers() {
    let lab = Lab::swarm(1, 2);
    lab.give_whoami();
    eventually(LATER, "all are ready", || {
        lab.docker_words(1, &["node", "ls", "--format", "{{.Status}}"]).stdout == "Ready\nReady\nReady\n"
    });
    assert_eq!(
        lab.docker(1, "node promote node2 node3").ok(),
        "Node node2 promoted to a manager in the swarm.\nNode node3 promoted to a manager in the swarm."
    );
    for node in ["node2", "node3"] {
        await_status(&lab, 1, node, "Reachable");
    }
    assert!(lab.docker(1, "node promote node2").ok().ends_with(" is already a manager."));
    // conformance: works | any manager serves the docker CLI: writes are forwarded to the leader
    eventually(LATER, "the new manager answers", || status(&lab, 2, "node1") == "Leader");
    lab.docker(2, "service create --detach --name web --replicas 3 skep/whoami").ok();
    assert!(lab.docker(2, "service ls").ok().contains("web"));
    lab.await_running("web", 3);
    eventually(LATER, "logs through a follower", || lab.docker(3, "service logs web").code == 0);
    assert_eq!(lab.docker(3, "info --format {{.Swarm.Managers}}/{{.Swarm.Nodes}}").ok(), "3/3");
    let inspected =
        lab.docker(2, "node inspect node1 --format {{.ManagerStatus.Leader}}/{{.ManagerStatus.Reachability}}");
    assert_eq!(inspected.ok(), "true/reachable");

    // Demote the leader through another manager.
    assert_eq!(lab.docker(2, "node demote node1").ok(), "Manager node1 demoted in the swarm.");
    eventually(LATER, "node1 is a worker", || {
        lab.docker(1, "info --format {{.Swarm.ControlAvailable}}").ok() == "false"
    });
    lab.docker(1, "node ls").fails("Worker nodes can't be used to view or modify cluster state");
    await_status(&lab, 2, "node1", "");
    // The node may be storing its new certificate at this moment.
    lab.change(3, "node promote node1");
    await_status(&lab, 2, "node1", "Reachable");
    lab.await_running("web", 3);
    // conformance: works | docker node rm of a manager is refused until it is demoted
    lab.docker(2, "node rm --force node1").fails("must be demoted to worker before removal");
}

#[test]
fn managers_can_leave_and_lost_ones_are_reported() {
    let lab = Lab::swarm(3, 0);
    lab.give_whoami();
    // This also holds for a manager that has only just joined.
    lab.docker(3, "swarm leave").fails("The only way to restore a swarm that has lost consensus");
    lab.docker(1, "service create --detach --name web --replicas 3 skep/whoami").ok();
    lab.await_running("web", 3);
    // conformance: works | docker swarm leave on a manager warns, also about the loss of the quorum
    lab.docker(3, "swarm leave").fails("The only way to restore a swarm that has lost consensus");
    lab.docker(3, "swarm leave --force").ok();
    if lab.is_dockerd() {
        lab.docker(1, "node demote node3").ok();
    }
    eventually(LATER, "it has left", || status(&lab, 1, "node3").is_empty());
    // conformance: differs | docker swarm leave --force on a manager | removes it from the quorum; Docker counts it until it is demoted
    eventually(LATER, "it may be removed", || lab.docker(1, "node rm node3").code == 0);
    lab.docker(1, "swarm leave")
        .fails("Removing this node leaves 1 managers out of 2. Without a Raft quorum your swarm will be inaccessible.");

    // conformance: works | docker node ls, ps when a manager is lost: Down, Unreachable
    lab.lab(&["kill", "node2"]).ok();
    await_status(&lab, 1, "node2", "Unreachable");
    if lab.is_dockerd() {
        return;
    }
    // conformance: differs | a manager without a quorum | reads still work; refused writes name the missing managers
    let refused = lab.docker(1, "service create --detach --name more skep/whoami");
    let told = refused.fails("The swarm does not have a leader.");
    assert!(told.contains("Not reached from node1: node2 ("), "{told}");
    assert!(lab.docker(1, "service ls").ok().contains("web"));
    lab.docker(1, "node ps node2").ok();
    lab.lab(&["start", "node2"]).ok();
    eventually(LATER, "writes go on", || lab.docker(1, "service create --detach --name more skep/whoami").code == 0);
    lab.await_running("more", 1);
    lab.await_running("web", 3);
}

/// Longer than a host with a killed daemon is waited for.
const AWAY: Duration = Duration::from_secs(6);

#[test]
fn a_daemon_that_is_stopped_in_order_keeps_its_tasks() {
    if skep_e2e::is_dockerd() {
        return;
    }
    let folder = tempfile::tempdir().expect("a folder");
    let start = folder.path().join("start");
    // As with a unit that an upgrade stops and starts again later.
    let script = format!(
        "#!/bin/sh\nwhile :; do {} daemon \"$@\"; while [ -e /run/upgrading ]; do sleep 0.1; done; done\n",
        skep_binary().display()
    );
    std::fs::write(&start, script).expect("a script");
    std::fs::set_permissions(&start, std::fs::Permissions::from_mode(0o755)).expect("it can be run");
    let lab = Lab::up(&["--managers", "1", "--workers", "2", "--daemon", start.to_str().expect("a plain path")]);
    lab.give_busybox();
    lab.docker(1, "service create --detach --name web --replicas 3 busybox sleep 100000").ok();
    lab.await_running("web", 3);
    // All tasks that ever existed. Moving one would create another.
    let tasks = || lab.docker(1, "service ps -q --no-trunc web").ok();
    let before = tasks();
    let state = || lab.docker_words(1, &["node", "inspect", "--format", "{{.Status.State}}", "node2"]).ok();

    lab.on(2, &["sh", "-c", "touch /run/upgrading; kill $(cat /run/skep.pid)"]).ok();
    eventually(LATER, "the manager misses the daemon", || state() != "ready");
    let since = Instant::now();
    while since.elapsed() < AWAY {
        assert_ne!(state(), "down", "after {:?}", since.elapsed());
        std::thread::sleep(Duration::from_millis(200));
    }
    lab.on(2, &["rm", "/run/upgrading"]).ok();
    eventually(LATER, "the host is back", || state() == "ready");
    assert_eq!(tasks(), before);
}

#[test]
fn a_lone_manager_whose_saved_list_of_managers_lacks_itself_runs_tasks() {
    let lab = Lab::swarm(1, 0);
    if lab.is_dockerd() {
        return;
    }
    // That is what a stop leaves right after this node was promoted and the other manager demoted.
    lab.lab(&["kill", "node1"]).ok();
    let path = lab.data_root(1).join("swarm/state.json");
    let saved = std::fs::read(&path).expect("the node's state");
    let mut state: serde_json::Value = serde_json::from_slice(&saved).expect("JSON");
    state["managers"].as_array_mut().expect("a list").clear();
    std::fs::write(&path, state.to_string()).expect("the state is written");
    lab.lab(&["start", "node1"]).ok();
    eventually(LATER, "it takes a service", || lab.docker(1, "service create -d --name web skep/whoami").code == 0);
    lab.await_running("web", 1);
}

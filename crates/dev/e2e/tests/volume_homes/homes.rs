//! Tests that a task runs on the node that has its volume's data, or waits for that node. The task gets an empty volume
//! instead only if a user asks for that.

use skep_e2e::{LATER, eventually};

use crate::volume_homes::swarm::{Swarm, other};

/// Adds a line to the file `starts` at each start.
const COUNTS_STARTS: &str = "--stop-signal KILL busybox sh -c 'echo start >>/data/starts; exec sleep 1d'";

#[track_caller]
fn await_starts(swarm: &Swarm, host: usize, volume: &str, expected: usize) {
    let file = swarm.lab.volume_data(host, volume).join("starts");
    eventually(LATER, &format!("{expected} starts on node{host}"), || {
        std::fs::read_to_string(&file).is_ok_and(|starts| starts.lines().count() == expected)
    });
}

#[track_caller]
fn remove_service(swarm: &Swarm, host: usize) {
    swarm.sh("docker service rm db").ok();
    eventually(LATER, "its containers are gone", || swarm.lab.docker(host, "ps --all --quiet").ok().is_empty());
}

#[test]
fn a_task_waits_for_its_home_and_returns_to_its_data() {
    let Some(swarm) = Swarm::start(&[]) else { return };
    let lab = &swarm.lab;
    swarm.create("db", "rows", COUNTS_STARTS);
    let home = swarm.host_of("db");
    let (host, waits) = (format!("node{home}"), format!("the volume rows is on node{home}, which is down"));
    await_starts(&swarm, home, "rows", 1);

    // conformance: differs | docker service with a volume, node down | the task waits for its data, and does not start empty elsewhere
    lab.lab(&["partition", &host]).ok();
    swarm.soon("skep explain db", &waits);
    lab.lab(&["heal"]).ok();
    swarm.await_on("db", home);
    await_starts(&swarm, home, "rows", 1);

    lab.lab(&["kill", &host]).ok();
    swarm.soon("skep explain db", &waits);
    lab.lab(&["start", &host]).ok();
    await_starts(&swarm, home, "rows", 2);

    // The scheduler would prefer the other worker, which has no task.
    remove_service(&swarm, home);
    swarm.create("ballast", "unrelated", &format!("--constraint node.hostname=={host} {COUNTS_STARTS}"));
    swarm.await_on("ballast", home);
    swarm.create("db", "rows", COUNTS_STARTS);
    await_starts(&swarm, home, "rows", 3);

    // The host has a new node id after this, and is known by its marker.
    let token = swarm.sh("docker swarm join-token --quiet worker").ok();
    lab.docker(home, "swarm leave --force").ok();
    swarm.soon("skep explain db", &waits);
    lab.docker(home, &format!("swarm join --token {token} {}:2377", lab.address(1))).ok();
    await_starts(&swarm, home, "rows", 4);
    assert!(!swarm.has_volume(other(home), "rows"));
}

#[test]
fn a_task_starts_empty_only_after_a_user_gave_its_data_up() {
    let Some(swarm) = Swarm::start(&[]) else { return };
    let create = || swarm.create("db", "rows", &format!("--constraint node.hostname==node2 {COUNTS_STARTS}"));
    create();
    await_starts(&swarm, 2, "rows", 1);

    // conformance: differs | docker volume prune | a volume with a home stays, also when no container uses it
    remove_service(&swarm, 2);
    // Before API 1.42, which has `--all`, named volumes are pruned as well.
    swarm.lab.docker(2, "volume create unmarked").ok();
    swarm.lab.docker(2, if swarm.lab.speaks(42) { "volume prune --force --all" } else { "volume prune --force" }).ok();
    assert_eq!(swarm.lab.docker(2, "volume ls --quiet").ok(), "rows");

    let (folder, away) = (swarm.volumes(2).join("rows"), swarm.lab.data_root(2).join("away"));
    std::fs::rename(&folder, &away).expect("the folder moves");
    swarm.lab.kill_daemon(2);
    create();
    swarm.soon("docker service ps --no-trunc db", "the data of the volume rows is missing on this node");
    swarm.await_volume("rows", 2, "missing");
    assert!(!folder.exists());
    std::fs::rename(&away, &folder).expect("the folder moves back");
    await_starts(&swarm, 2, "rows", 2);

    remove_service(&swarm, 2);
    std::fs::remove_dir_all(swarm.lab.volume_data(2, "rows")).expect("the data is deleted");
    create();
    swarm.soon("docker service ps --no-trunc db", "skep volume forget rows");
    assert!(!swarm.lab.volume_data(2, "rows").exists());
    swarm.sh("skep volume forget --force rows").ok();
    await_starts(&swarm, 2, "rows", 1);

    remove_service(&swarm, 2);
    swarm.lab.docker(2, "volume rm rows").ok();
    create();
    await_starts(&swarm, 2, "rows", 1);
    swarm.await_volume("rows", 2, "ready");
}

#[test]
fn a_volume_with_the_scope_node_stays_behind() {
    let Some(swarm) = Swarm::start(&[]) else { return };
    swarm.create("web", "cache", &format!("--label skep.volume.scope=node {COUNTS_STARTS}"));
    let first = swarm.host_of("web");
    await_starts(&swarm, first, "cache", 1);
    swarm.lab.change(1, &format!("node update --availability drain node{first}"));
    await_starts(&swarm, other(first), "cache", 1);
    assert!(swarm.has_volume(first, "cache"));
    assert_eq!(swarm.sh("skep volume ls --format '{{.Name}}'").ok(), "");
}

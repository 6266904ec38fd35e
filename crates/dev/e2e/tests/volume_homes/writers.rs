//! Tests of standalone containers (`docker run`) that mount a service's volume.
//!
//! A one-off tool may use the volume, but a second long-running writer is refused. On a host that lacks the volume's
//! data, the error names the node that has the data.

use crate::volume_homes::swarm::Swarm;

const SLEEPS: &str = "--stop-signal KILL busybox sleep 1d";
const COMPOSE: &str = "DOCKER_HOST=$HOST2 $SKEP_COMPOSE_ORACLE -p old";
const PROJECT: &str = "
services:
  db: {image: busybox, command: sleep 2d, stop_signal: KILL, restart: always, volumes: ['rows:/data']}
volumes: {rows: {name: rows}}
";

#[test]
fn a_task_and_a_plain_server_exclude_each_other_in_either_order_and_on_every_host() {
    let Some(swarm) = Swarm::start(&[]) else { return };
    let lab = &swarm.lab;
    swarm.write("compose.yaml", PROJECT);
    swarm.sh(&format!("{COMPOSE} up --detach && {COMPOSE} exec -T db touch /data/orders")).ok();
    let in_the_way = "the container old-db-1 on node2 writes to the volume rows";
    swarm.sh("skep deploy -p shop").fails(in_the_way);
    assert_eq!(swarm.sh("docker service ls --quiet").ok(), "");
    swarm.create("db", "rows", SLEEPS);
    swarm.soon("skep explain db", in_the_way);
    swarm.soon("docker service ps --format '{{.CurrentState}}' db", "Ready");
    lab.docker(2, "stop old-db-1").ok();
    swarm.await_on("db", 2);

    let taken = "the service db writes to the volume rows";
    swarm.sh(&format!("{COMPOSE} up --detach")).fails(taken);
    swarm.sh(&format!("{COMPOSE} run -T --rm db true")).fails(taken);
    lab.docker(2, &format!("run --detach -v rows:/data {SLEEPS}")).fails(taken);
    let task = lab.docker(2, "ps --quiet").ok();
    for flags in [
        "-v rows:/data",
        &format!("--volumes-from {task}"),
        "--restart on-failure -v rows:/data:ro",
        "--restart on-failure -v rows:/data --label skep.volume.unguarded=rows",
    ] {
        assert_eq!(lab.docker(2, &format!("run {flags} busybox ls /data")).ok(), "orders");
    }

    // The restart policy acts before the host has heard of its swarm.
    lab.lab(&["kill", "node2"]).ok();
    lab.lab(&["start", "node2"]).ok();
    swarm.soon(
        "docker -H $HOST2 inspect --format '{{.State.Status}} {{.State.Error}}' old-db-1",
        &format!("restarting {taken}"),
    );
    swarm.soon("docker exec db.1 ls /data", "orders");

    swarm.sh("skep volume move rows node3").ok();
    swarm.await_on("db", 3);
    swarm.sh("skep volume undo rows").fails("lacks all later writes");
    for host in [1, 2] {
        lab.docker(host, "volume create rows").ok();
        lab.docker(host, "run --rm -v rows:/data:ro busybox ls /data").fails("the volume rows is on node3");
        assert!(!swarm.has_volume(host, "rows"));
    }

    let mount = "--mount type=bind,src=$PWD/files,dst=/files";
    swarm.sh("mkdir files").ok();
    swarm.create("files", "rows", &format!("--label skep.volume.folders=$PWD/files {mount} {SLEEPS}"));
    swarm.await_on("files", 3);
    let run = format!("run --restart on-failure {mount} busybox true");
    swarm.sh(&format!("docker -H $HOST3 {run}")).fails("the service files writes to the folder");
    swarm.sh(&format!("docker -H $HOST2 {run}")).fails("/files is on node3");
}

//! Tests that the nodes are searched for a task's existing data before an empty volume is created.

use crate::volume_homes::swarm::Swarm;

const SHOP: &str = r#"
x-task: &task { image: busybox, pull_policy: never, init: true, command: sleep 600 }
services:
  folder: { <<: *task, volumes: ["${DISK}/folder:/data"], deploy: { placement: { constraints: [node.role == worker] } } }
  external: { <<: *task, volumes: ["orders:/data"] }
  anonymous: { <<: *task, volumes: [/data] }
volumes: { orders: { external: true } }
"#;
/// The labels that `docker compose up` gives to a container.
const OF_COMPOSE: &str = "-l com.docker.compose.project=shop -l com.docker.compose.service=anonymous \
    -l com.docker.compose.container-number=1";
const FILL: &str = "busybox sh -c 'echo kept >/data/rows'";
const IDLE: &str = "--stop-signal KILL busybox sleep 600";

#[test]
fn tasks_find_the_data_that_nodes_had_before_and_none_starts_without_it() {
    let Some(swarm) = Swarm::start(&[]) else { return };
    swarm
        .sh("mkdir disk; for n in 1 2 3; do skep lab exec --name $LAB node$n -- mount -t tmpfs own $PWD/disk; done")
        .ok();
    // The first host is drained, so its volumes have to move.
    swarm.sh(&format!("docker run --rm -v orders:/data {FILL}")).ok();
    swarm.sh(&format!("docker run --name old {OF_COMPOSE} -v /data {FILL}; docker rm old")).ok();
    for source in ["$PWD/disk/folder", "$PWD/disk/bound", "media"] {
        swarm.sh(&format!("DOCKER_HOST=$HOST3 docker run --rm -v {source}:/data {FILL}")).ok();
    }
    swarm.create("reader", "media,readonly", &format!("--replicas 2 {IDLE}"));
    swarm.create("bound", "$PWD/disk/bound,type=bind", &format!("--mount dst=/data/inner {IDLE}"));
    swarm.write("compose.yaml", SHOP);
    swarm.sh("export DISK=$PWD/disk; skep deploy -p shop --monitor 0s").ok();
    for task in ["reader.1", "reader.2", "bound.1", "shop_folder.1", "shop_external.1", "shop_anonymous.1"] {
        swarm.soon(&format!("docker exec {task} cat /data/rows"), "kept");
    }
    swarm.soon("skep explain bound", "/data/inner are in an anonymous volume");

    swarm.change("docker service scale --detach shop_external=2");
    swarm.soon("docker service ps --no-trunc shop_external", "shop_external.1 writes to the volume orders");

    swarm.lab.change(1, "node update --availability drain node3");
    swarm.soon("docker service ps --no-trunc shop_folder", "disk/folder stays on its host");
    swarm.soon("docker service ps --no-trunc bound", "disk/bound has its files on node3");
    swarm.sh("docker node rm node3").fails("disk/bound");
}

#[test]
fn a_task_does_not_start_on_the_mount_point_of_a_missing_disk() {
    let Some(swarm) = Swarm::start(&[]) else { return };
    let on_home = |command: &str| swarm.sh(&format!("skep lab exec --name $LAB node2 -- {command}")).ok();
    swarm.sh("mkdir -p mnt disk/db; echo kept >disk/db/rows").ok();
    on_home("mount --bind $PWD/disk $PWD/mnt");
    let task = "image: busybox, pull_policy: never, init: true, command: sleep 600";
    let restart = "deploy: { restart_policy: { delay: 500ms } }";
    swarm.write(
        "compose.yaml",
        &format!("services: {{ db: {{ {task}, {restart}, volumes: ['${{DISK}}/db:/data'] }} }}"),
    );
    swarm.sh("export DISK=$PWD/mnt; skep deploy -p shop --monitor 0s").ok();
    let lose_disk = || {
        on_home("umount --lazy $PWD/mnt");
        swarm.sh("docker -H $HOST2 kill $(docker -H $HOST2 ps --quiet)").ok();
    };
    lose_disk();
    swarm.soon("docker service ps --no-trunc shop_db", "its disk is not mounted at");
    on_home("mount --bind $PWD/disk $PWD/mnt");
    swarm.soon("docker exec shop_db.1 cat /data/rows", "kept");

    lose_disk();
    let errors = swarm.sh("docker service ps --no-trunc shop_db").ok();
    on_home(errors.split('`').nth(1).expect("the way to start empty"));
    swarm.soon("docker exec shop_db.1 test ! -e /data/rows && echo empty", "empty");
}

//! The nodes are asked for a task's data before anything is created.

use crate::swarm::Swarm;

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
    swarm.soon("skep service explain bound", "/data/inner are in an anonymous volume");

    swarm.change("docker service scale --detach shop_external=2");
    swarm.soon("docker service ps --no-trunc shop_external", "shop_external.1 writes to the volume orders");

    swarm.lab.change(1, "node update --availability drain node3");
    swarm.soon("docker service ps --no-trunc shop_folder", "disk/folder stays on its host");
    swarm.soon("docker service ps --no-trunc bound", "disk/bound has its files on node3");
    swarm.sh("docker node rm node3").fails("disk/bound");
}

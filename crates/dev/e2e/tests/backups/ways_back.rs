//! Tests of returning a volume to an earlier state, from a backup or from an old copy on a node's disk.
//!
//! skep must notice when a host has newer data than the backup. It must not replace a file while a program has the file
//! open.

use skep_e2e::Lab;

use crate::backups::swarm::Swarm;
use crate::deploy::project::{Project, has};

/// The service keeps its file open.
const SHOP: &str = "
services:
  db: {image: busybox, init: true, command: sh -c 'exec sleep 1d 3>>/data/rows', volumes: ['data:/data']}
volumes: {data: }
";

#[test]
fn one_list_has_snapshots_and_copies_and_one_command_goes_back_to_each() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.set_target("$PWD/target --schedule @yearly");
    let shop = Project::new(&swarm, "shop", SHOP);
    shop.deploy(0);
    for day in ["monday", "tuesday"] {
        shop.inside("db", &format!("echo {day} >/data/rows"));
        shop.exits(0, "skep backup now");
    }
    shop.inside("db", "echo friday >/data/rows");
    let oldest = |kind: &str| format!("$(skep volume history data | awk '$2 == \"{kind}\" {{ print $1 }}' | tail -1)");

    has(&shop.exits(1, &format!("skep volume undo data {}", oldest("snapshot"))), &["a NEWER state", "--yes"]);
    shop.exits(0, &format!("skep volume undo --yes data {}", oldest("snapshot")));
    swarm.soon("docker exec shop_db.1 cat /data/rows", "monday");
    // A recovery now must give what runs now.
    swarm.soon("skep backup cat shop_data rows", "monday");
    shop.exits(0, &format!("skep volume undo data {}", oldest("copy")));
    swarm.soon("docker exec shop_db.1 cat /data/rows", "friday");
    has(&shop.exits(1, "skep volume undo data 12345678"), &["skep volume history"]);

    // Without `init`, the program ignores SIGTERM, so its task outlasts the service.
    let slow = "--no-resolve-image --stop-grace-period 3s --mount src=spare,dst=/data busybox sleep 1d";
    swarm.sh(&format!("docker service create -d --name slow {slow}")).ok();
    swarm.lab.await_running("slow", 1);
    swarm.sh("docker service rm slow; skep volume rm --yes spare").ok();
}

#[test]
fn a_file_is_replaced_only_while_no_program_has_it_open() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.set_target("$PWD/target");
    let shop = Project::new(&swarm, "shop", SHOP);
    shop.deploy(0);
    shop.inside("db", "echo saved >/data/rows");
    shop.exits(0, "skep backup now; echo local >rows");
    let replacements = [("skep cp rows db:/data/rows", "local"), ("skep backup restore -y data --path rows", "saved")];
    for (command, _) in replacements {
        has(&shop.exits(1, command), &["the program sleep has", "skep stop"]);
    }
    shop.sh("docker cp rows shop_db.1:/data").fails("the program sleep has");
    shop.exits(0, "skep stop");
    for (command, text) in replacements {
        shop.exits(0, command);
        assert_eq!(shop.sh("skep cp db:/data/rows got; cat got").ok(), text);
    }
}

#[test]
fn a_worker_that_replaces_its_manager_keeps_its_newer_data() {
    let Some(mut swarm) = Swarm::of(Lab::swarm(1, 1)) else { return };
    swarm.set_target("$PWD/target --schedule @yearly");
    swarm.create("db", "data", "--constraint node.role==worker busybox sleep 1d");
    let write = |text: &str| format!("docker exec db.1 sh -c 'echo {text} >/data/rows'");
    swarm.sh(&format!("{}; skep backup now; {}", write("monday"), write("friday"))).ok();
    swarm.lab.lab(&["kill", "node1"]).ok();
    let host = format!("unix://{}", swarm.lab.socket(2));
    swarm.export("DOCKER_HOST", &host);
    let recover = "skep backup recover $PWD/target --recovery-key-file key --advertise-addr $NODE2 --production";
    swarm.says(&format!("docker swarm leave --force; {recover}"), "data keeps the data that this host has");
    swarm.soon("docker exec db.1 cat /data/rows", "friday");
    swarm.soon("skep backup cat data rows", "friday");
}

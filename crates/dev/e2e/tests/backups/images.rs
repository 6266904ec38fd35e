//! Tests that backups keep the images which are in no registry.

use skep_e2e::Lab;

use crate::backups::swarm::Swarm;

#[test]
fn an_imported_image_stays_in_the_backups_after_its_first_node_was_removed() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 2)) else { return };
    swarm.set_target("$PWD/target --keep last=1");
    // The images come after their services, so the swarm has not pinned them to an id. Only node3 has the images. The
    // manager then borrows one, and the other worker borrows the other.
    let places = [("on-manager", "node1"), ("on-worker", "node2")];
    swarm.sh("docker node update --label-add skep.builder=true node3").ok();
    for (image, node) in places {
        let create = format!("docker service create -d --no-resolve-image --name {image} --init");
        swarm.sh(&format!("{create} --constraint node.hostname=={node} {image} sleep 1d")).ok();
        swarm
            .sh(&format!("docker -H $HOST3 commit -c 'ENV NAME={image}' $(docker -H $HOST3 create busybox) {image}"))
            .ok();
    }
    for (service, _) in places {
        swarm.lab.await_running(service, 1);
    }
    let plan = "skep backup now; skep backup recover $PWD/target --recovery-key-file key --dry-run";
    swarm.says(plan, "that no registry has: 2 ");

    swarm.lab.lab(&["kill", "node3"]).ok();
    swarm.sh("docker node rm --force node3").ok();
    swarm.says(plan, "that no registry has: 2 ");
}

#[test]
fn an_image_that_only_its_container_still_names_is_saved() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 2)) else { return };
    swarm.sh("docker node update --label-add skep.builder=true node3").ok();
    swarm.sh("docker service create -d --no-resolve-image --name web --init --constraint node.hostname==node2 app sleep 1d").ok();
    swarm.sh("docker -H $HOST3 commit -c 'ENV NAME=app' $(docker -H $HOST3 create busybox) app").ok();
    swarm.lab.await_running("web", 1);
    swarm.lab.lab(&["kill", "node3"]).ok();
    swarm.sh("docker node rm --force node3").ok();

    swarm.set_target("$PWD/target");
    let plan = "skep backup now; skep backup recover $PWD/target --recovery-key-file key --dry-run";
    swarm.says(plan, "that no registry has: 1 ");
}

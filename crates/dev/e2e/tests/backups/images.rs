//! Tests that backups keep the images which are in no registry.

use skep_e2e::Lab;

use crate::backups::swarm::Swarm;

#[test]
fn an_imported_image_stays_in_the_backups_after_its_first_node_was_removed() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 2)) else { return };
    swarm.set_target("$PWD/target --keep last=1");
    // Only node3 has the images. The manager then gets a copy of one, and the other worker a copy of the other.
    for (image, node) in [("on-manager", "node1"), ("on-worker", "node2")] {
        let import =
            format!("docker -H $HOST3 commit -c 'ENV NAME={image}' $(docker -H $HOST3 create busybox) {image}");
        let create = format!("docker service create -q --no-resolve-image --name {image} --init");
        swarm.sh(&format!("docker node update --label-add skep.builder=true node3; {import}")).ok();
        swarm.sh(&format!("{create} --constraint node.hostname=={node} {image} sleep 1d")).ok();
    }
    let plan = "skep backup now; skep backup recover $PWD/target --recovery-key-file key --dry-run";
    swarm.says(plan, "that no registry has: 2 ");

    swarm.lab.lab(&["kill", "node3"]).ok();
    swarm.sh("docker node rm --force node3").ok();
    swarm.says(plan, "that no registry has: 2 ");
}

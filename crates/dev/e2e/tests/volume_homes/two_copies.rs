//! Tests that hosts without DRBD refuse a replicated volume. The tests of working replication need virtual machines.

use crate::volume_homes::swarm::Swarm;

const PROJECT: &str = "
services:
  db: {image: busybox, command: sleep 1d, volumes: ['rows:/data']}
volumes: {rows: {labels: {skep.volume.copies: '2'}}}
";

#[test]
fn two_copies_are_refused_without_drbd_and_the_refusal_names_the_package() {
    let Some(swarm) = Swarm::start(&[]) else { return };
    // This machine may have DRBD.
    let hide = "if program=$(command -v drbdsetup); then mount --bind /dev/null $program; fi";
    for host in 1..=swarm.lab.size() {
        swarm.lab.on(host, &["sh", "-ec", hide]).ok();
    }
    swarm.write("compose.yaml", PROJECT);
    let label = "--label skep.volume.copies=2";
    let create =
        format!("docker service create --detach --no-resolve-image {label} --mount src=rows,dst=/data busybox");
    swarm.soon(&format!("{create} 2>&1"), "drbd-utils");
    swarm.sh("skep deploy -p shop").fails("drbd-utils");
    swarm.sh("docker stack deploy --detach --resolve-image never -c compose.yaml bank").fails("drbd-utils");
    swarm.sh(&format!("docker volume create {label} rows")).fails("put it on the service");
    assert_eq!(swarm.sh("docker service ls --quiet").ok(), "");
}

//! Tests of the backups of volumes that no service has: those of plain containers, and each host's own copies.

use skep_e2e::Lab;

use crate::backups::swarm::Swarm;

#[test]
fn the_volume_of_a_plain_container_and_each_hosts_own_copy_come_back() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 1)) else { return };
    swarm.put_target_on_other_disk();
    swarm.set_target("$PWD/target --schedule @yearly");
    swarm.sh("docker volume create --label com.docker.compose.project=wiki pages").ok();
    swarm.sh("docker run -d --name wiki --init -v pages:/data busybox sleep 1d").ok();
    swarm.sh("docker exec wiki sh -c 'echo monday >/data/rows'").ok();
    for host in ["1", "2"] {
        swarm
            .sh(&format!("docker -H $HOST{host} run --rm -v cache:/data busybox sh -c 'echo of {host} >/data/rows'"))
            .ok();
    }
    swarm.await_status("cache@node2 pending @yearly");
    swarm.sh("skep backup now").ok();
    for name in ["pages", "cache@node1", "cache@node2"] {
        swarm.await_status(&format!("{name} protected @yearly"));
    }

    swarm.sh("skep backup restore --yes cache").fails("own copy: cache@node1, cache@node2");
    swarm.sh("skep backup restore --yes cache@node2").fails("--as NAME");
    swarm.sh("skep backup restore --yes cache@node2 --as rescued --node node1").ok();
    swarm.says("docker run --rm -v rescued:/data busybox cat /data/rows", "of 2");
    swarm.sh("skep backup policy cache --schedule off").ok();
    swarm.await_status("cache@node1 off ");

    swarm.sh("docker exec wiki rm /data/rows; skep backup restore --yes pages").fails("stop it");
    swarm.sh("docker stop wiki; skep backup restore --yes pages; docker start wiki").ok();
    swarm.says("docker exec wiki cat /data/rows", "monday");
    swarm.says("docker volume ls -q --filter label=com.docker.compose.project=wiki", "pages");
}

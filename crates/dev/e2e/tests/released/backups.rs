//! Tests that this build can recover from, restore from and add to the backups that earlier releases have written.

use skep_e2e::{LATER, Lab, eventually};

use crate::backups::swarm::Swarm;
use crate::released::hosts::{FOURTH, SECOND, THIRD, Upgrade, is_converted, new_program, released};

#[test]
fn the_repositories_of_a_release_are_recovered_restored_and_continued() {
    recover_restore_and_continue(SECOND);
}

#[test]
fn the_repositories_of_the_third_release_are_recovered_restored_and_continued() {
    recover_restore_and_continue(THIRD);
}

#[test]
fn the_repositories_of_the_last_release_are_recovered_restored_and_continued() {
    recover_restore_and_continue(FOURTH);
}

fn recover_restore_and_continue(release: &str) {
    let Some((hosts, lab)) = Upgrade::with_size(release, 1, 0) else { return };
    let Some(mut swarm) = Swarm::of(lab) else { return };
    swarm.export("OLD", &released(release).to_string_lossy());
    swarm.put_target_on_other_disk();
    swarm.create("db", "data", "--label 'skep.backup=0 0 29 2 *' busybox sleep 1d");
    swarm.sh("docker exec $(docker ps -q) sh -c 'echo monday >/data/rows'").ok();
    swarm.sh("$OLD backup-target set $PWD/target --keep last=2 >key; $OLD volume backup data").ok();
    swarm.await_upkeep("data");

    // Release 0.2.0 saved no images.
    let spare = Lab::hosts(1);
    spare.give_busybox();
    let recover =
        format!("skep backup recover $PWD/target --recovery-key-file key --advertise-addr {}", spare.address(1));
    swarm.says(
        &format!("export DOCKER_HOST=unix://{}; {recover}; docker exec db.1 cat /data/rows", spare.socket(1)),
        "monday",
    );

    hosts.install(&swarm.lab, 1, &new_program());
    eventually(LATER, "the swarm is converted", || is_converted(&swarm.lab, 1));
    swarm.await_status("data protected 0 0 29 2 *");
    let old = swarm.snapshots("data").remove(0);
    swarm
        .soon("docker exec db.1 sh -c 'echo friday >/data/rows'; skep backup now; skep backup cat data rows", "friday");
    swarm.sh(&format!("skep backup restore --force data --snapshot {old}")).ok();
    swarm.soon("docker exec db.1 cat /data/rows", "monday");
    swarm.await_idle();
    assert!(swarm.restic("--no-lock --repo $PWD/target", "data", "check --read-data").contains("no errors were found"));

    if release == FOURTH {
        swarm.sh("skep backup target change-key >new; mv new key").ok();
        let back_up = "docker exec db.1 sh -c 'echo sunday >/data/rows'; skep backup now";
        swarm.says(&format!("{back_up}; ls -d target/data/later-*; skep backup cat data rows"), "sunday");
        swarm.says(&format!("skep backup cat data rows --snapshot {old}"), "monday");
    }
}

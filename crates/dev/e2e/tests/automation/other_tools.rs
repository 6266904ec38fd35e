//! Tests that commands written for docker-volume-backup and Ofelia still run after a switch to skep.

use skep_e2e::Lab;

use crate::automation::swarm::{DEPLOY, Swarm};

#[test]
fn the_commands_of_docker_volume_backup_and_ofelia_run_after_the_switch() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    let as_alice = ("    labels:", "    labels:\n      docker-volume-backup.copy-post.user: alice");
    swarm.deploy("other-tools", &[as_alice, ("@hourly", "@every 2s")]);
    let back_up = || swarm.sh("skep volume backup --stack app");
    let take_steps = || swarm.sh("docker exec app_db.1 sh -c 'xargs </dev/shm/steps; : >/dev/shm/steps'").ok();
    swarm.sh("docker exec app_db.1 sh -c 'umask 0; touch /dev/shm/steps'").ok();
    swarm.sh("mkdir backups; skep backup-target set $PWD/backups --schedule off").ok();
    back_up().ok();
    assert_eq!(take_steps(), "");

    swarm.sh("skep settings set automation.other-tools=true").ok();
    swarm.soon("skep schedule logs app_db", "hello world on /dev/pts/");
    swarm.soon("skep alert ls", "no target or no schedule");

    back_up().fails("label docker-volume-backup.archive-pre: the hook ended with exit code 1");
    assert_eq!(take_steps(), "dump tidy");

    // The task has two volumes, and runs each command once.
    swarm.sh("docker exec app_db.1 sh -c 'echo 42 >/data/rows'").ok();
    back_up().ok();
    assert_eq!(take_steps(), "dump tidy alice");
    assert_eq!(swarm.sh("docker exec app_db.1 ls /dumps").ok(), "");
    swarm.says("skep volume snapshots app_data", "paused");
    swarm.sh("skep volume restore app_dumps --as restored --force").ok();
    swarm.soon("docker run --rm -v restored:/dumps busybox sed s/^/rows=/ /dumps/rows", "rows=42");

    swarm.edit("    labels:", "    labels:\n      skep.backup: '@yearly'\n      orbiter.up: '3'");
    swarm.sh(DEPLOY).ok();
    swarm.says("skep explain app_db", "orbiter.up (Orbiter's labels have neither bounds nor a target");
}

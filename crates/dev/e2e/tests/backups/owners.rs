//! Tests of three backup scenarios: two swarms store their backups in the same place; one swarm stores its backups in
//! two places; a user changes the password that encrypts the backups.

use skep_e2e::Lab;

use crate::backups::swarm::Swarm;

const CREATE: &str = "docker service create -q --name db --init --mount src=data,dst=/data busybox sleep 1d";

/// The first host is production, with the row `monday` in a backup. The second is in no swarm.
fn production() -> Option<Swarm> {
    let swarm = Swarm::of(Lab::hosts(2))?;
    swarm.sh("docker swarm init --advertise-addr $NODE1").ok();
    swarm.set_target("$PWD/target --keep last=1");
    swarm.create("db", "data", "busybox sleep 1d");
    swarm.sh("docker exec db.1 sh -c 'echo monday >/data/rows'; skep backup now").ok();
    swarm.await_upkeep("data");
    Some(swarm)
}

#[test]
fn a_restored_copy_neither_removes_nor_replaces_the_snapshots_of_production() {
    let Some(swarm) = production() else { return };
    let on_copy = |script: &str| swarm.sh(&format!("export DOCKER_HOST=$HOST2; {script}"));
    on_copy("skep swarm restore --from $PWD/target --recovery-key-file key --advertise-addr $NODE2").ok();
    swarm.soon("DOCKER_HOST=$HOST2 skep volume restore --all --force", "restored from");
    on_copy("skep backup now").fails("rehearsal");
    swarm.soon("docker -H $HOST2 exec db.1 sh -c 'cat /data/rows; echo copy >/data/rows'", "monday");
    on_copy("skep backup end-rehearsal --force; skep backup now; skep backup now").ok();
    swarm.soon("skep backup ls data | grep -c \"another swarm's\"", "1");

    assert_eq!(swarm.sh("skep backup cat data rows").ok(), "monday");
    let other = "$(skep backup ls data --format '{{.Swarm}}' | tail -1)";
    swarm.sh(&format!("skep backup restore data --from-swarm {other}")).fails("ANOTHER SWARM");
    swarm
        .sh("skep backup now; skep backup recover $PWD/target --recovery-key-file key --dry-run")
        .fails("--from-swarm");
}

#[test]
fn a_second_swarm_takes_the_data_and_production_keeps_to_its_own() {
    let Some(swarm) = production() else { return };
    swarm
        .sh(&format!(
            "export DOCKER_HOST=$HOST2; docker swarm init --advertise-addr $NODE2
         skep backup target set $PWD/target --recovery-key-file key; skep backup restore data --force; {CREATE}
         docker exec db.1 sh -c 'grep monday /data/rows && echo staging >/data/rows'; skep backup now"
        ))
        .ok();
    swarm.sh("docker exec db.1 rm /data/rows; skep backup restore data --force").ok();
    swarm.soon("docker exec db.1 cat /data/rows", "monday");
}

#[test]
fn the_second_target_gets_backups_and_brings_the_swarm_back_while_the_first_is_gone() {
    let Some(swarm) = production() else { return };
    swarm.sh("mkdir second; skep backup target set --second $PWD/second; mv target lost").ok();
    swarm.sh("docker exec db.1 sh -c 'echo friday >/data/rows'; skep backup now").fails("/target");
    assert_eq!(swarm.sh("skep backup cat --second data rows").ok(), "friday");
    swarm.lab.lab(&["kill", "node1"]).ok();
    let recover = "skep backup recover $PWD/second --recovery-key-file key --advertise-addr $NODE2 --production";
    swarm.says(&format!("export DOCKER_HOST=$HOST2; {recover}; docker exec db.1 cat /data/rows"), "friday");
}

#[test]
fn a_new_recovery_key_opens_all_earlier_backups_and_the_old_one_none() {
    let Some(swarm) = production() else { return };
    swarm.sh("skep backup target set $PWD/target --keep last=9; skep token create leaver --role admin").ok();
    swarm
        .sh("skep token create ci --role admin; for name in leaked kept; do echo 1 | skep secret set $name; done")
        .ok();
    swarm.says("mkdir second; skep backup target set --second $PWD/second >emptied", "no key of its own to print");
    swarm.says("skep backup target inspect", "The second target:");
    swarm.sh("skep backup now").ok();
    let state = swarm.snapshots("_swarm").pop().expect("a snapshot");
    swarm.await_upkeep("data");
    let plan = swarm.sh("skep backup restore data").fails("--yes");
    assert!(!plan.contains("NEWER"), "the second target has the same backup: {plan}");
    swarm.sh("skep token rm leaver; skep secret rm leaked; cp key old").ok();
    for _ in 0..2 {
        swarm.says(
            "skep backup now --detach; skep backup target change-key >new && mv new key",
            "All backups have the new recovery key",
        );
    }
    swarm.sh("docker exec db.1 sh -c 'echo friday >/data/rows'; skep backup now").ok();
    // Without a lock, restic would trip over the upkeep that follows the backup.
    swarm.await_idle();
    swarm.restic("--no-lock --repo $PWD/target", "data", "check --read-data");
    let newest =
        "skep backup target password data --recovery-key-file key 2>&1 >password | grep -o 'data/later-[0-9a-f]*'";
    let dump =
        "restic --no-cache --no-lock --password-file password --repo $PWD/target/$folder dump latest /_data/rows";
    swarm.says(&format!("folder=$({newest}); {dump}"), "friday");
    swarm.says("skep backup target set $PWD/target >emptied", "the output's file is empty");

    swarm.lab.lab(&["kill", "node1"]).ok();
    let recover =
        |place: &str| format!("export DOCKER_HOST=$HOST2; skep backup recover $PWD/{place} --recovery-key-file");
    for place in ["target", "second"] {
        swarm.sh(&format!("{} old --dry-run", recover(place))).fails("key");
        swarm.sh(&format!("{} key --dry-run", recover(place))).ok();
    }
    let earlier = format!("{} key --snapshot {state}", recover("target"));
    swarm.says(&format!("{earlier} --dry-run"), "These tokens work, as at the time of the backup: ci (admin).");
    swarm.says(&format!("{earlier} --dry-run"), "after the backup, and do not come back: leaver.");
    swarm.says(&format!("{earlier} --dry-run"), "the join tokens are the backup's");
    let earlier = format!("{earlier} --advertise-addr $NODE2 --production --force");
    swarm.sh(&earlier).fails("removed or replaced after it: leaked. With `--give-up keys`");
    swarm.says(&format!("{earlier} --give-up keys; docker exec db.1 cat /data/rows"), "monday");
    let tokens = swarm.sh("DOCKER_HOST=$HOST2 skep token ls").ok();
    assert!(tokens.contains("ci") && !tokens.contains("leaver"), "an older backup revives no token: {tokens}");
    swarm.sh("DOCKER_HOST=$HOST2 skep backup now").ok();
}

#[test]
fn a_recovery_takes_the_data_of_a_recovered_swarm_that_was_lost_before_its_first_state() {
    let Some(mut swarm) = production() else { return };
    swarm.lab.lab(&["kill", "node1"]).ok();
    let host = format!("unix://{}", swarm.lab.socket(2));
    swarm.export("DOCKER_HOST", &host);
    let recover =
        "skep backup recover $PWD/target --recovery-key-file key --advertise-addr $NODE2 --production --force";
    swarm.sh(&format!("{recover}; cp -a target/_swarm state")).ok();
    swarm.sh("docker exec db.1 sh -c 'echo friday >/data/rows'; skep backup now; docker exec db.1 rm /data/rows").ok();
    swarm.sh("docker swarm leave --force; mv target/_swarm later; mv state target/_swarm").ok();
    swarm.says(&format!("{recover}; docker exec db.1 cat /data/rows"), "friday");
}

#[test]
fn an_emptied_target_counts_as_new_and_an_earlier_state_gets_the_data_of_its_own_backup() {
    let Some(swarm) = production() else { return };
    swarm.sh("mv target lost; mkdir target; skep backup target set $PWD/target --keep last=9 --schedule @yearly").ok();
    swarm.await_status("data pending @yearly");
    swarm.sh("for _ in 1 2 3; do skep backup now; done; test -d target/_images").ok();
    let states = swarm.snapshots("_swarm");
    // A retention can keep fewer states than snapshots of the volume.
    swarm.sh(&format!("rm target/_swarm/snapshots/{}*", states[1])).ok();
    let plan = format!("skep backup recover $PWD/target --recovery-key-file key --dry-run --snapshot {}", states[0]);
    swarm.says(&plan, &format!("data is snapshot {:.8}", swarm.snapshots("data")[0]));
}

#[test]
fn a_recovery_takes_the_other_target_if_that_has_newer_backups() {
    let Some(swarm) = production() else { return };
    // A volume that only the first target has must not hold the others back, if nobody wants it backed up.
    swarm.sh("skep backup restore data --as old; skep backup now old; skep backup policy old --schedule off").ok();
    swarm.sh("mkdir second; skep backup target set --second $PWD/second; skep backup now").ok();
    swarm.await_idle();
    swarm.sh("mv target away").ok();
    swarm.sh("docker exec db.1 sh -c 'echo friday >/data/rows'; skep backup now").fails("/target");
    swarm.lab.lab(&["kill", "node1"]).ok();
    let recover = "export DOCKER_HOST=$HOST2
        skep backup recover $PWD/target --recovery-key-file key --advertise-addr $NODE2 --production";
    let plan = swarm.sh(&format!("mv -T away target; mv second lost; {recover} --dry-run")).ok();
    assert!(plan.contains("/second, may have newer backups, but cannot be read"), "{plan}");
    swarm.says(&format!("mv lost second; {recover}"), "/second, whose backups are newer");
    swarm.says(&format!("{recover}; docker exec db.1 cat /data/rows"), "friday");
}

#[test]
fn an_export_of_the_state_is_encrypted_with_the_recovery_key() {
    let Some(swarm) = production() else { return };
    swarm.says("skep backup state export file 2>&1", "Encrypted with the present recovery key");
    let import = "skep backup state import -H $HOST2 --advertise-addr $NODE2 file";
    swarm.sh(import).fails("give it with --recovery-key-file");
    swarm.says(&format!("{import} --recovery-key-file key"), "Swarm restored");
    swarm.says("skep backup state import --give-up swarm file", "Swarm restored");
}

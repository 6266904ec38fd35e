//! Tests that a change of the recovery key loses no key, whatever happens meanwhile.

use skep_e2e::Lab;

use crate::backups::swarm::Swarm;

fn with_backups() -> Option<Swarm> {
    let swarm = Swarm::of(Lab::swarm(1, 0))?;
    swarm.set_target("$PWD/target");
    swarm.sh("mkdir files; echo row >files/row; for name in va vb vc; do skep volume import $name files; done").ok();
    swarm.sh("skep backup now va vb vc").ok();
    swarm.await_idle();
    Some(swarm)
}

/// Returns a script that prints which of these files have a key that opens the backups.
fn opening(files: &str) -> String {
    let opens = "skep backup recover $PWD/target --recovery-key-file $file --dry-run >/dev/null 2>&1";
    format!("echo [$(for file in {files}; do ! {opens} || echo $file; done)]")
}

#[test]
fn after_two_changes_at_once_one_printed_key_opens_the_backups_and_the_swarm_has_it() {
    let Some(swarm) = with_backups() else { return };
    for _ in 0..3 {
        let change = |name: &str| format!("if skep backup target change-key >{name}; then echo {name}; fi");
        let succeeded = swarm.sh(&format!("{} & {}; wait", change("one"), change("two"))).ok();
        let opens = swarm.sh(&opening("key one two")).ok();
        assert!(succeeded.lines().any(|name| opens == format!("[{name}]")), "{opens} after {succeeded}");
        assert_eq!(swarm.sh("skep backup cat vb row").ok(), "row");
    }
}

#[test]
fn a_change_outlasts_its_client_and_its_leader() {
    let Some(swarm) = with_backups() else { return };
    // The state's repository gets its second key first. The loop must not pause, because the change is quick.
    let has_begun = "[ \"$(ls target/_swarm/keys)\" != \"$before\" ]";
    let interrupt = format!("until {has_begun} || ! kill -0 $!; do :; done; kill -9 $! || true");
    swarm
        .sh(&format!("before=$(ls target/_swarm/keys); $SKEP backup target change-key >new 2>said & {interrupt}"))
        .ok();
    swarm.lab.lab(&["kill", "node1"]).ok();
    swarm.lab.lab(&["start", "node1"]).ok();
    swarm.soon(&opening("key new"), "[new]");
    swarm.soon("skep backup cat vc row", "row");
}

#[test]
fn an_interrupted_change_that_is_repeated_into_the_same_file_leaves_the_swarms_key_there() {
    let Some(swarm) = with_backups() else { return };
    let has_begun = "[ \"$(ls target/_swarm/keys)\" != \"$before\" ]";
    let interrupt = format!("until {has_begun} || ! kill -0 $!; do :; done; kill -9 $! || true");
    let change = "$SKEP backup target change-key >new 2>said";
    swarm.sh(&format!("before=$(ls target/_swarm/keys); {change} & {interrupt}; {change}")).ok();
    assert_eq!(swarm.sh(&opening("key new")).ok(), "[new]");
}

#[test]
fn a_change_that_cannot_reach_a_target_keeps_the_old_key() {
    let Some(swarm) = with_backups() else { return };
    swarm.sh("mv target away; skep backup target change-key >new").fails("the printed key is NOT the swarm's");
    swarm.soon("skep settings set alerts.delay=1s; skep status || true", "The swarm has kept its old key");
    assert_eq!(swarm.sh(&format!("mv away target; {}", opening("key new"))).ok(), "[key]");
    swarm.says("skep backup target change-key >new", "uploads all its data again");
    assert_eq!(swarm.sh(&opening("key new")).ok(), "[new]");
    swarm.soon("skep alert ls | grep -c backup-key | sed s/^/count=/", "count=0");
}

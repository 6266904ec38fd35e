//! Tests backups, restores and failovers to a standby (a volume's copy on a second node) under faults.
//!
//! At every stage of each operation, one host is killed or cut off: the node with the data, the node with the standby,
//! or the leader. The invariants check the data. These tests check that the fault struck, and that the operation
//! succeeds afterwards.

/// Only n4 and n5 take tasks. The services that follow this begin on n4.
const SWARM: &str = "\
> managers 3
> agents 2
> model
> run 1s
> drain n1
> drain n2
> drain n3
> pause n5
> target /one
> run 100ms
";

/// A stack with a database on n4, and a service on n5.
const STACK: &str = "\
> create db volumes=data,wal stack short-pause
> run 600ms
> activate n5
> create files volumes=files stack short-pause on=n5
> run 600ms
";

/// A database on n4 with a standby on n5.
const WITH_STANDBY: &str = "\
> create db volumes=data,wal failover
> run 600ms
> activate n5
> run 600ms
";

/// A fault, and its line in the story.
type Fault = (&'static str, &'static str);
const CRASH: Fault = ("crash 50ms", ": the daemon is killed");
const POWER: Fault = ("power 2s", ": the power fails");
const CUT: Fault = ("isolate", " is cut off");

/// Victims with their faults, for work that mostly the home does, and for that of the host which gets the data. The
/// seeds try the other pairs.
const AT_THE_SOURCE: [(&str, Fault); 4] = [("source", CRASH), ("source", CUT), ("target", POWER), ("leader", CRASH)];
const AT_THE_TARGET: [(&str, Fault); 4] = [("target", CRASH), ("target", CUT), ("source", POWER), ("leader", CRASH)];

fn play(script: &str) -> String {
    skep_sim::play(&format!("{SWARM}{script}")).unwrap_or_else(|why| panic!("{why}\n{SWARM}{script}"))
}

/// Plays `before`, an ambush and `after` for each fault. Returns the stories from the ambush on.
fn with_faults(moment: &str, faults: &[(&str, Fault)], before: &str, after: &str) -> Vec<String> {
    let mut stories = Vec::new();
    for (victim, (fault, line)) in faults {
        let story = play(&format!("{before}> ambush {moment} {victim} {fault}\n{after}"));
        let story = story[story.find("> ambush").expect("the story has the script")..].to_owned();
        assert!(story.contains(line), "the fault did not strike:\n{story}");
        stories.push(story);
    }
    stories
}

fn last_line<'a>(story: &'a str, text: &str) -> &'a str {
    story.lines().rfind(|line| line.contains(text)).unwrap_or_else(|| panic!("no line has {text:?}:\n{story}"))
}

fn backup_survives(moment: &str) {
    for story in with_faults(moment, &AT_THE_SOURCE, STACK, "> back-up\n> run 3s\n> calm\n> back-up\n> run 2s\n") {
        assert!(last_line(&story, "the backup of").ends_with("succeeds"), "{story}");
    }
}

/// The restore goes to n5, so that the database changes its host, and the other service stays.
fn restore_survives(moment: &str) {
    let before = format!("{STACK}> back-up\n> run 2s\n");
    for story in with_faults(moment, &AT_THE_TARGET, &before, "> restore n5\n> run 3s\n> calm\n") {
        let has_succeeded = last_line(&story, "the restore of").ends_with("succeeds");
        assert_eq!(story.matches(" is restored on n5").count(), if has_succeeded { 3 } else { 0 }, "{story}");
        let last_start = story.lines().rfind(|line| line.contains("db.1#") && line.contains(" is running on "));
        assert_eq!(last_start.is_some_and(|line| line.ends_with("n5")), has_succeeded, "{story}");
        assert!(has_succeeded || matches!(moment, "restoring" | "restored"), "{story}");
    }
}

fn standby_survives(moment: &str) {
    for story in with_faults(moment, &AT_THE_SOURCE, WITH_STANDBY, "> run 3s\n> calm\n> power n4 10s\n> run 8s\n") {
        assert!(last_line(&story, " is running on ").ends_with("n5"), "{story}");
    }
}

/// The old home is cut off, and its task runs until its lease ends.
fn promotion_survives(moment: &str) {
    let before = format!("{WITH_STANDBY}> isolate n4\n");
    for story in with_faults(moment, &AT_THE_TARGET, &before, "> run 9s\n> calm\n") {
        assert_eq!(story.matches(" on n5 is promoted").count(), 2, "{story}");
        assert!(last_line(&story, " is running on ").ends_with("n5"), "{story}");
    }
}

macro_rules! moments {
    ($($name:ident: $check:ident $moment:literal;)*) => { $(#[test] fn $name() { $check($moment); })* };
}

moments! {
    a_backup_survives_faults_while_it_prepares: backup_survives "preparing";
    a_backup_survives_faults_while_tasks_are_frozen: backup_survives "frozen";
    a_backup_survives_faults_when_all_hosts_may_thaw: backup_survives "thawing";
    a_backup_survives_faults_while_it_uploads: backup_survives "storing";
    a_backup_survives_faults_before_its_snapshot_is_reported: backup_survives "stored";
    a_restore_survives_faults_while_it_downloads: restore_survives "restoring";
    a_restore_survives_faults_before_a_copy_is_reported: restore_survives "restored";
    a_restore_survives_faults_right_after_the_decision_to_swap: restore_survives "swapping";
    a_restore_survives_faults_between_two_volumes: restore_survives "brought-back";
    a_standby_survives_faults_in_a_round: standby_survives "mirroring";
    a_standby_survives_faults_before_a_round_is_reported: standby_survives "mirrored";
    a_promotion_survives_faults_right_after_the_decision: promotion_survives "promoted";
    a_promotion_survives_faults_when_the_standby_has_ended: promotion_survives "standby-ended";
    a_promotion_survives_faults_between_two_volumes: promotion_survives "brought-back";
}

#[test]
fn a_due_time_gets_one_run_whoever_leads() {
    let script = format!("{STACK}> target /one scheduled\n> run 3s\n> ambush stored leader crash 50ms\n> run 11s\n");
    let story = play(&script);
    assert!(story.contains("the daemon is killed"), "{story}");
    assert_eq!(story.matches("local-wal begins").count(), 2, "{story}");
}

#[test]
fn the_supervisor_thaws_the_tasks_of_a_dead_daemon() {
    let story = play(&format!("{STACK}> ambush frozen source crash 10s\n> back-up\n> run 3s\n"));
    assert!(story.contains("the supervisor thaws the tasks of"), "{story}");
}

#[test]
fn a_standby_that_is_too_old_waits_for_a_user() {
    let script = format!("{WITH_STANDBY}> no-room n5\n> run 9s\n> power n4 30s\n> run 10s\n");
    let story = play(&format!("{script}> promote-standby local-data\n> run 2s\n> calm\n"));
    let (unattended, attended) = story.split_once("> promote-standby").unwrap();
    assert!(!unattended.contains("is promoted"), "{story}");
    assert_eq!(attended.matches("is promoted").count(), 2, "{story}");
}

#[test]
fn an_update_whose_freeze_did_not_hold_does_not_count() {
    let story = play(&format!("{WITH_STANDBY}> trouble 100\n> run 9s\n> power n4 30s\n> run 8s\n"));
    assert!(story.contains("has a whole standby") && !story.contains("is promoted"), "{story}");
}

#[test]
fn a_stack_that_is_deployed_again_is_promoted_only_when_its_old_task_has_stopped() {
    let again = "> remove db\n> run 100ms\n> create db volumes=data,wal failover\n";
    let story = play(&format!("{WITH_STANDBY}> isolate n4\n{again}> run 9s\n> calm\n"));
    assert!(story.contains("is promoted"), "{story}");
}

#[test]
fn the_swarms_state_is_saved_while_the_only_home_is_down() {
    let database = "> create db volumes=data\n> target /one scheduled\n> run 1s\n";
    let story = play(&format!("{database}> power n4 30s\n> run 13s\n"));
    assert!(story[story.find("fails for local-data").unwrap()..].contains("a snapshot of _swarm"), "{story}");
}

#[test]
fn a_restored_volume_gets_a_new_standby() {
    let story = play(&format!("{WITH_STANDBY}> back-up\n> run 3s\n> restore\n> run 3s\n"));
    assert_eq!(story.matches("n5 has a whole standby of local-data").count(), 2, "{story}");
}

#[test]
fn a_backup_to_a_target_that_is_down_or_was_replaced_does_not_count() {
    let replaced = "> back-up\n> run 2s\n> target /other\n> run 100ms\n";
    let story =
        play(&format!("{STACK}{replaced}> target-down\n> back-up\n> run 1s\n> target-up\n> restore\n> run 1s\n"));
    assert!(last_line(&story, "the backup of").ends_with("/other does not answer"), "{story}");
    assert!(story.contains("(restore All) fails"), "{story}");
}

#[test]
fn a_restore_waits_for_a_task_that_stops_slowly() {
    let database = "> create db volumes=data image=stubborn:1 grace=16s\n> run 1s\n";
    let story = play(&format!("{database}> back-up\n> run 2s\n> restore\n> run 18s\n"));
    assert!(last_line(&story, "the restore of").ends_with("succeeds"), "{story}");
}

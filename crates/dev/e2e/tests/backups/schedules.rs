//! Tests of scheduled backups, with their test restores and the removal of old snapshots.

use std::collections::BTreeSet;

use skep_e2e::{LATER, Lab, eventually};

use crate::backups::swarm::Swarm;

#[test]
fn a_schedule_saves_tries_a_restore_and_thins_out_without_disturbing_the_task() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.set_target("$PWD/target");
    let labels = "--label 'skep.backup=@every 1s' --label skep.backup.keep=last=2";
    let writer = "busybox sh -c 'while true; do date >>/data/log; sleep 0.1; done'";
    swarm.create("db", "rows", &format!("{labels} --health-cmd true --health-interval 1s {writer}"));
    let container = swarm.container(1, "db");

    let mut saved = BTreeSet::new();
    eventually(LATER, "four backups", || {
        saved.extend(swarm.inspect("rows")["Backup"]["LastGood"]["ID"].as_str().map(str::to_owned));
        saved.len() >= 4
    });
    swarm.change("docker service update --detach --label-add 'skep.backup=@every 8784h' db");
    swarm.await_upkeep("rows");
    // Retention also keeps the snapshot that was tried.
    eventually(LATER, "old snapshots are removed", || (2..=3).contains(&swarm.snapshots("rows").len()));
    assert!(!swarm.snapshots("_swarm").is_empty());
    let metrics = swarm.sh("curl -sS --unix-socket ${HOST1#unix://} http://skep/metrics").ok();
    let reading = |name: &str| -> u64 {
        let series = format!("skep_{name}{{volume=\"rows\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok()).expect(&series)
    };
    assert_eq!(
        ["backup_failing", "backup_overdue", "volume_waiting_tasks", "volume_failed_moves"].map(reading),
        [0; 4]
    );
    assert!(!["backup_timestamp_seconds", "backup_size_bytes", "trial_timestamp_seconds"].map(reading).contains(&0));

    assert_eq!(swarm.container(1, "db"), container);
    let filters = "--filter event=start --filter event=pause --filter event=die";
    let events = swarm.sh(&format!("docker events --since 1h --until 0s {filters} --format '{{{{.Action}}}}'")).ok();
    assert_eq!(events, "start");
}

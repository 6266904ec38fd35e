//! Tests the time between a deploy and the backup of the state that has it.

use std::time::Duration;

use skep_access::{Listing, ahead_of_state};
use skep_model::Timestamp;
use skep_model::data::backup::{
    BackupHistory, BackupTarget, Consistency, Details, Lineage, RecoveryKey, Retention, SWARM_STATE, Snapshot, Target,
    TargetSlot,
};
use skep_model::monitoring::overview::ProtectionLevel;
use skep_model::resource::{ONLY, Resource};

use crate::swarm::{STACK, Swarm};

fn deployed() -> Swarm {
    let mut swarm = Swarm::new(1);
    swarm.deploy("services: {db: {image: app, volumes: ['data:/data']}}\nvolumes: {data: }");
    swarm
}

fn snapshot(moment: Timestamp, revision: u64) -> Snapshot {
    Snapshot {
        id: "1".to_owned(),
        moment,
        host: String::new(),
        consistency: Some(Consistency::Paused),
        details: Details { stack: Some(STACK.to_owned()), revision, ..Details::default() },
        files: 1,
        bytes: 1,
    }
}

#[test]
fn a_recovery_names_the_data_whose_release_or_stack_its_state_lacks() {
    let swarm = deployed();
    let state = snapshot(Timestamp::from_secs(10), 0);
    for (name, second, revision, expected) in [
        ("shop_data", 11, 1, ""),
        ("shop_data", 11, 2, "the data of revision 2 of shop, but the saved state ends at revision 1"),
        ("blog_data", 11, 1, "Run `skep backup restore blog_data`"),
        ("removed_data", 9, 1, ""),
    ] {
        let snapshots = vec![snapshot(Timestamp::from_secs(second), revision)];
        let listings = [Listing { name: name.to_owned(), snapshots, ..Listing::default() }];
        let said =
            ahead_of_state(swarm.view(), &state, &listings, &Lineage::default(), Timestamp::from_secs(20)).concat();
        assert!(said.contains(expected) && said.is_empty() == expected.is_empty(), "{name}: {said}");
    }
}

#[test]
fn the_state_is_not_protected_while_its_backup_lacks_a_deploy() {
    for (age, expected) in
        [(Duration::from_hours(1), ProtectionLevel::Pending), (Duration::ZERO, ProtectionLevel::Protected)]
    {
        let mut swarm = deployed();
        let target = BackupTarget {
            target: Target::Folder("/backups".to_owned()),
            key: RecoveryKey::new([7; 32]),
            schedule: "@daily".parse().ok(),
            retention: Retention::USUAL,
            was_empty: false,
            is_schedule_off: false,
        };
        let schedule = target.schedule.clone();
        swarm.commit(vec![swarm.view().put(Resource::new(ONLY, target))]);
        let history = BackupHistory {
            target_since: swarm.view().backup_target(TargetSlot::First).unwrap().meta.created_at,
            schedule,
            covered_until: swarm.now,
            last_good: Some(snapshot(swarm.now.minus(age), 0)),
            ..BackupHistory::default()
        };
        swarm.commit(vec![swarm.view().put(Resource::new(SWARM_STATE, history))]);
        let rows = skep_monitor::protection::status(swarm.view(), swarm.now).data;
        let state = rows.iter().find(|row| row.name == SWARM_STATE).unwrap();
        assert_eq!(state.protection, expected, "{}", state.note);
    }
}

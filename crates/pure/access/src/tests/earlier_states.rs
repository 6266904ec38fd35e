//! Tests of the commands that bring back a volume's old data, from a kept copy, a standby copy or a backup. Each
//! command must warn or stop if newer data of the volume exists.

use skep_model::data::backup::{BackupFailure, BackupHistory, TargetSlot};
use skep_model::resource::Resource;

use super::restores::{restore, snapshot};
use super::standbys::with_standbys;
use super::volumes::{DATA, promote, undo};
use super::*;

/// The volume has a copy, a standby and a snapshot, from these seconds.
fn with_states([copy, standby, saved]: [i64; 3]) -> Swarm {
    let mut swarm = with_standbys([Some(standby); 2]);
    swarm.ask(ADMIN, &backup_target::set("/backups", |_| ())).unwrap();
    swarm.set_aside("n2", "kept", copy);
    let mut saved = snapshot("saved", saved);
    saved.details.swarm = swarm.view().lineage().owner;
    swarm.save(DATA, saved.clone());
    let target_since = swarm.view().backup_target(TargetSlot::First).unwrap().meta.created_at;
    let history = BackupHistory { last_good: Some(saved), target_since, ..BackupHistory::default() };
    swarm.change(swarm.view().put(Resource::new(DATA, history)));
    swarm
}

/// For each state: its id, the request that leaves the choice to skep, and the one that names it.
fn ways_back() -> [(&'static str, Intent, Intent); 3] {
    [
        ("kept", undo(None), undo(Some("kept"))),
        ("standby", promote("", None), promote("n2", None)),
        ("saved", restore(DATA, |_| ()), restore(DATA, |requested| requested.snapshot = "saved".into())),
    ]
}

#[test]
fn the_list_has_copies_standbys_and_snapshots_with_the_newest_first() {
    let swarm = with_states([2, 1, 3]);
    let states = crate::earlier_states(swarm.view(), DATA);
    let listed = Vec::from_iter(states.iter().map(|state| (state.id.as_str(), state.place.as_str())));
    assert_eq!(listed, [("saved", "the backup target"), ("kept", "n2"), ("standby", "n2")]);
}

#[test]
fn after_a_loss_every_way_back_stops_at_a_newer_state_unless_the_older_one_is_named() {
    for newest in 0..3 {
        let mut seconds = [1; 3];
        seconds[newest] = 2;
        let newest = ways_back()[newest].0;
        let way_to_newest = format!("`skep volume undo {DATA} {newest}` takes it");
        for (id, unnamed, named) in ways_back() {
            let mut swarm = with_states(seconds);
            swarm.lose("n1");
            if id == newest {
                swarm.ask(ADMIN, &unnamed).unwrap();
                continue;
            }
            swarm.refuses(&unnamed, &way_to_newest);
            let told = swarm.ask(ADMIN, &named).unwrap().reply.warnings.join(" ");
            assert!(told.contains(&way_to_newest), "{told}");
        }
    }
}

#[test]
fn a_restore_of_data_that_is_in_use_only_mentions_the_newer_standby() {
    let mut swarm = with_states([1, 3, 2]);
    let told = swarm.ask(ADMIN, &restore(DATA, |_| ())).unwrap().reply.warnings.join(" ");
    assert!(told.contains("has a NEWER state: a standby"), "{told}");
}

#[test]
fn a_restore_mentions_the_second_targets_snapshot_only_if_the_first_has_missed_that_backup() {
    for has_missed in [false, true] {
        let mut swarm = with_states([1, 1, 2]);
        let first = swarm.view().backup_history(TargetSlot::First, DATA).unwrap().clone();
        let second = BackupHistory { last_good: Some(snapshot("later", 3)), ..first.clone() };
        swarm.change(swarm.view().put(Resource::new(&TargetSlot::Second.history_name(DATA), second)));
        let failure =
            BackupFailure { at: first.target_since, reason: "it is away".into(), attempts: 1, retry_at: None };
        let first = BackupHistory { failure: has_missed.then_some(failure), ..first };
        swarm.change(swarm.view().put(Resource::new(DATA, first)));
        let told = swarm.ask(ADMIN, &restore(DATA, |_| ())).unwrap().reply.warnings.join(" ");
        assert_eq!(told.contains("at the second target"), has_missed, "{told}");
    }
}

#[test]
fn a_restore_of_the_newest_snapshot_mentions_the_data_that_was_replaced_before_it() {
    let mut swarm = with_states([1, 1, 3]);
    let told = swarm.ask(ADMIN, &restore(DATA, |_| ())).unwrap().reply.warnings.join(" ");
    assert!(told.contains(&format!("`skep volume undo {DATA} kept` takes it")), "{told}");
}

#[test]
fn an_undo_does_not_point_at_the_backup_of_the_data_that_it_replaces() {
    let mut swarm = with_states([1, 3, 3]);
    swarm.set_aside("n1", "replaced", 2);
    let told = swarm.ask(ADMIN, &undo(None)).unwrap().reply.warnings.join(" ");
    assert!(told.contains("goes on with the copy replaced") && !told.contains("NEWER"), "{told}");
}

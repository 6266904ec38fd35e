//! Tests that replicated volumes lose no write, under random faults and in scripted failures of hosts, links and disks.

use skep_model::resource::Resource;
use skep_store::Batch;

use super::*;
use crate::LogKind;

const MANAGER: HostId = HostId(0);
const VOLUME: &str = "local-data";

fn every(seeds: impl IntoIterator<Item = u64>, log: LogKind) {
    let model = if log == LogKind::Model { " --model" } else { "" };
    for seed in seeds {
        let violation = run_replication(Options { seed, log, trace: false }).violation;
        assert_eq!(violation, None, "replay: cargo xtask sim --replication --seed {seed} --trace{model}");
    }
}

#[test]
fn replicated_volumes_lose_no_write_in_storms() {
    every(1..16, LogKind::Model);
}

#[test]
fn replicated_volumes_lose_no_write_with_the_real_consensus() {
    every([21], LogKind::Consensus);
}

/// Returns the world, the home and the second host. The service has the default delay of restarts.
fn in_sync_in(mut world: World, volumes: &[&str], labels: &[(&str, &str)]) -> (World, HostId, HostId) {
    let mut database = database(volumes, &[&[(COPIES_LABEL, "2")], labels].concat());
    database.task.restart = None;
    world.ask_leader(create(&database));
    settle(&mut world);
    let hosts = holders(&world);
    (world, hosts[0], hosts[1])
}

fn swarm(seed: u64, managers: usize, agents: usize) -> World {
    begin(Options { seed, log: LogKind::Model, trace: false }, managers, agents)
}

fn in_sync() -> (World, HostId, HostId) {
    in_sync_in(swarm(1, 1, 3), &["data"], &[])
}

#[track_caller]
fn settle(world: &mut World) {
    world.make_calm();
    settle_within(world, BOUND);
    assert_eq!(world.violation, None);
}

#[track_caller]
fn await_task_on(world: &mut World, host: HostId) -> Duration {
    let took = wait_until(world, "the task starts", |world| runs_on(world, host));
    assert_eq!(world.violation, None);
    took
}

#[track_caller]
fn assert_loss(world: &World) {
    let violation = world.violation.as_deref().unwrap_or_default();
    assert!(violation.contains("a volume loses no write"), "{violation:?}");
}

fn writes_within(world: &mut World, time: Duration) -> u64 {
    let before = world.volumes.blocks.acknowledged;
    world.run_for(time);
    world.volumes.blocks.acknowledged - before
}

/// The database takes its time to stop, so it still runs when its host hears of the takeover.
fn return_of_a_loser(thaws_losers: bool) -> World {
    let (mut world, home, second) = in_sync();
    world.ask_leader(UserRequest::Image { name: SERVICE.to_owned(), image: "stubborn:1".to_owned() });
    settle(&mut world);
    world.volumes.blocks.thaws_losers = thaws_losers;
    world.fault(Fault::Isolate { host: home });
    await_task_on(&mut world, second);
    world.fault(Fault::Heal);
    world.run_for(10 * SECOND);
    world
}

#[test]
fn a_home_that_was_cut_off_acknowledges_nothing_more() {
    settle(&mut return_of_a_loser(false));
}

#[test]
fn a_host_that_thaws_a_loser_is_caught() {
    assert_loss(&return_of_a_loser(true));
}

/// The second's disk fails, the home dies before it can report that, and the disk returns.
fn return_of_a_disk(hides_reattachments: bool) -> World {
    let (mut world, home, second) = in_sync();
    world.volumes.blocks.hides_reattachments = hides_reattachments;
    world.fault(Fault::Freeze { host: home, lasting: 3 * SECOND });
    world.break_block_disk(second, |_| true);
    assert!(writes_within(&mut world, 2 * SECOND) > 0);
    world.crash(home, Crash::Power);
    world.mend_volumes(second);
    world.run_for(40 * SECOND);
    world
}

#[test]
fn a_second_whose_disk_had_failed_waits_for_the_home_and_says_why() {
    let mut world = return_of_a_disk(false);
    assert!(!world.all_hosts().into_iter().any(|host| runs_on(&world, host)));
    let view = world.log.view(MANAGER);
    let reasons = Vec::from_iter(view.tasks().filter_map(|task| skep_control::volumes::obstacle(&view, task)));
    assert!(reasons.iter().any(|reason| reason.contains("may lack writes")), "{reasons:?}");
    settle(&mut world);
}

#[test]
fn a_takeover_by_a_second_that_was_attached_again_is_caught() {
    assert_loss(&return_of_a_disk(true));
}

#[test]
fn a_restart_of_a_daemon_or_a_lost_quorum_stalls_no_write() {
    let (mut world, home, second) = in_sync();
    let task = |world: &World| world.hosts[home.0].engine.running().next().cloned();
    let before = (task(&world), pairs(&world));
    for away in [SECOND, 40 * SECOND] {
        for host in [second, MANAGER, home] {
            world.crash(host, Crash::Process);
            assert!(writes_within(&mut world, away) >= away.as_secs() / 2);
            settle(&mut world);
            assert_eq!((task(&world), pairs(&world)), before, "{host} was away for {away:?}");
        }
    }
    assert_eq!(world.volumes.blocks.longest_stall, Duration::ZERO);
}

#[test]
fn the_task_runs_again_within_ten_seconds_of_its_homes_death() {
    for (seed, managers, agents) in [(1, 1, 2), (2, 3, 0), (3, 3, 0), (4, 3, 0), (5, 3, 1)] {
        let (mut world, home, second) = in_sync_in(swarm(seed, managers, agents), &["data", "wal"], &[]);
        world.crash(home, Crash::Power);
        let took = await_task_on(&mut world, second);
        println!("seed {seed}: {took:?}");
        assert!(took <= 10 * SECOND);
    }
}

#[test]
fn a_drain_takes_no_longer_for_a_large_volume() {
    for size in ["128M", "20G"] {
        let (mut world, host, second) = in_sync_in(swarm(1, 1, 3), &["data"], &[(SIZE_LABEL, size)]);
        world.ask_leader(UserRequest::Availability { host, availability: Availability::Drain });
        let took = await_task_on(&mut world, second);
        println!("{size}: {took:?}");
        assert!(took <= 3 * SECOND);
    }
}

#[test]
fn a_third_host_gets_a_copy_when_one_stays_dead() {
    let (mut world, home, _) = in_sync();
    lose_for_good(&mut world, home);
    settle(&mut world);
}

#[test]
fn a_volume_that_needs_both_copies_acknowledges_nothing_with_one() {
    let (mut world, _, second) = in_sync_in(swarm(1, 1, 2), &["data"], &[(MIN_COPIES_LABEL, "2")]);
    world.crash(second, Crash::Power);
    assert_eq!(writes_within(&mut world, 30 * SECOND), 0);
    settle(&mut world);
}

#[test]
fn a_volume_follows_its_companion_away_from_a_failed_disk() {
    let (mut world, home, second) = in_sync_in(swarm(1, 1, 2), &["data", "wal"], &[]);
    for (from, to) in [(home, second), (second, home)] {
        world.break_block_disk(from, |name| name.ends_with("data"));
        assert!(await_task_on(&mut world, to) <= 10 * SECOND);
        settle(&mut world);
    }
}

#[test]
fn a_user_promotes_the_copy_that_waits() {
    let mut world = return_of_a_disk(false);
    let second = holders(&world)[1];
    world.ask_leader(UserRequest::Volume { name: VOLUME.to_owned(), action: VolumeAction::Promote(second) });
    await_task_on(&mut world, second);
    settle(&mut world);
}

#[test]
fn undo_brings_a_removed_volume_back_with_two_copies() {
    let (mut world, home, _) = in_sync();
    let data = pairs(&world).remove(0).home;
    world.ask_leader(UserRequest::Remove { name: SERVICE.to_owned() });
    settle(&mut world);
    world.remove_any_volume(home);
    settle(&mut world);
    assert_eq!(pairs(&world), []);
    world.ask_leader(UserRequest::Volume { name: VOLUME.to_owned(), action: VolumeAction::Undo });
    settle(&mut world);
    assert_eq!(pairs(&world).pop().map(|pair| pair.home), Some(data));
}

#[test]
fn a_record_from_before_a_takeover_loses_no_write() {
    let (mut world, home, second) = in_sync();
    let backup = world.log.view(MANAGER);
    let record = backup.get::<Volume>(VOLUME).unwrap();
    world.fault(Fault::Isolate { host: home });
    await_task_on(&mut world, second);
    world.run_for(2 * SECOND);
    let change = world.log.view(MANAGER).put(Resource::with_status(VOLUME, record.spec.clone(), record.status.clone()));
    world.log.propose(MANAGER, None, Batch::new(world.hosts[MANAGER.0].clock(world.now), vec![change]));
    settle(&mut world);
    assert!(runs_on(&world, second));
    assert_eq!(pairs(&world)[0].takeover, None, "the old record was not stored");
}

#[test]
fn a_new_copy_that_does_not_connect_either_is_made_anew() {
    let (mut world, _, second) = in_sync_in(swarm(1, 1, 2), &["data"], &[]);
    world.ask_leader(UserRequest::Remove { name: SERVICE.to_owned() });
    world.volumes.blocks.firewalled.insert(second);
    for _ in 0..2 {
        let refused = pairs(&world).remove(0).second;
        wait_until(&mut world, "the copy is made anew", |world| pairs(world)[0].second != refused);
    }
    settle(&mut world);
}

#[test]
fn a_home_without_room_to_grow_still_gets_its_second_copy_back() {
    let (mut world, home, second) = in_sync();
    world.fault(Fault::NoRoom { host: home });
    world.ask_leader(UserRequest::Label { name: SERVICE.to_owned(), label: SIZE_LABEL, value: Some("3G") });
    world.fault(Fault::Crash { host: second, how: Crash::Power, back_after: 10 * SECOND });
    world.run_for(20 * SECOND);
    assert_eq!(pairs(&world)[0].phase, PairPhase::InSync);
    settle(&mut world);
}

#[test]
fn a_lone_home_that_leaves_and_joins_again_goes_on_with_its_copy() {
    let (mut world, home, second) = in_sync_in(swarm(1, 1, 2), &["data"], &[]);
    world.crash(second, Crash::Power);
    assert!(writes_within(&mut world, 10 * SECOND) > 0);
    world.leave(home);
    assert!(!runs_on(&world, home));
    await_task_on(&mut world, home);
    settle(&mut world);
}

#[test]
fn two_volumes_on_different_nodes_are_converted_and_gathered() {
    let mut world = swarm(1, 1, 2);
    for (volume, host) in [("data", "n2"), ("wal", "n3")] {
        let mut alone = database(&[volume], &[]);
        alone.name = volume.to_owned();
        alone.task.placement.get_or_insert_default().constraints = vec![format!("node.hostname=={host}")];
        world.ask_leader(create(&alone));
        settle(&mut world);
        world.ask_leader(UserRequest::Remove { name: alone.name });
        settle(&mut world);
    }
    let (world, home, second) = in_sync_in(world, &["data", "wal"], &[]);
    assert_eq!(holders(&world), [home, second, home, second]);
    assert!(runs_on(&world, home));
}

#[test]
fn a_conversion_outlasts_missed_heartbeats() {
    let mut world = swarm(1, 1, 2);
    world.ask_leader(create(&database(&["data"], &[])));
    settle(&mut world);
    let status = |world: &World| world.log.view(MANAGER).get::<Volume>(VOLUME).unwrap().status.clone();
    let home = status(&world).home.node().unwrap().clone();
    world.fault(Fault::Isolate { host: host_of(&home) });
    world.ask_leader(UserRequest::Label { name: SERVICE.to_owned(), label: COPIES_LABEL, value: Some("2") });
    wait_until(&mut world, "the conversion begins", |world| status(world).replication.conversion.is_some());
    let begun = status(&world).replication.conversion;
    wait_until(&mut world, "the home is down", |world| world.log.view(MANAGER).is_down(&home));
    world.run_for(5 * SECOND);
    assert_eq!(status(&world).replication.conversion, begun);
    settle(&mut world);
}

#[test]
fn a_drained_host_keeps_its_copy_until_the_task_runs_elsewhere() {
    let (mut world, host, second) = in_sync();
    world.ask_leader(UserRequest::Availability { host, availability: Availability::Drain });
    while !runs_on(&world, second) {
        assert!(matches!(pairs(&world)[0].phase, PairPhase::InSync | PairPhase::HandingOver));
        assert!(world.violation.is_none() && world.now < BOUND);
        world.run_for(SECOND / 1000);
    }
    settle(&mut world);
    assert!(!holders(&world).contains(&host));
}

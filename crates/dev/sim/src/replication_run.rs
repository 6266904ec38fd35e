//! A simulation run in which a database has replicated volumes (ADR 0054). Users convert, grow, move, restore and
//! remove the volumes, while hosts, links and disks fail.
//!
//! Afterwards the database must run, and the two copies of each replicated volume must be in sync.

#[cfg(test)]
mod tests;

use std::time::Duration;

use skep_model::NodeId;
use skep_model::data::volume::Volume;
use skep_model::data::volume::replication::labels::{COPIES_LABEL, MIN_COPIES_LABEL, SIZE_LABEL};
use skep_model::data::volume::replication::{Pair, PairPhase};
use skep_model::nodes::node::Availability;
use skep_model::services::service::{Mode, ServiceSpec};

use crate::HostId;
use crate::dice::Dice;
use crate::log::{Crash, Disk};
use crate::node_ids::host_of;
use crate::run::{Options, Outcome, settle_within};
use crate::trace::Detail;
use crate::world::client::{UserRequest, spec};
use crate::world::faults::{Fault, any_fault};
use crate::world::storage::{Kind, SHARES_LABEL};
use crate::world::volume_load::any_ambush;
use crate::world::volume_requests::VolumeAction;
use crate::world::volumes::Stage;
use crate::world::{Setup, World};

const SERVICE: &str = "db";
const SECOND: Duration = Duration::from_secs(1);
/// Time limit for coming to rest. It covers the delay after three failed conversions.
const BOUND: Duration = Duration::from_mins(7);
/// Time after the storm in which its requests are answered or given up.
const LAST_REQUESTS: Duration = Duration::from_secs(12);

/// Runs one seed to its end.
pub fn run_replication(options: Options) -> Outcome {
    let mut dice = Dice::new(options.seed ^ 0xd4bd);
    // The only manager keeps no copy, so the first of these swarms has no third host for one.
    let (managers, agents) = [(1, 2), (1, 3), (3, 0), (3, 1)][dice.below(4)];
    let mut world = begin(options, managers, agents);
    let volumes: &[&str] = if dice.percent(40) { &["data", "wal"] } else { &["data"] };
    let labels: &[(&str, &str)] = match dice.below(5) {
        0 => &[],
        1 => &[(COPIES_LABEL, "2"), (MIN_COPIES_LABEL, "2")],
        _ => &[(COPIES_LABEL, "2")],
    };
    let database = database(volumes, labels);
    world.ask_leader(create(&database));
    world.run_for(dice.millis(0, 12_000));
    storm(&mut world, &database, options.seed % 4 == 3, &mut dice);
    world.make_calm();
    world.run_for(LAST_REQUESTS);
    remove_former_nodes(&mut world);
    for host in keepers(&world) {
        world.ask_leader(UserRequest::Availability { host, availability: Availability::Active });
    }
    world.ask_leader(create(&database));
    settle_within(&mut world, BOUND);
    if keepers(&world).len() > 2
        && options.seed.is_multiple_of(10)
        && let Some(host) = dice.pick(&holders(&world))
    {
        lose_for_good(&mut world, *host);
    }
    Outcome::of(options.seed, world)
}

fn begin(Options { seed, log, trace }: Options, managers: usize, agents: usize) -> World {
    let trace = trace.then_some(Detail::Step);
    let mut world = World::new(&Setup { seed, managers, agents, trace, log, has_chores: false });
    keepers(&world).into_iter().for_each(|host| world.install_drbd(host));
    world.run_for(2 * SECOND);
    if managers == 1 {
        world.ask_leader(UserRequest::Availability { host: HostId(0), availability: Availability::Drain });
    }
    world.run_for(SECOND);
    world
}

/// A host that has left unheard leaves a node behind, which the user is told to remove.
fn remove_former_nodes(world: &mut World) {
    let view = world.volumes.newest_view().unwrap_or_default();
    let has_successor =
        |old: &NodeId| view.nodes().any(|new| host_of(&new.id) == host_of(old) && !view.is_down(&new.id));
    let former = view.nodes().map(|node| node.id.clone()).filter(|node| view.is_down(node) && has_successor(node));
    for node in former {
        world.ask_leader(UserRequest::RemoveFormerNode { node });
    }
}

/// The hosts that may keep a copy.
fn keepers(world: &World) -> Vec<HostId> {
    world.all_hosts().split_off(usize::from(world.all_managers().len() == 1))
}

fn database(volumes: &[&str], labels: &[(&str, &str)]) -> ServiceSpec {
    let mut spec = spec(SERVICE, "ok:1");
    spec.mode = Mode::Replicated { replicas: 1 };
    spec.labels.insert(SHARES_LABEL.to_owned(), String::new());
    spec.labels.extend(labels.iter().map(|&(label, value)| (label.to_owned(), value.to_owned())));
    spec.task.container.mounts = volumes.iter().map(|volume| Kind::Local.mount(volume)).collect();
    spec
}

fn create(spec: &ServiceSpec) -> UserRequest {
    UserRequest::Create { name: spec.name.clone(), spec: Box::new(spec.clone()) }
}

fn pairs(world: &World) -> Vec<Pair> {
    let view = world.volumes.newest_view().unwrap_or_default();
    view.all::<Volume>().filter_map(|volume| volume.status.replication.pair.as_deref().cloned()).collect()
}

/// The hosts of each pair, the home first.
fn holders(world: &World) -> Vec<HostId> {
    pairs(world).iter().flat_map(Pair::sides).map(|side| host_of(&side.node)).collect()
}

fn runs_on(world: &World, host: HostId) -> bool {
    world.hosts[host.0].engine.running().next().is_some()
}

/// Runs until the condition holds, and returns the time that this took.
fn wait_until(world: &mut World, what: &str, holds: impl Fn(&World) -> bool) -> Duration {
    let began = world.now;
    while world.violation.is_none() && !holds(world) {
        world.run_for(SECOND / 10);
        if world.now > began + BOUND {
            world.violated(format!("it does not happen that {what}"));
        }
    }
    world.now - began
}

fn lose_for_good(world: &mut World, host: HostId) {
    world.crash(host, Crash::Power);
    wait_until(world, "the database runs with two copies on other hosts", |world| {
        let is_well = |pair: &Pair| pair.phase == PairPhase::InSync && runs_on(world, host_of(&pair.home.node));
        !holders(world).contains(&host) && pairs(world).iter().all(is_well)
    });
}

fn storm(world: &mut World, database: &ServiceSpec, replaces_data: bool, dice: &mut Dice) {
    world.calm = false;
    let end = world.now + dice.millis(30_000, 90_000);
    let longest_gap = dice.millis(2_000, 8_000);
    while world.now < end && world.violation.is_none() {
        match dice.below(10) {
            0..3 => act_as_user(world, database, dice),
            3..7 => strike(world, dice),
            _ => mend(world),
        }
        if replaces_data {
            replace_data(world, database, dice);
        }
        // Some faults strike before anybody has noticed the last.
        let gap = if dice.percent(25) { SECOND / 2 } else { longest_gap };
        world.run_for(dice.between(Duration::ZERO, gap));
    }
}

fn mend(world: &mut World) {
    world.fault(Fault::Heal);
    for host in world.all_hosts() {
        world.mend_volumes(host);
        if world.hosts[host.0].disk != Disk::Fine {
            world.fault(Fault::Disk { host, disk: Disk::Fine });
        }
    }
}

/// Most of these requests are refused, because the volume is well.
fn replace_data(world: &mut World, database: &ServiceSpec, dice: &mut Dice) {
    let Some(name) = dice.pick(&database.task.container.mounts).map(|mount| mount.source.clone()) else { return };
    let requested = match dice.below(10) {
        0..5 => world.volumes.newest_view().and_then(|view| world.any_backup_request(&view)),
        5 => Some(UserRequest::Volume { name, action: VolumeAction::Undo }),
        _ => dice.pick(&holders(world)).map(|host| UserRequest::Volume { name, action: VolumeAction::Promote(*host) }),
    };
    requested.into_iter().for_each(|requested| world.ask_leader(requested));
}

fn act_as_user(world: &mut World, database: &ServiceSpec, dice: &mut Dice) {
    let Some(&host) = dice.pick(&keepers(world)) else { return };
    let Some(name) = dice.pick(&database.task.container.mounts).map(|mount| mount.source.clone()) else { return };
    let label = |label, value| UserRequest::Label { name: SERVICE.to_owned(), label, value };
    let has_service = world.volumes.newest_view().is_some_and(|view| view.find_service(SERVICE).is_ok());
    let requested = match dice.below(100) {
        _ if !has_service => {
            world.remove_any_volume(holders(world).first().copied().unwrap_or(host));
            create(database)
        }
        0..60 if pairs(world).is_empty() => label(COPIES_LABEL, Some("2")),
        0..15 => UserRequest::Availability { host, availability: Availability::Drain },
        15..35 => UserRequest::Availability { host, availability: Availability::Active },
        35..41 => UserRequest::Leave { host },
        41..60 => UserRequest::Volume { name, action: VolumeAction::Move(host) },
        60..68 => label(COPIES_LABEL, Some("1")),
        68..72 => label(COPIES_LABEL, Some("2")),
        72..78 => label(MIN_COPIES_LABEL, dice.percent(50).then_some("2")),
        78..86 => label(SIZE_LABEL, dice.pick(&["3G", "4G", "5G"]).copied()),
        86..90 => {
            world.volumes.blocks.used_bytes = 3 << 29;
            return;
        }
        90..95 => UserRequest::Image { name: SERVICE.to_owned(), image: format!("stubborn:{}", dice.below(1000)) },
        _ => UserRequest::Remove { name: SERVICE.to_owned() },
    };
    world.ask_leader(requested);
}

/// Most faults are aimed at a host with a copy.
fn strike(world: &mut World, dice: &mut Dice) {
    let holders = holders(world);
    let host = dice.pick(&holders).copied().unwrap_or(HostId(1));
    let crash = |host, how, dice: &mut Dice| Fault::Crash { host, how, back_after: dice.millis(0, 12_000) };
    match dice.below(100) {
        0..12 => world.fault(crash(host, Crash::Power, dice)),
        12..20 => world.fault(crash(host, Crash::Process, dice)),
        20..27 => holders.into_iter().for_each(|host| world.fault(crash(host, Crash::Power, dice))),
        27..32 => world.all_managers().into_iter().for_each(|host| world.fault(crash(host, Crash::Process, dice))),
        32..42 => world.fault(Fault::Isolate { host }),
        42..52 => {
            world.tell(Detail::Story, format!("{host}: its block copies reach no peer"));
            world.volumes.blocks.firewalled.insert(host);
        }
        52..60 => world.break_block_disk(host, |_| true),
        60..65 => world.break_block_disk(host, |name| name.ends_with("data")),
        65..68 => world.fault(Fault::NoRoom { host }),
        68..70 => world.fault(Fault::NextDay),
        70..90 => world.ambush = Some(any_ambush(&Stage::OF_PAIRS, dice)),
        _ => world.fault(any_fault(world.hosts.len(), &world.all_managers(), dice)),
    }
}

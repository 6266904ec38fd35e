//! Runs one simulation from a seed: first with load and faults, then without them until the swarm settles. The result
//! says whether all invariants held.

use std::time::Duration;

use skep_store::View;

use crate::HostId;
use crate::dice::Dice;
use crate::trace::Detail;
use crate::world::care::give_any_care;
use crate::world::client::{UserRequest, any_request};
use crate::world::faults::{Fault, any_fault};
use crate::world::places::container;
use crate::world::storage::SHARES_LABEL;
use crate::world::volumes::Tally;
use crate::world::{LogKind, Setup, World};

/// Time limit for reaching the users' desired state after the last fault.
const BOUND: Duration = Duration::from_secs(90);
/// The leader of a large swarm may take a minute longer to give up a node.
const LARGE_SWARM_BOUND: Duration = Duration::from_secs(150);
/// Time for which a swarm that has converged must stay unchanged.
const STAYS: Duration = Duration::from_secs(3);
const LOOK: Duration = Duration::from_millis(500);
/// Time in which followers apply what the leader has applied, on a healthy network.
const CATCH_UP: Duration = Duration::from_millis(10);

/// Settings of a run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub seed: u64,
    pub log: LogKind,
    /// Keep every line of the trace.
    pub trace: bool,
}

/// Result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub seed: u64,
    /// Hash of everything that happened. Two runs of one seed have the same.
    pub hash: u64,
    pub trace: Vec<String>,
    /// The violated invariant, and how.
    pub violation: Option<String>,
    pub entries: u64,
    pub acknowledged: u64,
    pub tally: Tally,
    pub simulated: Duration,
}

/// Runs one seed to its end.
pub fn run(options: Options) -> Outcome {
    run_among(options, 0)
}

/// Runs one seed under the rules of a large swarm (ADR 0042). Only the usual few of its nodes have hosts.
pub fn run_large(options: Options) -> Outcome {
    run_among(options, skep_control::large_swarm::MAX_SMALL)
}

fn run_among(options: Options, dead_nodes: usize) -> Outcome {
    let mut dice = Dice::new(options.seed ^ 0x5eed);
    let managers = *dice.pick(&[1, 3, 3, 3, 5]).unwrap_or(&3);
    let agents = dice.below(4);
    let setup = Setup {
        seed: options.seed,
        managers,
        agents: agents.max(2usize.saturating_sub(managers)),
        trace: options.trace.then_some(Detail::Step),
        log: options.log,
        // Every node takes an address on a network with routes, and those of the users are small.
        has_chores: options.seed % 3 == 2 && dead_nodes == 0,
    };
    let mut world = World::with_dead_nodes(&setup, dead_nodes);
    world.run_for(Duration::from_secs(2));
    let has_volumes = !options.seed.is_multiple_of(3);
    storm(&mut world, &mut dice, has_volumes, has_volumes && options.seed.is_multiple_of(2));
    world.make_calm();
    settle_within(&mut world, if dead_nodes == 0 { BOUND } else { LARGE_SWARM_BOUND });
    Outcome::of(options.seed, world)
}

impl Outcome {
    pub(crate) fn of(seed: u64, mut world: World) -> Self {
        Self {
            seed,
            hash: world.trace.hash(),
            trace: world.trace.take_lines(),
            violation: world.violation.take(),
            entries: world.watch.entries(),
            acknowledged: world.client.acknowledged,
            tally: world.volumes.tally,
            simulated: world.now,
        }
    }
}

/// Runs the world with load and faults. With `has_volumes`, most requests concern volumes with a home. With
/// `has_backups` those also have backups and standbys.
fn storm(world: &mut World, dice: &mut Dice, has_volumes: bool, has_backups: bool) {
    world.calm = false;
    // Some storms outlast the failover delay several times.
    let longest_ms = if dice.percent(20) { 45_000 } else { 20_000 };
    let end = world.now + dice.millis(5_000, longest_ms);
    let (request_gap, fault_gap) = (dice.millis(100, 1_500), dice.millis(200, 4_000));
    // It takes several requests to make a volume move.
    let request_gap = if has_volumes { request_gap * 2 / 3 } else { request_gap };
    let mut next_request = world.now;
    let mut next_fault = world.now + dice.between(Duration::ZERO, fault_gap * 2);
    while world.now < end && world.violation.is_none() {
        world.run_until(next_request.min(next_fault).min(end));
        if world.now >= next_request {
            let managers = world.all_managers();
            let host = world.dice.client.pick(&managers).copied().unwrap_or(HostId(0));
            let view = world.log.view(host);
            let mut requested = match has_volumes && world.volumes.dice.percent(65) {
                true => world.any_volume_request(&view),
                false => any_request(&view, world.hosts.len(), &mut world.dice.client),
            };
            if has_backups
                && let UserRequest::Create { spec, .. } = &mut requested
                && spec.labels.contains_key(SHARES_LABEL)
            {
                give_any_care(spec, &mut world.volumes.dice);
            }
            world.requested(host, requested);
            if has_backups
                && world.volumes.dice.percent(60)
                && let Some(requested) = world.any_backup_request(&view)
            {
                world.requested(host, requested);
            }
            if let Some(requested) = world.chores.any_request(&view) {
                world.requested(host, requested);
            }
            toggle(world, &view);
            next_request = world.now + dice.between(Duration::ZERO, request_gap * 2);
        }
        if world.now >= next_fault {
            if has_backups && world.volumes.dice.percent(60) {
                world.any_backup_fault();
            } else if has_volumes {
                world.any_volume_fault();
            }
            let fault = any_fault(world.hosts.len(), &world.all_managers(), &mut world.dice.faults);
            // A move needs some seconds in which its hosts reach each other.
            let is_spared = has_volumes && world.volumes.dice.percent(if has_backups { 50 } else { 30 });
            world.fault(if is_spared { Fault::Heal } else { fault });
            next_fault = world.now + dice.between(Duration::ZERO, fault_gap * 2);
        }
    }
}

/// Starts or stops some containers, mostly on existing networks.
fn toggle(world: &mut World, view: &View) {
    let networks: Vec<_> = view.networks().filter(|n| !n.spec.ingress).map(|n| n.spec.name.clone()).collect();
    let hosts = world.hosts.len();
    for _ in 0..world.dice.client.below(4) {
        let dice = &mut world.dice.client;
        let network = dice.pick(&networks).cloned().unwrap_or_else(|| "nothing".into());
        let (host, number) = (HostId(dice.below(hosts)), dice.below(2));
        world.toggle(host, container(host, world.hosts[host.0].nodes, number), network);
    }
}

/// Runs until the world has reached the desired state and stays there.
pub(crate) fn settle(world: &mut World) {
    settle_within(world, BOUND);
}

pub(crate) fn settle_within(world: &mut World, bound: Duration) {
    let deadline = world.now + bound;
    let mut since = None;
    while world.violation.is_none() {
        world.run_for(LOOK);
        // Periodic writes, such as checks of an image, may be in step with this loop.
        if is_a_manager_behind(world) {
            world.run_for(CATCH_UP);
        }
        match world.settled() {
            Ok(()) if since.is_some_and(|at| world.now - at >= STAYS) => return,
            Ok(()) => {
                since.get_or_insert(world.now);
            }
            Err(why) if world.now > deadline => {
                let why = format!("{why}, {} s after the faults ended", bound.as_secs());
                return world.violated(why);
            }
            Err(_) => since = None,
        }
    }
}

fn is_a_manager_behind(world: &World) -> bool {
    let applied = Vec::from_iter(world.all_managers().into_iter().map(|host| world.log.view(host).index()));
    applied.iter().min() != applied.iter().max()
}

//! A simulation run in which users of kubectl roll out, scale and delete workloads and drain nodes while hosts fail.
//! Afterwards every workload must be as its last manifest says.

mod manifests;
#[cfg(test)]
mod tests;

use std::time::Duration;

use serde_json::Value;
use skep_kube::Scope;
use skep_kubeapi::catalog;
use skep_model::nodes::node::Availability;
use skep_store::View;

use crate::HostId;
use crate::dice::Dice;
use crate::log::Crash;
use crate::run::{Options, Outcome, settle_within};
use crate::trace::Detail;
use crate::world::client::{UserRequest, words};
use crate::world::faults::{Fault, any_fault};
use crate::world::kubectl::Kubectl;
use crate::world::volume_load::any_ambush;
use crate::world::volumes::Stage;
use crate::world::{Setup, World};

const SECOND: Duration = Duration::from_secs(1);
/// Time limit for coming to rest. A container that has crashed through the whole storm waits longer than a minute.
const BOUND: Duration = Duration::from_mins(4);
/// Time after the storm in which its requests are answered or given up.
const LAST_REQUESTS: Duration = Duration::from_secs(12);

/// Runs one seed to its end.
pub fn run_workloads(options: Options) -> Outcome {
    let mut dice = Dice::new(options.seed ^ 0x8b5);
    let mut workloads = manifests::workloads(&mut dice);
    let mut world = begin(options, &workloads, &mut dice);
    storm(&mut world, &mut workloads, &mut dice);
    world.make_calm();
    world.run_for(LAST_REQUESTS);
    remove_lost_nodes(&mut world);
    for host in world.all_hosts() {
        world.ask_leader(UserRequest::Availability { host, availability: Availability::Active });
    }
    workloads.iter_mut().for_each(manifests::release);
    // The first round takes the finalizers away, and the second makes again what they have held.
    apply_all(&mut world, &workloads);
    complete_deletions(&mut world);
    apply_all(&mut world, &workloads);
    settle_within(&mut world, BOUND);
    if world.violation.is_none() && leaders_view(&world).services().count() != workloads.len() {
        world.violated("a workload is missing, although it was applied in a calm world".to_owned());
    }
    Outcome::of(options.seed, world)
}

fn begin(options: Options, workloads: &[Value], dice: &mut Dice) -> World {
    let Options { seed, log, trace } = options;
    let managers = if dice.percent(30) { 1 } else { 3 };
    let agents = 3 + dice.below(2) - managers;
    let trace = trace.then_some(Detail::Step);
    let mut world = World::new(&Setup { seed, managers, agents, trace, log, has_chores: false });
    world.run_for(2 * SECOND);
    world.ask_leader(UserRequest::Kubectl(Kubectl::SwitchOn));
    world.run_for(SECOND);
    apply_all(&mut world, &manifests::groundwork());
    apply_all(&mut world, workloads);
    world
}

fn leaders_view(world: &World) -> View {
    world.log.view(world.leading_host().unwrap_or(HostId(0)))
}

/// Sends each object twice, as the server repeats a write that the leader's has overtaken.
fn apply_all(world: &mut World, objects: &[Value]) {
    for object in objects.iter().chain(objects) {
        world.ask_leader(UserRequest::Kubectl(Kubectl::Apply(object.clone())));
        world.run_for(SECOND / 5);
    }
}

fn sweep(world: &mut World) {
    if let Some(host) = world.leading_host() {
        world.requested(host, UserRequest::Kubectl(Kubectl::Sweep));
    }
}

fn complete_deletions(world: &mut World) {
    let end = world.now + BOUND;
    while world.violation.is_none() {
        let view = leaders_view(world);
        let Some(name) = view.terminating_documents().next().map(|stored| stored.name.to_owned()) else { return };
        if world.now > end {
            world.violated(format!("the deletion of {name} does not end"));
        }
        sweep(world);
        world.run_for(SECOND / 5);
    }
}

/// A host that has left unheard stays as a node that is down, which keeps the names of its pods until it is removed.
fn remove_lost_nodes(world: &mut World) {
    for node in list(world, "nodes") {
        if !world.hosts.iter().any(|host| node["status"]["nodeInfo"]["machineID"] == host.node_id.as_str()) {
            // This is `--force`, which the home of a volume needs.
            world.ask_leader(UserRequest::Kubectl(Kubectl::Delete { object: node, grace_seconds: Some(0) }));
            world.run_for(SECOND);
        }
    }
}

fn list(world: &World, plural: &str) -> Vec<Value> {
    let all = Scope { namespace: None, name: None };
    catalog::by_plural(plural).map_or_else(Vec::new, |resource| skep_kube::list(&leaders_view(world), resource, all))
}

fn storm(world: &mut World, workloads: &mut [Value], dice: &mut Dice) {
    world.calm = false;
    let end = world.now + dice.millis(15_000, 45_000);
    let request_gap = dice.millis(200, 1_500);
    let fault_gap = dice.millis(1_000, 8_000);
    let mut next_request = world.now;
    let mut next_fault = world.now + dice.between(Duration::ZERO, fault_gap);
    while world.now < end && world.violation.is_none() {
        world.run_until(next_request.min(next_fault).min(end));
        sweep(world);
        if world.now >= next_request {
            let host = dice.pick(&world.all_managers()).copied().unwrap_or(HostId(0));
            if let Some(requested) = any_request(world, workloads, dice) {
                world.tell(Detail::Story, format!("a user asks {host}: {}", words(&requested)));
                world.requested(host, requested);
            }
            next_request = world.now + dice.between(Duration::ZERO, request_gap * 2);
        }
        if world.now >= next_fault {
            world.ambush = Some(any_ambush(&Stage::OF_MOVES, dice));
            let fault = match (world.leading_host(), dice.below(10)) {
                (Some(host), 0..2) => Fault::Crash { host, how: Crash::Process, back_after: dice.millis(0, 3_000) },
                (_, 2..4) => Fault::Heal,
                (_, 4) => {
                    let host = HostId(dice.below(world.hosts.len()));
                    Fault::Crash { host, how: Crash::Power, back_after: dice.millis(0, 6_000) }
                }
                _ => any_fault(world.hosts.len(), &world.all_managers(), dice),
            };
            world.fault(fault);
            next_fault = world.now + dice.between(Duration::ZERO, fault_gap * 2);
        }
    }
}

fn any_request(world: &World, workloads: &mut [Value], dice: &mut Dice) -> Option<UserRequest> {
    let workload = &mut workloads[dice.below(workloads.len())];
    Some(UserRequest::Kubectl(match dice.below(20) {
        0..3 => {
            let choices = [Availability::Active, Availability::Active, Availability::Pause, Availability::Drain];
            let availability = *dice.pick(&choices)?;
            return Some(UserRequest::Availability { host: HostId(dice.below(world.hosts.len())), availability });
        }
        3..7 => any_end_of_a_pod(world, dice)?,
        8 if dice.percent(50) => return Some(UserRequest::Leave { host: HostId(dice.below(world.hosts.len())) }),
        7 | 9 => {
            Kubectl::Cascade { workload: workload.clone(), policy: dice.pick(&["Background", "Foreground", "Orphan"])? }
        }
        _ => {
            manifests::edit(workload, dice);
            Kubectl::Apply(workload.clone())
        }
    }))
}

/// A careful user forces a deletion only if the pod ran on a host that is off.
fn any_end_of_a_pod(world: &World, dice: &mut Dice) -> Option<Kubectl> {
    let pods = list(world, "pods");
    let pod = dice.pick(&pods)?.clone();
    let is_off = world.hosts.iter().any(|host| !host.has_power && pod["spec"]["nodeName"] == host.id.to_string());
    Some(match dice.below(3) {
        _ if is_off && pod["status"]["phase"] == "Running" => Kubectl::Delete { object: pod, grace_seconds: Some(0) },
        0 => Kubectl::Evict(pod),
        _ => Kubectl::Delete { object: pod, grace_seconds: *dice.pick(&[None, Some(1), Some(8)])? },
    })
}

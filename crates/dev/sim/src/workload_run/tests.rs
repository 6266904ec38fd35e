//! Tests that Kubernetes workloads keep their rules under random faults, and after partitions and power failures.

use skep_kube::json::Json;
use skep_model::services::task::TaskState;
use skep_store::{Batch, Change};

use super::*;
use crate::LogKind;

fn every(seeds: impl IntoIterator<Item = u64>, log: LogKind) {
    let model = if log == LogKind::Model { " --model" } else { "" };
    for seed in seeds {
        let violation = run_workloads(Options { seed, log, trace: false }).violation;
        assert_eq!(violation, None, "replay: cargo xtask sim --workloads --seed {seed} --trace{model}");
    }
}

#[test]
fn workloads_keep_their_rules_in_storms() {
    every(0..4, LogKind::Model);
}

#[test]
fn workloads_keep_their_rules_with_the_real_consensus() {
    every([4], LogKind::Consensus);
}

/// The Deployment `web` has three replicas, of which one may be unavailable.
fn world_at_rest() -> World {
    let mut dice = Dice::new(1);
    let mut workloads = manifests::workloads(&mut dice);
    workloads[0]["spec"]["strategy"] = serde_json::json!({"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}});
    let mut world = begin(Options { seed: 1, log: LogKind::Model, trace: false }, &workloads, &mut dice);
    settle_within(&mut world, BOUND);
    assert_eq!(world.violation, None);
    world
}

#[test]
fn a_leader_that_stops_all_pods_of_a_workload_is_caught() {
    let mut world = world_at_rest();
    let view = leaders_view(&world);
    for (name, fault) in [("local_web", "too few"), ("local_db_sts", "updates"), ("local_agent_ds", "too many nodes")] {
        let pods = view.tasks().filter(|task| task.service_name == name);
        let stops =
            pods.map(|pod| Change::SetTaskDesired { task_id: pod.id.clone(), desired_state: TaskState::Shutdown });
        let batch = Batch::new(world.hosts[0].clock(world.now), stops.collect());
        assert!(world.watch.decided(&view, &batch).unwrap_err().contains(fault), "{name}");
    }
}

fn peer_away_from_leader(world: &World) -> (Value, HostId) {
    let host_of = |pod: &Value| world.all_hosts().into_iter().find(|host| pod["spec"]["nodeName"] == host.to_string());
    let mut peers = list(world, "pods").into_iter().filter(|pod| pod.name().starts_with("peers-"));
    let pod = peers.find(|pod| host_of(pod) != world.leading_host()).unwrap();
    let host = host_of(&pod).unwrap();
    (pod, host)
}

#[test]
fn an_ordinal_of_a_host_that_is_cut_off_runs_twice_only_if_a_user_forces_it() {
    let mut world = world_at_rest();
    let (pod, host) = peer_away_from_leader(&world);
    world.fault(Fault::Isolate { host });
    for grace_seconds in [None, Some(0)] {
        assert_eq!(world.violation, None);
        world.ask_leader(UserRequest::Kubectl(Kubectl::Delete { object: pod.clone(), grace_seconds }));
        world.run_for(30 * SECOND);
    }
    assert!(world.violation.unwrap().starts_with(&format!("the pod {} starts on", pod.name())));
}

#[test]
fn pods_with_names_or_data_start_again_in_place_after_a_power_failure_of_all_hosts() {
    let mut world = world_at_rest();
    let before = leaders_view(&world);
    for host in world.all_hosts() {
        world.fault(Fault::Crash { host, how: Crash::Power, back_after: 20 * SECOND });
    }
    world.run_for(60 * SECOND);
    assert_eq!(world.violation, None);
    let after = leaders_view(&world);
    for old in before.tasks().filter(|task| task.is_live() && task.service_name != "local_web") {
        let pod = after.task(&old.id).unwrap_or_else(|| panic!("{} was replaced", old.name()));
        assert!(pod.is_ready() && pod.container_reports().all(|(_, report)| report.restarts > 0), "{:?}", pod.status);
    }
}

#[test]
fn a_pod_that_was_replaced_while_its_host_was_off_does_not_start_from_the_disk() {
    let mut world = world_at_rest();
    let (pod, host) = peer_away_from_leader(&world);
    world.fault(Fault::Crash { host, how: Crash::Power, back_after: 20 * SECOND });
    world.fault(Fault::Isolate { host });
    world.run_for(5 * SECOND);
    world.ask_leader(UserRequest::Kubectl(Kubectl::Delete { object: pod, grace_seconds: Some(0) }));
    world.run_for(40 * SECOND);
    assert_eq!(world.hosts[host.0].engine.running().count(), 0);
    world.make_calm();
    settle_within(&mut world, BOUND);
    assert_eq!(world.violation, None);
}

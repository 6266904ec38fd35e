use skep_kube::json::Json;
use skep_model::task::TaskState;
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

#[test]
fn an_ordinal_of_a_host_that_is_cut_off_runs_twice_only_if_a_user_forces_it() {
    let mut world = world_at_rest();
    let pods = ["peers-1", "peers-2"]
        .map(|name| skep_kube::get(&leaders_view(&world), catalog::by_plural("pods").unwrap(), "local", name).unwrap());
    let host_of = |pod: &Value| world.all_hosts().into_iter().find(|host| pod["spec"]["nodeName"] == host.to_string());
    let pod = pods.iter().find(|pod| host_of(pod) != world.leading_host()).unwrap();
    let host = host_of(pod).unwrap();
    world.fault(Fault::Isolate { host });
    for grace_seconds in [None, Some(0)] {
        assert_eq!(world.violation, None);
        world.ask_leader(Wish::Kubectl(Kubectl::Delete { object: pod.clone(), grace_seconds }));
        world.run_for(30 * SECOND);
    }
    assert!(world.violation.unwrap().starts_with(&format!("the pod {} starts on", pod.name())));
}

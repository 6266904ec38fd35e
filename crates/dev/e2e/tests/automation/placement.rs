//! Tests of automatic placement: rebalancing when a host returns, affinities, and eviction by priority.

use std::time::Duration;

use skep_e2e::{LATER, Lab, eventually};

use crate::automation::swarm::{Swarm, await_answers, get};

#[test]
fn a_host_that_returns_gets_its_share_only_when_it_stays_and_affinities_hold() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 2)) else { return };
    let lab = &swarm.lab;
    swarm.deploy("placement", &[("5m", "10s")]);
    let hosts =
        |service: &str| Vec::from_iter(lab.running(&format!("app_{service}")).into_iter().map(|(node, _)| node));
    let [api, batch] = ["api", "batch"].map(|service| hosts(service).remove(0));
    assert!(hosts("cache") == [api.clone()] && batch != api);

    let lost = if api == "node1" { batch } else { api };
    lab.lab(&["kill", &lost]).ok();
    eventually(LATER, "all tasks run elsewhere", || {
        let all = ["web", "api", "cache", "batch"].map(hosts).concat();
        all.len() == 12 && !all.contains(&lost)
    });
    assert!(hosts("cache") == hosts("api") && hosts("batch") != hosts("api"));

    let load = swarm.load(2, 20, &[1], |proxy| get(proxy, "/"));
    let tasks = || swarm.sh("docker service ps -q app_web | sort").ok();
    let before = tasks();
    let number = lost.trim_start_matches("node").parse().unwrap();
    // Together its visits last for the label's time. Their length is the input of the test.
    for _ in 0..4 {
        lab.lab(&["start", &lost]).ok();
        lab.await_node(1, number, "Ready");
        std::thread::sleep(Duration::from_millis(2500));
        lab.lab(&["kill", &lost]).ok();
        lab.await_node(1, number, "Down");
        assert_eq!(tasks(), before, "a host that comes and goes gets no task");
    }

    lab.lab(&["start", &lost]).ok();
    eventually(LATER, "three tasks on each host", || {
        let web = hosts("web");
        ["node1", "node2", "node3"].iter().all(|node| web.iter().filter(|own| own == node).count() == 3)
    });
    swarm.soon("skep explain app_web", "no task moves");
    await_answers(&load, 50);
    assert_eq!(swarm.decisions("app_web", "Moving").len(), 3);
    assert_eq!(load.so_far().1, [""; 0]);
}

#[test]
fn a_high_priority_evicts_the_fewest_lower_tasks_and_never_an_equal_one() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    let memory: u64 =
        swarm.sh("docker node inspect -f '{{.Description.Resources.MemoryBytes}}' self").ok().parse().unwrap();
    let create = |name: &str, tenths: u64, flags: &str| {
        let reserved = memory / 10 * tenths;
        swarm
            .sh(&format!("docker service create -d --name {name} --reserve-memory {reserved} {flags} skep/whoami"))
            .ok();
    };
    create("small", 1, "--replicas 3");
    create("large", 3, "");
    create("equal", 4, "-l skep.priority=5");
    [("small", 3), ("large", 1), ("equal", 1)].iter().for_each(|(name, count)| swarm.lab.await_running(name, *count));
    create("urgent", 3, "-l skep.priority=5");
    swarm.lab.await_running("urgent", 1);
    swarm.says("skep explain large", "to make room for urgent.1 (priority 5)");
    create("huge", 4, "-l skep.priority=5");
    swarm.soon("skep explain huge", "insufficient resources");
    assert_eq!(swarm.sh("docker service ps -q small equal urgent | wc -l").ok(), "5");
}

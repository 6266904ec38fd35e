//! Tests that a swarm survives the loss of any minority of its managers during a deploy. In the end, the hosts must run
//! exactly the requested services, with no network interface left over.
//!
//! These tests do not run against dockerd. After a change of leader, dockerd needs minutes to notice a dead host.

use skep_e2e::{LATER, Lab, eventually};

const WEB: &str = "service create --detach --name web --replicas 4 --stop-grace-period 100ms --update-parallelism 1 \
                   --update-monitor 100ms --update-order start-first busybox sleep 1000";

fn deploy(lab: &Lab) {
    lab.give_busybox();
    lab.docker(1, WEB).ok();
    lab.await_exact(1, &[("web", 4)]);
}

/// Starts a rolling update, and waits until it is under way.
fn begin_update(lab: &Lab, through: usize, step: &str) {
    lab.change(through, &format!("service update --detach --env-add STEP={step} web"));
    eventually(LATER, "the update has begun", || {
        let words = ["service", "inspect", "-f", "{{.UpdateStatus.State}}", "web"];
        matches!(lab.docker_words(through, &words).stdout.trim(), "updating" | "completed")
    });
}

/// Waits until every wanted task has this step in its spec. (The service's update status is no help: scaling clears it,
/// as in Docker.)
fn await_updated(lab: &Lab, through: usize, step: &str) {
    eventually(LATER * 2, "every task is of the new specification", || {
        let listed = lab.docker(through, "service ps -q --no-trunc --filter desired-state=running web").stdout;
        let mut words = vec!["inspect", "--type", "task", "-f", "{{.Spec.ContainerSpec.Env}}"];
        words.extend(listed.lines());
        let specs = lab.docker_words(through, &words);
        !listed.is_empty() && specs.code == 0 && specs.stdout.lines().all(|env| env == format!("[STEP={step}]"))
    });
}

fn cause(lab: &Lab, fault: &str, victim: usize) {
    let name = format!("node{victim}");
    lab.lab(&[fault, &name]).ok();
}

fn undo(lab: &Lab, fault: &str, victim: usize) {
    match fault {
        "kill" => drop(lab.lab(&["start", &format!("node{victim}")]).ok()),
        _ => drop(lab.lab(&["heal"]).ok()),
    }
    let nodes = lab.size();
    let through = if victim == 1 { 2 } else { 1 };
    eventually(LATER, "every node is ready", || {
        let listed = lab.docker_words(through, &["node", "ls", "--format", "{{.Status}} {{.ManagerStatus}}"]).stdout;
        listed.lines().filter(|l| l.starts_with("Ready") && !l.contains("Unreachable")).count() == nodes
    });
}

/// Hits a leader, a follower and a worker in turn, each during a rolling update.
fn each_kind_of_host(fault: &str) {
    let lab = Lab::swarm(3, 2);
    if lab.is_dockerd() {
        return;
    }
    deploy(&lab);
    for (step, kind) in ["leader", "follower", "worker"].into_iter().enumerate() {
        let leader = lab.await_leader(1);
        let victim = match kind {
            "leader" => leader,
            "follower" => leader % 3 + 1,
            _ => 4,
        };
        let through = (1..=3).find(|node| *node != victim).expect("three managers");
        eprintln!("{fault} the {kind}, node{victim}, asking node{through}");
        begin_update(&lab, through, &step.to_string());
        cause(&lab, fault, victim);
        // A write during the fault succeeds, whoever leads then.
        let replicas = 5 + step;
        lab.scale(through, "web", replicas);
        lab.await_exact(through, &[("web", replicas)]);
        await_updated(&lab, through, &step.to_string());
        undo(&lab, fault, victim);
        // The host that comes back brings back no old state.
        lab.await_exact(through, &[("web", replicas)]);
        lab.await_exact(victim.min(3), &[("web", replicas)]);
    }
    lab.docker(1, "service rm web").ok();
    lab.await_exact(1, &[]);
}

#[test]
fn exactly_the_requested_services_run_after_hosts_are_killed_during_deploys() {
    each_kind_of_host("kill");
}

#[test]
fn exactly_the_requested_services_run_after_hosts_are_cut_off_during_deploys() {
    each_kind_of_host("partition");
}

#[test]
fn a_daemon_paused_for_three_seconds_loses_no_task() {
    let lab = Lab::swarm(3, 2);
    if lab.is_dockerd() {
        return;
    }
    deploy(&lab);
    for (step, victim) in [lab.await_leader(1), lab.await_leader(1) % 3 + 1, 5].into_iter().enumerate() {
        let through = (1..=3).find(|node| *node != victim).expect("three managers");
        begin_update(&lab, through, &step.to_string());
        cause(&lab, "pause", victim);
        // The length of the pause is the fault.
        std::thread::sleep(std::time::Duration::from_secs(3));
        lab.lab(&["resume", &format!("node{victim}")]).ok();
        await_updated(&lab, through, &step.to_string());
        lab.await_exact(through, &[("web", 4)]);
    }
}

#[test]
fn five_managers_survive_the_loss_of_two_and_refuse_writes_without_a_third() {
    let lab = Lab::swarm(5, 0);
    if lab.is_dockerd() {
        return;
    }
    deploy(&lab);
    lab.docker(1, "service create --detach --name site --mode global --publish 8080:80 skep/whoami").ok();
    lab.await_exact(1, &[("web", 4), ("site", 5)]);
    let leader = lab.await_leader(1);
    let others: Vec<usize> = (1..=5).filter(|node| *node != leader).collect();
    let (second, third, through, last) = (others[0], others[1], others[2], others[3]);
    // conformance: works | two of five managers are lost, the leader among them
    begin_update(&lab, through, "1");
    lab.lab(&["kill", &format!("node{leader}"), &format!("node{second}")]).ok();
    lab.scale(through, "web", 6);
    lab.await_exact(through, &[("web", 6), ("site", 3)]);
    await_updated(&lab, through, "1");
    // conformance: works | without a quorum reads work, writes are refused, and tasks go on running
    lab.lab(&["partition", &format!("node{third}")]).ok();
    eventually(LATER, "a write is refused, and why is told", || {
        let said = lab.docker(through, "service scale --detach web=9").fails("");
        said.contains("The swarm does not have a leader. It's possible that too few managers are online.")
            && said.contains("Make sure more than half of the managers are online.")
    });
    for node in [through, last] {
        assert_eq!(lab.docker(node, "service ls -q").ok().lines().count(), 2, "reads are answered");
        // A task on the separated host still belongs to the service, because nobody can remove it.
        let url = format!("http://{}:8080", lab.address(node));
        eventually(LATER, "what runs is reached", || lab.curl(&url).code == 0);
        assert!(!lab.docker(node, "ps -q").ok().is_empty());
    }
    lab.lab(&["heal"]).ok();
    eventually(LATER, "writes are taken again", || lab.docker(through, "service scale --detach web=7").code == 0);
    lab.await_exact(last, &[("web", 7), ("site", 3)]);
    lab.lab(&["start", &format!("node{leader}"), &format!("node{second}")]).ok();
    lab.await_exact(leader, &[("web", 7), ("site", 5)]);
    for node in 1..=5 {
        let url = format!("http://{}:8080", lab.address(node));
        eventually(LATER, "every host answers", || lab.curl(&url).code == 0);
    }
}

#[test]
fn a_manager_with_a_full_disk_reports_it_and_the_others_go_on() {
    let lab = Lab::up(&["--managers", "3", "--workers", "0", "--disk", "512M"]);
    if lab.is_dockerd() {
        return;
    }
    deploy(&lab);
    let leader = lab.await_leader(1);
    let mut replicas = 4;
    for victim in [leader % 3 + 1, leader] {
        let through = (1..=3).find(|node| *node != victim).expect("three managers");
        let fill = lab.data_root(victim).join("fill");
        let fill = fill.to_str().expect("a path");
        lab.on(victim, &["dd", "if=/dev/zero", &format!("of={fill}"), "bs=4k"]).fails("No space left on device");
        // Writes through the other managers succeed, whoever led before. They go on until the log's spare room and the
        // reserve are used up.
        let label = format!("filled={}", "x".repeat(60_000));
        let hostname = format!("node{victim}");
        let shown = ["node", "inspect", "--format", "{{.ManagerStatus.Reachability}}", &hostname];
        eventually(LATER * 4, "the full manager is missed", || {
            for _ in 0..20 {
                let words = ["node", "update", "--label-add", &label, "self"];
                eventually(LATER, "a write through another manager", || lab.docker_words(through, &words).code == 0);
            }
            lab.docker_words(through, &shown).stdout.trim() == "unreachable"
        });
        let log = lab.data_root(victim).parent().expect("the host's folder").join("daemon.log");
        assert!(std::fs::read_to_string(log).expect("the log").contains("No space left on device"));
        // It works again once there is space.
        lab.on(victim, &["rm", fill]).ok();
        replicas += 1;
        lab.scale(through, "web", replicas);
        eventually(LATER, "a write through the manager that was full", || {
            lab.docker(victim, "node update --label-add freed=yes self").code == 0
        });
        lab.await_exact(victim, &[("web", replicas)]);
    }
}

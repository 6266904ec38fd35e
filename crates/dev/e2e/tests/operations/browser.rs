//! Runs the dashboard's browser tests (`crates/faces/dashboard/browser/`) in Chromium. Each test file gets a swarm of
//! its own.

use skep_e2e::Lab;
use skep_e2e::shell::Shell;

use crate::operations::setup::ACCOUNT;

fn run(file: &str) {
    run_after(file, |_| ());
}

/// Chromium drops its connections when any interface changes, as those of other labs do. So it runs in the network of a
/// fourth host, which is not in the swarm.
fn run_after(file: &str, prepare: fn(&Shell)) {
    let Some(shell) = Shell::of(Lab::hosts(4)) else { return };
    shell.lab.give_busybox();
    shell.sh("docker swarm init --advertise-addr $NODE1").ok();
    for host in ["$HOST2", "$HOST3"] {
        shell.sh(&format!("docker -H {host} swarm join --token $(docker swarm join-token -q worker) $NODE1")).ok();
    }
    shell.sh(ACCOUNT).ok();
    shell.soon("get -k https://$NODE1", "<title>skep");
    prepare(&shell);
    let tests = concat!(env!("CARGO_MANIFEST_DIR"), "/../../faces/dashboard/browser");
    let node =
        format!("exec nsenter --net=/run/netns/skep-$LAB-node4 node --test-reporter spec '{tests}/{file}.test.js'");
    assert!(shell.script(&node).status().is_ok_and(|status| status.success()));
}

#[test]
fn the_dashboard_shows_the_swarm() {
    run("viewing");
}

#[test]
fn the_dashboard_changes_the_swarm() {
    run("changing");
}

#[test]
fn the_dashboard_deploys_stacks() {
    run("deploying");
}

#[test]
fn the_dashboard_knows_its_users() {
    run("access");
}

#[test]
fn the_dashboard_steers_automation() {
    run("automation");
}

#[test]
fn the_dashboard_shows_traffic_the_timeline_and_silences() {
    run("monitoring");
}

#[test]
fn the_dashboard_shows_pods_and_kubernetes_workloads() {
    run("pods");
}

#[test]
fn the_dashboard_does_the_chores() {
    run("chores");
}

#[test]
fn every_chore_of_a_week_with_django_is_one_form() {
    run_after("week", |shell| {
        crate::deploy::week::club(shell);
    });
}

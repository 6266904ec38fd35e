//! Golden tests: each scripted scenario in `golden/` must produce its recorded trace. `UPDATE_GOLDEN=1` records the
//! present trace; read the difference before you commit it.

use std::path::Path;

fn plays(name: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name).with_extension("txt");
    let expected = std::fs::read_to_string(&path).expect("the script can be read");
    let happened = skep_sim::play(&expected).expect("every invariant holds");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, &happened).expect("the script can be written");
    } else if happened != expected {
        let (number, (was, is)) =
            expected.lines().zip(happened.lines()).enumerate().find(|(_, (a, b))| a != b).unwrap_or_default();
        panic!(
            "{} tells another story from line {}:\n  expected {was}\n  happened {is}\nUPDATE_GOLDEN=1 writes it all",
            path.display(),
            number + 1
        );
    }
}

macro_rules! golden {
    ($($name:ident)*) => { $(#[test] fn $name() { plays(stringify!($name)); })* };
}

golden! {
    leader_killed_in_a_deploy
    worker_cut_off_and_back
    leader_cut_off
    follower_with_a_full_disk
    update_across_failover
    power_cut_of_everything
    one_that_never_runs_twice
    a_worker_takes_over
    a_manager_taken_out_while_cut_off
    workers_that_leave_and_join_again
    a_pinned_database_outlasts_a_cut
    shared_storage_waits_for_the_failover_delay
    the_loss_of_the_managers_stops_no_writer
    hosts_find_out_that_a_volume_is_shared
    a_drain_takes_the_data_along
    a_host_that_joins_again_brings_its_data_back
}

/// Returns the story of a worker whose daemon is away for eight seconds.
fn away(how: &str) -> String {
    let script = "> managers 3\n> agents 2\n> run 2s\n> create web replicas=5\n> run 2s\n";
    skep_sim::play(&format!("{script}> {how} n4 8s\n> run 12s\n> calm\n")).expect("every invariant holds")
}

#[test]
fn a_daemon_that_restarts_in_order_keeps_its_tasks() {
    let story = away("restart");
    assert!(!story.contains("n4 is down") && !story.contains("#2 is made"), "{story}");
    let story = away("crash");
    assert!(story.contains("n4 is down") && story.contains("#2 is made"), "{story}");
}

#[test]
fn only_the_leader_of_a_large_swarm_outlasts_a_second_without_its_followers() {
    let story = |size: &str| {
        let script = format!("> managers 3\n> agents 2\n{size}> run 2s\n> freeze n2 1s\n> freeze n3 1s\n> run 3s\n");
        skep_sim::play(&script).expect("every invariant holds")
    };
    let (small, large) = (story(""), story("> large\n"));
    assert!(small.contains("n1 no longer leads"), "{small}");
    assert!(large.contains("n1 leads") && !large.contains("no longer leads"), "{large}");
}

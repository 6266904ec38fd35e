//! Tests of deploying a stack under simulated faults. These tests check whether each deploy succeeds or is rolled back.
//!
//! Meanwhile the simulator's invariants check that a database migration runs at most once, that a deploy does what its
//! dry run predicted, and that start conditions such as `depends_on` are met.

use std::ops::Range;

use skep_sim::{LogKind, Options, run_stacks};

/// The managers take no tasks, so killing one ends no container's watch.
const SHOP: &str = "\
> managers 3
> agents 2
> model
> run 1s
> drain n1
> drain n2
> drain n3
> run 100ms
> deploy
> run 4s
";

/// Kills the leader after each log entry of the release in turn, until the release ends before that.
fn ends_alike_wherever_the_leader_dies(release: &str, ending: &str) {
    for entries in 1.. {
        let script = format!("{SHOP}> deploy {release}\n> entries {entries}\n> crash leader 1s\n> calm\n");
        let story = skep_sim::play(&script).unwrap_or_else(|why| panic!("{why}\n{script}"));
        assert!(story.contains(ending), "{story}");
        assert!(story.contains("shop_migrate.0#2 is made") && !story.contains("shop_migrate.0#3"), "{story}");
        if story.find(ending) < story.find("> crash") {
            return assert!(entries > 5, "{story}");
        }
    }
}

#[test]
fn a_good_release_is_deployed_wherever_the_leader_dies() {
    ends_alike_wherever_the_leader_dies("api=ok:2 web=ok:2", "revision 2 of shop is deployed");
}

#[test]
fn a_release_whose_last_service_fails_is_rolled_back_wherever_the_leader_dies() {
    ends_alike_wherever_the_leader_dies("api=ok:2 web=doomed:2", "revision 2 of shop is rolled back");
}

#[test]
fn a_failed_migration_runs_once_and_the_old_tasks_never_stop() {
    let story = skep_sim::play(&format!("{SHOP}> deploy migrate=doomed:2 api=ok:2\n> calm\n")).unwrap();
    assert!(story.contains("revision 2 of shop is rolled back: shop_migrate failed"), "{story}");
    assert!(!story.contains("shop_migrate.0#3") && !story.contains("shop_api.1#2"), "{story}");
}

fn every(seeds: Range<u64>, log: LogKind) {
    let model = if log == LogKind::Model { " --model" } else { "" };
    for seed in seeds {
        if let Some(violation) = run_stacks(Options { seed, log, trace: false }).violation {
            panic!("seed {seed}: {violation}\n  replay: cargo xtask sim --stacks --seed {seed} --trace{model}");
        }
    }
}

#[test]
fn deploys_keep_their_promises_in_storms() {
    every(0..10, LogKind::Model);
}

#[test]
fn deploys_keep_their_promises_with_the_real_consensus() {
    every(10..11, LogKind::Consensus);
}

//! Tests of canary releases: when a canary is rolled back, and when it passes.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use skep_e2e::{Following, Lab, eventually};

use crate::automation::swarm::{DEPLOY, ECHO, Swarm, get};

/// The canary gets about one error a second, and fails at the sixth.
const GONE_WITHIN: Duration = Duration::from_mins(1);

/// Returns `path` for every twentieth request.
fn sometimes(path: &str) -> &str {
    static TURN: AtomicU32 = AtomicU32::new(0);
    if TURN.fetch_add(1, Ordering::Relaxed).is_multiple_of(20) { path } else { "/" }
}

#[test]
fn a_canary_that_fails_more_often_is_rolled_back_by_the_next_leader() {
    let Some(swarm) = Swarm::of(Lab::swarm(3, 0)) else { return };
    swarm.deploy("canaries", &[ECHO]);
    let tasks = || swarm.sh("docker service ps -q -f desired-state=running app_web | sort").ok();
    let old = tasks();
    swarm.edit("NAME: one", "NAME: two");
    let mut deploy = Following::start(swarm.script(&format!("{DEPLOY} 2>&1")));
    swarm.lab.await_running("app_web", 3);
    let load = swarm.load(4, 20, &[1, 2, 3], |proxy| get(proxy, sometimes("/?only=one")));
    let begun = Instant::now();
    swarm.change_leader();
    let containers = "for host in $HOST1 $HOST2 $HOST3; do docker -H $host ps -qf name=app_web; done | wc -l";
    eventually(GONE_WITHIN.saturating_sub(begun.elapsed()), "the canary is gone", || {
        !swarm.decisions("app_web", "The canary failed: it had").is_empty() && swarm.sh(containers).ok() == "2"
    });
    let (answered, failed) = load.so_far();
    assert!(failed.len() < answered / 40 + 10, "{} of {answered} requests have failed", failed.len());
    drop(load);
    swarm.soon("skep stack ls", "rolled back");
    assert_ne!(deploy.await_end(), 0);
    assert_eq!(tasks(), old);
}

#[test]
fn a_canary_passes_without_traffic_when_both_versions_fail_alike_and_on_request() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.deploy("canaries", &[ECHO, ("10%,10m", "50%,5s")]);
    swarm.edit("NAME: one", "NAME: two");
    swarm.sh(DEPLOY).ok();
    swarm.await_decision("app_web", "passed by its health alone");

    // Chance cannot fail it: with half of the requests the score needs 14 errors, and a client adds one a second.
    let load = swarm.load(2, 20, &[1], |proxy| get(proxy, sometimes("/?status=500")));
    swarm.edit("NAME: two", "NAME: three");
    swarm.sh(DEPLOY).ok();
    swarm.await_decision("app_web", "The canary passed with");
    drop(load);

    swarm.change("docker service update -d --label-add skep.canary=10%,1h --env-add NAME=four app_web");
    swarm.lab.await_running("app_web", 3);
    swarm.sh("skep service promote app_web").ok();
    swarm.soon("docker service inspect -f '{{.UpdateStatus.State}}' app_web", "completed");
    swarm.says("get http://web.test/", "name=four");
}

//! Tests of the metrics for replica counts, updates and scheduled runs.

use std::time::SystemTime;

use skep_e2e::Lab;

use crate::automation::swarm::Swarm;

const CREATE: &str = "docker service create -d --no-resolve-image --stop-signal KILL";

#[test]
fn metrics_have_the_wanted_and_running_replicas_and_the_state_of_an_update() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    let series = |name: &str| format!(r#"skep_{name}_tasks{{service="web",stack=""}}"#);
    let state = |word: &str| format!(r#"skep_service_update_state{{service="web",stack="",state="{word}"}}"#);
    let update = |flags: &str| swarm.change(&format!("docker service update -d --no-resolve-image {flags} web"));

    // The spec has one replica, autoscaling wants three, and two fit.
    let scale = "-l skep.scale=3..5 -l skep.scale.cpu=1 --replicas-max-per-node 2";
    swarm.sh(&format!("{CREATE} --name web {scale} --update-monitor 1h --rollback-monitor 1s busybox sleep 1000")).ok();
    swarm.await_metric(&series("service_running"), 2);
    let counts = ["service_desired", "scale_min", "scale_max"].map(|name| swarm.metric(&series(name)));
    assert_eq!(counts, [3, 3, 5].map(Some));
    assert_eq!(swarm.metric(&state("completed")), None);
    update("--label-rm skep.scale --label-rm skep.scale.cpu");
    assert_eq!(["service_desired", "scale_max"].map(|name| swarm.metric(&series(name))), [Some(3), None]);
    update("--replicas 1");
    swarm.await_metric(&series("service_running"), 1);

    update("--env-add NAME=two");
    swarm.await_metric(&state("updating"), 1);
    update("--args false");
    swarm.await_metric(&state("paused"), 1);
    assert_eq!(swarm.metric(&state("updating")), Some(0));
    swarm.change("docker service rollback -d web");
    swarm.await_metric(&state("rollback_completed"), 1);
}

#[test]
fn metrics_follow_the_runs_of_a_schedule() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    let series = |name: &str| format!(r#"skep_schedule_{name}{{service="job",stack=""}}"#);
    let read =
        || ["running", "last_run_failed", "last_success_timestamp_seconds"].map(|name| swarm.metric(&series(name)));
    let now = || SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();

    // A run lasts until the test sends it an exit code. It is due on leap days, so none is due during the test.
    let job = "--mount type=bind,src=$PWD,dst=/in busybox sh -c 'exit $(cat /in/code)'";
    swarm.sh(&format!("mkfifo code; {CREATE} --name job -l 'skep.cron=30 2 29 2 *' {job}")).ok();
    let run = |code: u8| {
        swarm.sh("skep schedule run -d job").ok();
        swarm.await_metric(&series("running"), 1);
        swarm.sh(&format!("timeout 60 sh -c 'echo {code} >code'")).ok();
        swarm.await_metric(&series("running"), 0);
    };
    swarm.soon("skep schedule ls", "next at");
    assert_eq!(read(), [Some(0), None, Some(0)]);
    let due = swarm.metric(&series("next_due_timestamp_seconds")).unwrap();
    swarm.says(&format!("date -u -d @{due} +%FT%T"), "-02-29T02:30:00");

    let began = now();
    run(0);
    let [_, failed, succeeded_at] = read();
    assert_eq!(failed, Some(0));
    assert!((began..=now()).contains(&succeeded_at.unwrap()), "{succeeded_at:?}");
    run(3);
    assert_eq!(read(), [Some(0), Some(1), succeeded_at]);
}

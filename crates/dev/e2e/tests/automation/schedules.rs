//! Tests of scheduled services: the history of their runs, and exactly one run for each due time while managers fail.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::Value;
use skep_e2e::{LATER, Lab, eventually};

use crate::automation::swarm::{DEPLOY, Swarm};

const CREATE: &str = "timeout 60 docker service create -q --no-resolve-image --stop-grace-period 1s";

#[test]
fn runs_have_a_history_with_output_and_exit_code_and_a_failure_is_an_alert() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 1)) else { return };
    // A leap day, so that no run is due during the test.
    let said = swarm.deploy("schedules", &[("30 2 * * *", "30 2 29 2 *")]);
    assert!(said.contains("-02-29 02:30:00 CET"), "{said}");
    swarm.says("skep schedule run app_report", "reports so far: 1");
    swarm.edit("reports so far", "reports");
    swarm.sh(DEPLOY).ok();
    swarm.says("skep schedule run app_report", "reports: 2");
    eventually(LATER, "the stored output", || swarm.list("app_report", "Runs")[1]["Output"] == "reports so far: 1\n");
    swarm.says("skep explain --exit-code app_report && echo well", "well");

    swarm.sh(&format!("{CREATE} --name wrong -l skep.cron=nightly busybox")).fails("such as `30 2 * * *`");
    swarm
        .sh(&format!("{CREATE} --name bad --mode replicated-job -l skep.cron=off busybox sh -c 'echo oops; exit 3'"))
        .ok();
    assert_eq!(swarm.sh("skep schedule run bad").code, 3);
    swarm.says("skep schedule logs bad 1", "oops");
    swarm.soon("skep alert ls", "Service bad: Run 1 failed");
    swarm.soon("docker events --since 10m --until 0s --filter type=automation", "Run 1 failed");

    swarm.sh(&format!("{CREATE} --name slow -l 'skep.cron=@every 2s' -l skep.cron.timeout=5s busybox sleep 100")).ok();
    swarm.soon("skep schedule history slow", "run 1 had not ended");
    swarm.soon("skep schedule history slow", "timeout of 5 seconds");
    swarm.sh("docker service rm slow").ok();

    let labels =
        "-l swarm.cronjob.enable=true -l 'swarm.cronjob.schedule=*/2 * * * * *' -l swarm.cronjob.skip-running=true";
    swarm.sh(&format!("{CREATE} -d --name old --replicas 0 --restart-condition none {labels} busybox true")).ok();
    swarm.says("skep automation ls", "automation.other-tools is off");
    swarm.sh("skep settings set automation.other-tools=true; docker tag busybox crazymax/swarm-cronjob").ok();
    swarm.await_decision("old", "succeeded");
    for role in ["manager", "worker"] {
        let job = r#"-l 'ofelia.job-exec.tidy.schedule=@every 2s' -l 'ofelia.job-exec.tidy.command=sh -c "cat /mark; exit 4"'"#;
        let place = format!("--name {role} --constraint node.role=={role} -l ofelia.enabled=true");
        swarm.sh(&format!("{CREATE} -d {place} {job} busybox sh -c 'echo inside >/mark; sleep 100'")).ok();
        swarm.soon(&format!("skep schedule logs {role}"), "inside");
    }
    swarm.soon("skep alert ls", "of the command tidy: failed (exit code 4)");
    swarm.sh(&format!("{CREATE} -d --name tool --constraint node.role==manager crazymax/swarm-cronjob sleep 100")).ok();
    swarm.soon("skep alert ls", "swarm-cronjob still runs");
}

fn size(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a number"))
}

/// Returns the time from one run's due time to another's.
fn seconds_between(earlier: &Value, later: &Value) -> u64 {
    const DAY: u64 = 86_400;
    let second_of_day = |run: &Value| {
        let clock = &run["Due"].as_str().expect("a due time")[11..19];
        clock.split(':').fold(0, |sum, part| sum * 60 + part.parse::<u64>().expect("a number"))
    };
    (DAY + second_of_day(later) - second_of_day(earlier)) % DAY
}

/// `SKEP_E2E_KILLS` sets the number of leaders that die.
#[test]
fn each_due_time_has_one_run_while_leaders_die() {
    let Some(swarm) = Swarm::of(Lab::swarm(3, 1)) else { return };
    let lab = &swarm.lab;
    let job = "--constraint node.role==worker --mount type=bind,src=$PWD,dst=/out busybox sh -c 'echo >>/out/runs'";
    swarm.sh(&format!("{CREATE} -d --name tick -l 'skep.cron=@every 2s' {job}")).ok();
    let mut runs = BTreeMap::new();
    let mut count = |state: &str| {
        runs.extend(swarm.list("tick", "Runs").into_iter().map(|run| (run["Run"].as_u64(), run)));
        runs.values().filter(|run| run["State"] == state).count()
    };
    let kills = size("SKEP_E2E_KILLS", 3);
    let mut elections = Duration::ZERO;
    for _ in 0..kills {
        let before = count("succeeded");
        let old = lab.await_leader(1);
        let killed_at = Instant::now();
        lab.lab(&["kill", &format!("node{old}")]).ok();
        eventually(LATER, "another manager leads", || lab.leader(old % 3 + 1).is_some_and(|new| new != old));
        elections += killed_at.elapsed();
        lab.lab(&["start", &format!("node{old}")]).ok();
        eventually(LATER, "a run under the next leader", || count("succeeded") > before + 1);
    }
    swarm.change("docker service update -d --label-add skep.cron=off tick");
    eventually(LATER, "the end of the last run", || count("running") == 0);
    assert_eq!(swarm.sh("wc -l <runs").ok(), count("succeeded").to_string());
    let due = Vec::from_iter(runs.values().map(|run| run["Due"].to_string()));
    assert!(due.is_sorted_by(|earlier, later| earlier < later), "{due:?}");
    let pairs = runs.values().zip(runs.values().skip(1));
    let lost: u64 = pairs.map(|(earlier, later)| seconds_between(earlier, later) / 2 - 1).sum();
    eprintln!("{lost} due times were lost and {} listed, with {elections:?} of elections", runs.len());
    assert!(lost <= elections.as_secs() / 2 + kills, "{due:?}");

    // The swarm loses its quorum.
    swarm.change("docker service update -d --label-add 'skep.cron=@every 1s' tick");
    swarm.soon("skep schedule ls", "next at");
    swarm.sh("skep lab kill --name $LAB node2; skep lab kill --name $LAB node3").ok();
    let lost_at = Instant::now();
    eventually(LATER, "several due times pass", || lost_at.elapsed().as_secs() >= 3);
    let before = swarm.decisions("tick", "count as one");
    lab.lab(&["start", "node2"]).ok();
    eventually(LATER, "one run for all", || {
        swarm.decisions("tick", "count as one").iter().any(|one| !before.contains(one))
    });
}

/// `SKEP_E2E_PERIODS` sets the length of the outage.
#[test]
fn managers_that_were_off_for_many_periods_make_one_run() {
    let Some(swarm) = Swarm::of(Lab::swarm(3, 1)) else { return };
    let periods = size("SKEP_E2E_PERIODS", 5);
    let place = "--constraint node.role==worker --mount type=bind,src=$PWD,dst=/out";
    // A run lasts until the test ends it, so no later due time can start another.
    let job = "busybox sh -c 'echo run >>/out/runs; cat /out/end'";
    swarm.sh(&format!("mkfifo end; {CREATE} -d --name tick -l 'skep.cron=@every 1s' {place} {job}")).ok();
    swarm.soon("grep -x run runs | wc -l", "1");

    // The first run ends while no manager can learn of it.
    swarm.sh("for n in 1 2 3; do skep lab kill --name $LAB node$n; done; timeout 60 sh -c 'echo >end'").ok();
    // The length of the outage is the input of the test, not a wait for something.
    std::thread::sleep(Duration::from_secs(periods));
    assert_eq!(swarm.sh("wc -l <runs").ok(), "1");
    swarm.sh("for n in 1 2; do skep lab start --name $LAB node$n; done").ok();

    let mut runs = BTreeMap::new();
    eventually(LATER, "a second container, and a due time after it", || {
        runs.extend(swarm.list("tick", "Runs").into_iter().map(|run| (run["Run"].as_u64(), run)));
        let from_second = runs.values().skip(1).skip_while(|run| run["State"] != "running");
        from_second.count() > 1 && swarm.sh("wc -l <runs").ok() == "2"
    });
    let mut pairs = runs.values().zip(runs.values().skip(1));
    let is_for_outage =
        |(earlier, later): (&Value, &Value)| seconds_between(earlier, later) >= periods && later["State"] == "running";
    assert!(pairs.any(is_for_outage), "{runs:#?}");
}

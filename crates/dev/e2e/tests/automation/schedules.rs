use std::collections::BTreeMap;

use skep_e2e::{LATER, Lab, eventually};

use crate::swarm::{DEPLOY, Swarm};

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
    swarm.says("skep service explain --exit-code app_report && echo well", "well");

    swarm.sh(&format!("{CREATE} --name wrong -l skep.cron=nightly busybox")).fails("such as `30 2 * * *`");
    swarm
        .sh(&format!("{CREATE} --name bad --mode replicated-job -l skep.cron=off busybox sh -c 'echo oops; exit 3'"))
        .ok();
    assert_eq!(swarm.sh("skep schedule run bad").code, 3);
    swarm.says("skep schedule logs bad 1", "oops");
    swarm.soon("skep alert ls", "Service bad: Run 1 failed");
    swarm.says("docker events --since 10m --until 0s --filter type=automation", "Run 1 failed");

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
    for _ in 0..std::env::var("SKEP_E2E_KILLS").map_or(3, |text| text.parse().expect("a number")) {
        let before = count("succeeded");
        let leader = format!("node{}", lab.await_leader(1));
        lab.lab(&["kill", &leader]).ok();
        lab.lab(&["start", &leader]).ok();
        eventually(LATER, "a run under the next leader", || count("succeeded") > before + 1);
    }
    swarm.change("docker service update -d --label-add skep.cron=off tick");
    eventually(LATER, "the end of the last run", || count("running") == 0);
    assert_eq!(swarm.sh("wc -l <runs").ok(), count("succeeded").to_string());
    let due = Vec::from_iter(runs.values().map(|run| run["Due"].to_string()));
    assert!(due.is_sorted_by(|earlier, later| earlier < later), "{due:?}");

    // The swarm loses its quorum.
    swarm.change("docker service update -d --label-add 'skep.cron=@every 1s' tick");
    swarm.soon("skep schedule ls", "next at");
    swarm.sh("skep lab kill --name $LAB node2; skep lab kill --name $LAB node3").ok();
    let lost_at = std::time::Instant::now();
    eventually(LATER, "several due times pass", || lost_at.elapsed().as_secs() >= 3);
    let before = swarm.decisions("tick", "count as one");
    lab.lab(&["start", "node2"]).ok();
    eventually(LATER, "one run for all", || {
        swarm.decisions("tick", "count as one").iter().any(|one| !before.contains(one))
    });
}

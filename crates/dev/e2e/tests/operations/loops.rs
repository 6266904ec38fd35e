//! Tests that each control loop of the leader starts again after a panic, and raises an alert.

use skep_e2e::Lab;
use skep_e2e::shell::Shell;

use crate::operations::setup::{CREATE, Inbox};

const LOOPS: [&str; 18] = [
    "alerts",
    "certificates",
    "check-command",
    "commit-statuses",
    "decisions",
    "dispatcher",
    "free-room",
    "git",
    "heartbeat",
    "image-updates",
    "kubernetes-cleanup",
    "managers",
    "recovery-key",
    "root-rotation",
    "run-output",
    "scheduled-commands",
    "state-format",
    "visits",
];

#[test]
fn every_loop_goes_on_after_a_panic_and_raises_an_alert() {
    let lab = Lab::launch(&["--managers", "1", "--workers", "1"], &[("SKEP_TEST_INJECT_PANICS", "1")]);
    let Some(shell) = Shell::of(lab) else { return };
    let hook = Inbox::start(&shell.lab, Inbox::http);
    let settings = format!("kubernetes.enabled=true alerts.delay=1s alerts.webhook=http://$MACHINE:{}", hook.port);
    shell.sh(&format!("skep settings set {settings}")).ok();
    for name in LOOPS {
        hook.gets(&[&format!("loop-failing/{name}"), "it panicked"]);
    }

    shell.sh(&format!("{CREATE} --name web --mode global skep/whoami")).ok();
    shell.lab.await_running("web", 2);
    shell.sh(&format!("{CREATE} --name tick -l skep.cron='@every 1s' --entrypoint /missing skep/whoami")).ok();
    shell.soon("skep schedule history tick", "failed");

    let metrics = shell.sh("curl -sS --unix-socket ${HOST1#unix://} http://skep/metrics").ok();
    let panics = Vec::from_iter(metrics.lines().filter(|line| line.starts_with("skep_loop_panics_total")));
    assert_eq!(panics, LOOPS.map(|name| format!("skep_loop_panics_total{{loop=\"{name}\"}} 1")));
    let seconds = |series: &str| -> u64 {
        let line = metrics.lines().find(|line| line.starts_with(series)).expect(series);
        line.rsplit(' ').next().and_then(|value| value.parse().ok()).expect(line)
    };
    for name in ["decisions", "dispatcher", "image-updates", "run-output", "scheduled-commands"] {
        let panicked = seconds("skep_loop_last_error_timestamp_seconds{loop=\"state-format\",error=\"it panicked\"}");
        assert!(seconds(&format!("skep_loop_last_run_timestamp_seconds{{loop=\"{name}\"}}")) > panicked, "{name}");
    }
}

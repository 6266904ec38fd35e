//! Tests that skep's commands, events and metrics report resource quotas and automatic actions, such as the runs of a
//! scheduled service.

use crate::operations::setup::{CREATE, swarm};

#[test]
fn a_run_shows_in_commands_events_and_metrics() {
    let Some(shell) = swarm(1, 0) else { return };
    let job = "--label skep.cron=@yearly busybox sh -c";
    shell
        .sh(&format!("{CREATE} --name report {job} 'seq 3000; exit 7'; {CREATE} --tty --name other {job} 'echo a'"))
        .ok();
    shell.says("! skep schedule logs report 2>&1", "has not run yet");
    assert_eq!(shell.sh("skep schedule run report >out || echo $?; seq 3000 | cmp - out").ok(), "7");
    assert_eq!(shell.sh("skep schedule run other").ok(), "a");
    shell.soon("skep schedule history report --format '{{.Run}} {{.Exit}} {{.Output}}'", "1 7 2951 2952");
    shell.says("skep schedule ls 2>&1", "Warning: report: Run 1 failed");
    shell.says("skep explain report", "Automation, schedule (@yearly)");

    let events = "docker events --since 0 --until 0s -f type=automation -f service=report";
    // The CLI rounds `--until` down to a whole second, which leaves out the newest events.
    shell.soon(events, "report");
    assert_eq!(shell.sh(&format!("{events} --format {{{{.Actor.Attributes.name}}}} | uniq")).ok(), "report");

    shell.sh("skep quota set shop --cpus 2.5").ok();
    assert_eq!(shell.sh("skep quota ls --format '{{.CPUs}}, {{.Memory}}'").ok(), "0 / 2.5, -");
    let metrics = shell.sh("get --oauth2-bearer $(skep token create metrics) https://$NODE1/metrics").ok();
    for sample in [
        r#"skep_schedule_last_run_failed{service="report",stack=""} 1"#,
        r#"skep_schedule_last_run_failed{service="other",stack=""} 0"#,
        r#"skep_automation_problem{service="report",stack="",feature="schedule"} 1"#,
        r#"skep_automation_decisions_total{service="report",stack="",feature="schedule"} 2"#,
        r#"skep_quota_limit_cpus{stack="shop"} 2.5"#,
    ] {
        assert!(metrics.lines().any(|line| line == sample), "{sample} is not in {metrics}");
    }

    // The second run pushes the first one's task out of its slot's history.
    shell.sh("docker swarm update --task-history-limit 1; ! skep schedule run report").ok();
    shell.soon("echo from $(skep schedule logs report 1)", "from 2951 2952");
}

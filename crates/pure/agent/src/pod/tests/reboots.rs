//! Tests of which pods start again after their host has rebooted.

use super::*;

impl Host {
    fn reboot(&mut self) {
        let lost = Process::Exited { exit: Exit { code: 255, cause: String::new() }, at: self.now().wall };
        for facts in &mut self.facts.containers {
            facts.ran_before_reboot = self.facts.can_reopen;
            if matches!(facts.process, Process::Running { .. }) {
                facts.process = lost.clone();
            }
        }
        self.facts.is_open = false;
        self.story.clear();
        self.restart_daemon();
    }
}

fn rebooted(task: Task) -> Host {
    let mut host = Host::new(task, &[]);
    host.reboot();
    host
}

#[test]
fn a_kubernetes_pod_starts_again_with_its_init_containers_once_for_each_boot() {
    let mut task = pod(&[("init", "one,two")]);
    setup_of(&mut task);
    let mut host = Host::new(task, &[]);
    host.exit("one", 0);
    host.exit("two", 0);
    for reboots in 1..4 {
        host.reboot();
        host.does(1, "start one");
        assert!(!host.task.can_serve());
        host.exit("one", 0);
        host.restart_daemon();
        host.does(1, "start two");
        host.exit("two", 0);
        host.does(1, "start web");
        assert!(host.task.is_ready() && host.task.failures_in_place().is_none());
        assert!(host.task.container_reports().all(|(_, report)| report.restarts == reboots));
    }
}

#[test]
fn a_container_that_has_completed_stays_so() {
    let mut host = Host::new(kubernetes_pod(RestartCondition::OnFailure), &[]);
    host.exit("web", 0);
    host.reboot();
    host.does(1, "start peer");
}

#[test]
fn swarm_tasks_leased_pods_and_pods_that_never_restart_fail() {
    let mut leased = pod(&[("sidecars", "vpn"), ("stop-after", "10s")]);
    setup_of(&mut leased);
    for task in [pod(&[("sidecars", "vpn")]), leased, kubernetes_pod(RestartCondition::None)] {
        let mut host = rebooted(task);
        host.does(60, "");
        assert_eq!((host.task.status.state, host.facts.can_reopen), (TaskState::Failed, false));
    }
}

#[test]
fn a_pod_that_was_given_up_meanwhile_never_starts() {
    let verdicts: [fn(&mut Host); 3] = [
        |host| host.task.desired_state = TaskState::Shutdown,
        |host| host.task.status.state = TaskState::Orphaned,
        |host| host.guard = Some(Guard { is_shared: true, is_replaced: true, ..Guard::default() }),
    ];
    for give_up in verdicts {
        let mut host = rebooted(kubernetes_pod(RestartCondition::Any));
        host.failing.insert("session");
        host.does(60, "");
        give_up(&mut host);
        host.failing.clear();
        host.does(60, "");
        assert!(host.task.status.state.is_terminal() && !host.facts.can_reopen);
    }
}

#[test]
fn the_only_writer_of_shared_storage_waits_for_a_leaders_answer() {
    let mut host = rebooted(kubernetes_pod(RestartCondition::Any));
    host.guard = Some(Guard { is_shared: true, ..Guard::default() });
    host.failing.insert("leader");
    host.does(60, "");
    host.failing.clear();
    host.does(1, "start web, start peer");
}

#[test]
fn a_pod_starts_again_although_the_disk_has_lost_the_record_of_its_runs() {
    let mut host = rebooted(kubernetes_pod(RestartCondition::Any));
    for facts in &mut host.facts.containers {
        facts.runs = 0;
        facts.process = Process::NeverRun;
    }
    host.does(1, "start web, start peer");
}

//! Tests of the life of a pod: the order of its containers, restarts and probes. The fake host completes every action
//! at once.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use skep_model::kubernetes::pod_setup::{ContainerSetup, PodInput, PodSetup};
use skep_model::services::lifecycle::{ContainerRole, Hook};
use skep_model::services::pod::labels::PodLabels;
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::{PodMember, RestartCondition, RestartPolicy, Task, TaskState};
use skep_model::services::task_error::DEADLINE_EXCEEDED;
use skep_model::worker::assignment::{AssignmentSet, Guard};

use super::*;
use crate::task::{Effect, TaskEvent};
use crate::worker::{Effects, Now, Worker};

mod reboots;

const STEP: Duration = Duration::from_millis(100);

struct Host {
    worker: Worker,
    /// The task as the leader has it.
    task: Task,
    guard: Option<Guard>,
    facts: PodFacts,
    time: Duration,
    /// Probes that wait for their time.
    probes: Vec<(Duration, Order)>,
    /// `pull`, `hook`, `gate`, `leader`, `session`, `stop`, and kinds of probes.
    failing: BTreeSet<&'static str>,
    story: Vec<String>,
    reports: usize,
}

fn pod(labels: &[(&str, &str)]) -> Task {
    let named = |name: &str| ServiceSpec { name: name.to_owned(), ..ServiceSpec::default() };
    let labels = labels.iter().map(|(key, value)| (format!("skep.{key}"), (*value).to_owned())).collect();
    let mut spec = named("web");
    PodLabels::read(&labels)
        .unwrap()
        .add_to(&mut spec, &|name| Some(PodMember::of(&named(name), ContainerRole::Guest)));
    Task { spec: Arc::new(spec.task), service_labels: labels, networks: Vec::new(), ..crate::spec::tests::task() }
}

impl Host {
    fn new(task: Task, failing: &[&'static str]) -> Self {
        let containers =
            task.spec.lifecycles().map(|own| RunFacts { container_id: own.name.clone(), ..RunFacts::default() });
        let mut host = Self {
            worker: Worker::default(),
            guard: None,
            facts: PodFacts { containers: containers.collect(), ..PodFacts::default() },
            task,
            time: Duration::from_secs(1000),
            probes: Vec::new(),
            failing: failing.iter().copied().collect(),
            story: Vec::new(),
            reports: 0,
        };
        host.pass(1);
        host
    }

    fn now(&self) -> Now {
        Now { wall: Timestamp::ZERO.plus(self.time), since_boot: self.time }
    }

    fn pass(&mut self, seconds: u32) {
        for _ in 0..seconds * 10 {
            self.time += STEP;
            let mut set = AssignmentSet::default();
            set.tasks.insert(self.task.id.clone(), self.task.clone().into());
            set.guards.extend(self.guard.map(|guard| (self.task.id.clone(), guard)));
            let input = PodInput { is_gated: self.failing.contains("gate"), ..PodInput::default() };
            set.pod_inputs.insert(self.task.id.clone(), input);
            if !self.failing.contains("leader") {
                self.worker.answered(self.time);
            }
            let (now, mut effects) = (self.now(), Effects::new());
            if self.failing.contains("session") {
                self.worker.resume(set, now, &mut effects);
            } else {
                self.worker.assign(&set, now, &mut effects);
            }
            self.worker.due(now, &mut effects);
            for (_, order) in Vec::from_iter(self.probes.extract_if(.., |(due, _)| *due <= now.since_boot)) {
                let Action::Probe { kind, .. } = order.action else { unreachable!() };
                let event = self.answer(order, kind.as_str());
                self.worker.handle(&self.task.id, event, now, &mut effects);
            }
            self.perform(effects);
        }
    }

    fn answer(&self, order: Order, what: &str) -> TaskEvent {
        let outcome = if self.failing.contains(what) { Outcome::Failed("no".to_owned()) } else { Outcome::Passed };
        TaskEvent::Pod(PodEvent::Done(order, outcome))
    }

    fn perform(&mut self, effects: Effects) {
        let mut queue = VecDeque::from(effects);
        while let Some((id, effect)) = queue.pop_front() {
            let is_watched = matches!(effect, Effect::Start | Effect::Wait | Effect::Pod(_));
            let result = self.result_of(effect);
            let mut effects = Effects::new();
            for event in
                result.into_iter().chain(is_watched.then(|| TaskEvent::Pod(PodEvent::Facts(self.facts.clone()))))
            {
                self.worker.handle(&id, event, self.now(), &mut effects);
            }
            queue.extend(effects);
        }
    }

    fn result_of(&mut self, effect: Effect) -> Option<TaskEvent> {
        match effect {
            Effect::Observe => Some(TaskEvent::Observed(self.facts.observation(Started::default()))),
            Effect::Pull if self.failing.contains("pull") => Some(TaskEvent::Pulled(Err("No such image".to_owned()))),
            Effect::Pull => Some(TaskEvent::Pulled(Ok(()))),
            Effect::Create => {
                self.facts.containers.iter_mut().for_each(|facts| facts.process = Process::NeverRun);
                Some(TaskEvent::Created(Ok("web".to_owned())))
            }
            Effect::Start => {
                self.facts.is_open = true;
                self.facts.can_reopen = self.task.spec.setup().is_some();
                Some(TaskEvent::Started(Ok(Started::default())))
            }
            Effect::Report(status) => {
                self.reports += 1;
                self.task.status = status;
                None
            }
            Effect::Pod(order) => self.obey(order),
            _ => None,
        }
    }

    fn obey(&mut self, order: Order) -> Option<TaskEvent> {
        let at = self.now().wall;
        let running = |has_run_hooks| Process::Running { pid: 1, health: None, has_run_hooks };
        let exited = |code| Process::Exited { exit: Exit { code, cause: String::new() }, at };
        let facts = &mut self.facts.containers[order.index];
        let (word, process) = match order.action {
            Action::Start => {
                (facts.runs, facts.started_at) = (facts.runs + 1, at);
                facts.ran_before_reboot = false;
                self.facts.is_open |= self.facts.can_reopen;
                ("start", running(false))
            }
            Action::RunHooks => ("hook", running(!self.failing.contains("hook"))),
            Action::Stop { grace, .. } if self.failing.contains("stop") => {
                self.story.push(format!("{} ignores {grace:?}", order.container_id));
                return None;
            }
            Action::Stop { .. } => ("stop", exited(143)),
            Action::Kill => ("kill", exited(137)),
            Action::Probe { after, .. } => {
                self.probes.push((self.time + after, order));
                return None;
            }
            Action::AwaitPorts | Action::Close => {
                self.facts.is_open &= order.action != Action::Close;
                self.facts.can_reopen &= order.action != Action::Close;
                return Some(self.answer(order, ""));
            }
        };
        facts.process = process;
        self.story.push(format!("{word} {}", order.container_id));
        Some(self.answer(order, word))
    }

    fn exit(&mut self, name: &str, code: i64) {
        let process = Process::Exited { exit: Exit { code, cause: String::new() }, at: self.now().wall };
        self.facts.containers.iter_mut().find(|facts| facts.container_id == name).unwrap().process = process;
        self.perform(vec![(self.task.id.clone(), Effect::Wait)]);
    }

    fn restart_daemon(&mut self) {
        self.worker = Worker::default();
        self.probes.clear();
    }

    /// Checks all that the host has done since the last call, and does in these seconds.
    #[track_caller]
    fn does(&mut self, seconds: u32, story: &str) {
        self.pass(seconds);
        assert_eq!(std::mem::take(&mut self.story).join(", "), story, "{:#?}", self.task.status);
    }
}

#[test]
fn containers_start_in_order_and_stop_in_reverse() {
    let mut host = Host::new(pod(&[("sidecars", "vpn,logs"), ("init", "one,two")]), &[]);
    host.does(1, "start vpn, start logs, start one");
    host.exit("one", 0);
    host.does(1, "start two");
    assert_eq!(host.task.status.state, TaskState::Starting);
    host.exit("two", 0);
    host.does(1, "start web");
    assert!(host.task.is_ready());
    host.task.desired_state = TaskState::Shutdown;
    host.does(1, "stop web, stop logs, stop vpn");
    assert_eq!((host.task.status.state, host.facts.is_open), (TaskState::Shutdown, false));
}

#[test]
fn the_delay_doubles_to_five_minutes_and_a_good_run_resets_it() {
    let mut host = Host::new(pod(&[("sidecars", "vpn")]), &[]);
    host.does(1, "start vpn, start web");
    for (run, delay) in [(0, 5), (0, 10), (0, 20), (0, 40), (0, 80), (0, 160), (0, 300), (0, 300), (600, 5)] {
        host.pass(run);
        host.exit("web", 1);
        host.does(delay - 1, "");
        assert!(!host.task.can_serve() && host.task.status.error.starts_with("web exited with code 1, and restarts"));
        host.does(1, "start web");
    }
}

#[test]
fn a_job_ends_with_its_main_container_and_repeats_no_failed_step() {
    let job = || Host::new(Task { job_iteration: Some(0), ..pod(&[("sidecars", "vpn"), ("init", "one")]) }, &[]);
    let mut host = job();
    host.exit("one", 0);
    host.exit("web", 0);
    host.does(60, "start vpn, start one, start web, stop vpn");
    assert_eq!(host.task.status.state, TaskState::Complete);
    let mut host = job();
    host.exit("one", 3);
    host.does(60, "start vpn, start one, stop vpn");
    assert_eq!(host.task.status.error, "task: non-zero exit (3): init container one");
}

#[test]
fn readiness_stops_traffic_and_liveness_restarts_after_the_startup_probe() {
    let probes = ["probe.startup", "probe.readiness", "probe.liveness"].map(|key| (key, "tcp://:80"));
    let mut host = Host::new(pod(&probes), &["startup", "liveness"]);
    host.does(100, "start web");
    host.failing.clear();
    host.does(2, "");
    host.failing.insert("readiness");
    host.does(20, "");
    assert!(host.task.can_serve(), "two failures are below the threshold");
    host.does(100, "");
    assert!(!host.task.can_serve());
    assert_eq!(host.task.status.error, "web fails its readiness probe: no");
    host.failing = ["liveness"].into();
    host.does(36, "stop web, start web");
    assert_eq!(host.task.failures_in_place().unwrap().last, "web exited with code 143 (its liveness probe failed: no)");
}

#[test]
fn a_flapping_probe_causes_few_reports() {
    let mut host = Host::new(pod(&[("share", "/a")]), &[]);
    let before = host.reports;
    for health in [Health::Starting, Health::Healthy].into_iter().cycle().take(100) {
        host.facts.containers[0].process = Process::Running { pid: 1, health: Some(health), has_run_hooks: false };
        host.perform(vec![(host.task.id.clone(), Effect::Wait)]);
    }
    host.pass(1);
    assert!(host.reports == before + 2 && host.task.is_ready(), "{} reports", host.reports - before);
}

#[test]
fn only_a_required_sidecar_takes_the_main_container_along() {
    let mut host = Host::new(pod(&[("sidecars", "logs,vpn:required")]), &[]);
    host.does(1, "start logs, start vpn, start web");
    host.exit("logs", 1);
    host.does(6, "start logs");
    host.exit("vpn", 0);
    host.does(6, "kill web, start vpn, start web");
}

#[test]
fn the_others_serve_while_a_guest_is_down() {
    let mut task = pod(&[("sidecars", "app")]);
    Arc::make_mut(&mut task.spec).pod.as_mut().unwrap().members[0].lifecycle.role = ContainerRole::Guest;
    let mut host = Host::new(task, &[]);
    host.exit("app", 1);
    host.pass(1);
    assert!(host.task.can_serve() && !host.task.is_ready());
}

#[test]
fn a_new_daemon_repeats_nothing_and_keeps_counts_and_readiness() {
    let mut host =
        Host::new(pod(&[("init", "one"), ("hook.post-start", "a"), ("probe.readiness", "tcp://:80")]), &["hook"]);
    host.restart_daemon();
    host.does(1, "start one");
    host.exit("one", 0);
    host.does(1, "start web, hook web, stop web");
    host.failing.clear();
    host.restart_daemon();
    host.does(6, "start web, hook web");
    let (status, reports) = (host.task.status.clone(), host.reports);
    host.restart_daemon();
    host.does(60, "");
    assert_eq!((&host.task.status, host.reports), (&status, reports));
    assert!(host.task.is_ready() && host.task.failures_in_place().unwrap().count == 1);
}

#[test]
fn a_later_report_of_an_earlier_daemon_is_corrected() {
    let mut host = Host::new(pod(&[("share", "/a")]), &[]);
    let known = host.task.status.pod.as_mut().unwrap();
    (known.sequence, known.is_ready) = (99, false);
    host.pass(1);
    assert!(host.task.is_ready() && host.task.status.sequence() == 100);
}

#[test]
fn a_pod_waits_for_its_image() {
    let mut host = Host::new(pod(&[("share", "/a")]), &["pull"]);
    assert_eq!((host.task.status.state, host.task.status.error.as_str()), (TaskState::Preparing, "No such image"));
    host.failing.clear();
    host.does(5, "start web");
    assert!(host.task.is_ready() && host.task.status.error.is_empty());
}

#[test]
fn a_writer_that_may_have_been_replaced_is_not_restarted_in_place() {
    let mut host = Host::new(pod(&[("share", "/a")]), &[]);
    host.guard = Some(Guard { is_shared: true, ..Guard::default() });
    host.failing.insert("leader");
    host.exit("web", 1);
    host.does(60, "start web");
    host.failing.clear();
    host.does(1, "start web");

    let mut host = Host::new(pod(&[("sidecars", "vpn"), ("stop-after", "10s")]), &[]);
    host.exit("vpn", 137);
    host.does(60, "start vpn, start web, stop web");
    assert_eq!(host.task.status.state, TaskState::Failed);
}

/// A Kubernetes pod with the ordinary containers `web` and `peer`.
fn kubernetes_pod(condition: RestartCondition) -> Task {
    let mut task = Task { job_iteration: Some(0), ..pod(&[("sidecars", "peer")]) };
    let spec = Arc::make_mut(&mut task.spec);
    spec.restart = Some(RestartPolicy { condition, delay: Some(Duration::from_secs(10)), ..RestartPolicy::default() });
    let pod = spec.pod.as_mut().unwrap();
    pod.setup = Some(Box::default());
    pod.main.after.clear();
    pod.members[0].lifecycle.role = ContainerRole::Peer;
    task
}

#[test]
fn a_kubernetes_pod_restarts_at_once_and_then_with_growing_delays() {
    let mut host = Host::new(kubernetes_pod(RestartCondition::OnFailure), &[]);
    host.exit("web", 0);
    host.exit("peer", 1);
    host.does(1, "start web, start peer, start peer");
    for delay in [10, 20, 40] {
        host.exit("peer", 7);
        host.does(delay - 1, "");
        host.does(1, "start peer");
    }
    host.pass(1);
    host.restart_daemon();
    host.does(1, "");
    assert_eq!(host.task.container_reports().last().unwrap().1.last_end.as_ref().unwrap().code, 7);
    host.exit("peer", 0);
    assert_eq!(host.task.status.state, TaskState::Complete);
}

#[test]
fn a_kubernetes_pod_that_never_restarts_fails_when_its_last_container_has_ended() {
    for (failing, other) in [("web", "peer"), ("peer", "web")] {
        let mut host = Host::new(kubernetes_pod(RestartCondition::None), &[]);
        host.exit(failing, 3);
        host.does(60, "start web, start peer");
        host.exit(other, 0);
        assert!(host.task.status.error.starts_with("task: non-zero exit (3)"), "{:?}", host.task.status);
    }
}

#[test]
fn a_kubernetes_pod_that_never_restarts_still_waits_for_its_image() {
    let mut host = Host::new(kubernetes_pod(RestartCondition::None), &["pull"]);
    host.failing.clear();
    host.does(2, "start web, start peer");
}

#[test]
fn a_deletion_sets_the_grace_period_and_a_second_one_shortens_it() {
    let mut host = Host::new(kubernetes_pod(RestartCondition::Any), &["stop"]);
    host.task.desired_state = TaskState::Shutdown;
    host.task.deletion_grace = Some(Duration::from_secs(300));
    host.does(100, "start web, start peer, web ignores 300s, peer ignores 300s");
    host.task.deletion_grace = Some(Duration::from_secs(3));
    host.does(2, "");
    host.does(2, "kill web, kill peer");
    assert_eq!(host.task.status.state, TaskState::Shutdown);
}

fn setup_of(task: &mut Task) -> &mut PodSetup {
    let setup = Arc::make_mut(&mut task.spec).pod.as_mut().unwrap().setup.get_or_insert_default();
    setup.containers.resize(2, ContainerSetup::default());
    setup
}

#[test]
fn a_pod_fails_at_its_deadline_across_a_daemons_restart_and_without_an_image() {
    for (failing, starts, stops) in [("", "start web, start peer", "stop web, stop peer"), ("pull", "", "")] {
        let mut task = kubernetes_pod(RestartCondition::Any);
        setup_of(&mut task).deadline = Some(Duration::from_secs(30));
        let mut host = Host::new(task, &[failing]);
        host.does(20, starts);
        host.restart_daemon();
        host.does(8, "");
        assert!(!host.task.status.state.is_terminal());
        host.does(2, stops);
        assert_eq!((host.task.status.state, &*host.task.status.error), (TaskState::Failed, DEADLINE_EXCEEDED));
    }
}

#[test]
fn a_pod_serves_only_while_its_readiness_gates_are_open() {
    let mut host = Host::new(kubernetes_pod(RestartCondition::Any), &["gate"]);
    host.does(5, "start web, start peer");
    assert!(!host.task.can_serve());
    host.failing.clear();
    host.does(1, "");
    assert!(host.task.is_ready());
    host.failing.insert("gate");
    host.does(1, "");
    assert!(!host.task.can_serve() && !host.task.is_ready());
}

#[test]
fn a_hook_holds_back_the_next_container() {
    let mut task = kubernetes_pod(RestartCondition::Any);
    Arc::make_mut(&mut task.spec).pod.as_mut().unwrap().main.post_start.push(Hook::default());
    setup_of(&mut task).containers[1].rules.awaits_hooks_of.push("web".to_owned());
    Host::new(task, &[]).does(1, "start web, hook web, start peer");
}

#[test]
fn a_failed_probe_has_its_own_grace_period() {
    let mut task = pod(&[("probe.liveness", "tcp://:80")]);
    setup_of(&mut task).containers[0].rules.liveness_grace = Some(Duration::from_secs(3));
    Host::new(task, &["liveness", "stop"]).does(30, "start web, web ignores 3s");
}

#[test]
fn a_termination_message_is_cut_and_not_repeated_to_a_leader_that_drops_it() {
    let mut host = Host::new(kubernetes_pod(RestartCondition::Any), &[]);
    host.facts.containers[0].termination_message = "\0€".repeat(2000);
    host.exit("web", 1);
    host.pass(2);
    let status = host.task.status.pod.as_mut().unwrap();
    assert_eq!(status.containers[0].last_end.as_ref().unwrap().message, "€".repeat(1365));
    status.drop_details();
    let reports = host.reports;
    host.pass(5);
    assert_eq!(host.reports, reports);
}

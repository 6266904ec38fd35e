//! Simulated pods, each with a main container, an init container and a sidecar.
//!
//! The main container is an ordinary container of [`super::engine`]. So the invariants about containers, such as one
//! writer for each volume, also apply when the main container restarts inside its pod. The init container and the
//! sidecar only start and end.

use std::time::Duration;

use skep_agent::pod::{Action, Order, Outcome, PodEvent, PodFacts, Process, RunFacts};
use skep_agent::task::{Effect, Exit, Started, TaskEvent};
use skep_model::services::lifecycle::{ContainerRole, Dependency, Probe, ProbeTest, WaitUntil};
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::PodMember;
use skep_model::{TaskId, Timestamp};

use crate::HostId;
use crate::world::World;

/// Positions of the containers that [`make_pod`] gives a service.
const MAIN: usize = 0;
const INIT: usize = 1;
const SIDECAR: usize = 2;

/// Gives the service an init container, and a sidecar with a readiness probe.
pub(crate) fn make_pod(spec: &mut ServiceSpec) {
    for (name, role) in [("prepare", ContainerRole::Init), ("side", ContainerRole::Sidecar)] {
        let mut member = PodMember { declared_image: Some("ok:1".into()), ..PodMember::default() };
        member.container.image = "ok:1".into();
        member.container.stop_grace_period = Some(Duration::from_millis(100));
        (member.lifecycle.name, member.lifecycle.role) = (name.to_owned(), role);
        member.lifecycle.readiness = (role == ContainerRole::Sidecar).then(|| Probe {
            test: ProbeTest::Command(vec!["true".to_owned()]),
            delay: Duration::ZERO,
            interval: Duration::from_secs(1),
            timeout: Duration::from_secs(1),
            failures: 1,
            successes: 1,
        });
        let pod = spec.pod_mut();
        pod.main.after.push(Dependency { container: name.to_owned(), wait: WaitUntil::Started });
        pod.members.push(member);
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Pod {
    /// Its name in Kubernetes.
    name: Option<String>,
    facts: PodFacts,
    /// Number of the daemon's run that gets the facts.
    watched_in: Option<u64>,
}

impl Pod {
    pub(crate) fn new(task: &TaskId, name: Option<String>) -> Self {
        let facts = RunFacts { container_id: task.to_string(), process: Process::NeverRun, ..RunFacts::default() };
        Self { name, facts: PodFacts { containers: vec![facts; SIDECAR + 1], ..PodFacts::default() }, watched_in: None }
    }

    pub(crate) fn power_off(&mut self) {
        self.facts.is_open = false;
        (MAIN..=SIDECAR).for_each(|index| self.end(index, 255, Timestamp::ZERO));
        for facts in &mut self.facts.containers {
            facts.ran_before_reboot = self.facts.can_reopen && facts.runs > 0;
        }
    }

    fn begin(&mut self, index: usize, now: Timestamp) {
        self.facts.is_open = true;
        let facts = &mut self.facts.containers[index];
        facts.ran_before_reboot = false;
        facts.runs += 1;
        facts.started_at = now;
        facts.process = Process::Running { pid: 1, health: None, has_run_hooks: false };
    }

    fn end(&mut self, index: usize, code: i64, at: Timestamp) {
        if self.runs(index) {
            self.facts.containers[index].process = Process::Exited { exit: Exit { code, cause: String::new() }, at };
        }
    }

    fn runs(&self, index: usize) -> bool {
        matches!(self.facts.containers[index].process, Process::Running { .. })
    }

    /// Returns the rule that an order breaks.
    fn fault_of(&self, order: &Order) -> Option<&'static str> {
        let init = &self.facts.containers[INIT];
        let is_prepared =
            !init.ran_before_reboot && matches!(init.process, Process::Exited { exit: Exit { code: 0, .. }, .. });
        let is_closed = !self.facts.is_open && !self.facts.can_reopen;
        match (order.action, order.index) {
            (Action::Start, index) if self.runs(index) || is_closed => Some("a container starts twice, or too late"),
            (Action::Start, INIT) if is_prepared => Some("the init container runs again"),
            (Action::Start, MAIN) if !is_prepared => {
                Some("the main container starts before the init container is done")
            }
            (Action::Stop { .. }, SIDECAR) if self.runs(MAIN) => Some("the sidecar stops before the main container"),
            (Action::Close, _) if self.runs(MAIN) || self.runs(SIDECAR) => {
                Some("the network goes while containers run")
            }
            _ => None,
        }
    }
}

impl World {
    fn pod(&mut self, host: HostId, task: &TaskId) -> Option<&mut Pod> {
        self.hosts[host.0].engine.pods.get_mut(task)
    }

    /// Carries out an effect of a pod. Those that concern only its main container go to the engine.
    pub(crate) fn carry_out_in_pod(
        &mut self,
        host: HostId,
        life: u64,
        task: &TaskId,
        image: &str,
        effect: &Effect,
    ) -> Option<TaskEvent> {
        let exists = self.hosts[host.0].engine.containers.contains_key(task);
        let pod = self.pod(host, task)?;
        match effect {
            Effect::Observe if exists => Some(TaskEvent::Observed(pod.facts.observation(Started::default()))),
            Effect::Start => {
                (pod.facts.is_open, pod.watched_in) = (true, Some(life));
                pod.facts.can_reopen = pod.name.is_some();
                Some(TaskEvent::Started(Ok(Started::default())))
            }
            Effect::Wait => {
                pod.watched_in = Some(life);
                None
            }
            Effect::Pod(order) => {
                if let Some(fault) = pod.fault_of(order) {
                    let name = self.names.task(task);
                    self.violation.get_or_insert_with(|| format!("in {name}, {fault}"));
                }
                let outcome = self.obey(host, life, task, image, order)?;
                Some(TaskEvent::Pod(PodEvent::Done(order.clone(), outcome)))
            }
            _ => self.carry_out(host, life, task, image, effect),
        }
    }

    fn obey(&mut self, host: HostId, life: u64, task: &TaskId, image: &str, order: &Order) -> Option<Outcome> {
        let now = self.hosts[host.0].now(self.now).wall;
        let is_unlucky = !self.calm && self.dice.engine.percent(10);
        let of_main = match order.action {
            Action::Start => Some(Effect::Start),
            Action::Stop { drain, grace } => Some(Effect::Stop { drain, grace }),
            Action::Kill => Some(Effect::Kill),
            _ => None,
        };
        if order.action == Action::Start
            && let Err(reason) = self.mount_volumes(host, task)
        {
            return Some(Outcome::Barred(reason));
        }
        if let Some(effect) = of_main.filter(|_| order.index == MAIN)
            && let Some(TaskEvent::Started(Err(error)) | TaskEvent::StopFailed(error)) =
                self.carry_out(host, life, task, image, &effect)
        {
            return Some(Outcome::Failed(error));
        }
        if order.action == Action::Start {
            self.check_name(host, task);
        }
        let pod = self.pod(host, task)?;
        match order.action {
            Action::Start => {
                pod.begin(order.index, now);
                if order.index == INIT || (order.index == SIDECAR && is_unlucky) {
                    pod.end(order.index, i64::from(is_unlucky), now);
                }
            }
            Action::Probe { .. } if is_unlucky => return Some(Outcome::Failed("not now".to_owned())),
            Action::Stop { .. } | Action::Kill => pod.end(order.index, 143, now),
            Action::Close => {
                pod.facts.is_open = false;
                pod.facts.can_reopen = false;
            }
            Action::Probe { .. } | Action::RunHooks | Action::AwaitPorts => {}
        }
        Some(Outcome::Passed)
    }

    /// No container starts while another pod of the same name has one that runs, on any host.
    fn check_name(&mut self, host: HostId, task: &TaskId) {
        let Some(name) = self.pod(host, task).and_then(|pod| pod.name.clone()) else { return };
        let is_twin = |(id, pod): (&TaskId, &Pod)| {
            id != task && pod.name.as_ref() == Some(&name) && (pod.runs(MAIN) || pod.runs(SIDECAR))
        };
        if let Some(other) = self.hosts.iter().find(|other| other.engine.pods.iter().any(is_twin)) {
            self.violated(format!("the pod {name} starts on {host} while it runs on {}", other.id));
        }
    }

    /// Records the end of a pod's main container.
    pub(crate) fn main_ended(&mut self, host: HostId, task: &TaskId, code: i64) {
        let now = self.hosts[host.0].now(self.now).wall;
        self.pod(host, task).into_iter().for_each(|pod| pod.end(MAIN, code, now));
        self.send_facts(host, task);
    }

    pub(crate) fn send_facts(&mut self, host: HostId, task: &TaskId) {
        let life = self.hosts[host.0].life;
        if let Some(facts) =
            self.pod(host, task).filter(|pod| pod.watched_in == Some(life)).map(|pod| pod.facts.clone())
        {
            self.task_event(host, task, TaskEvent::Pod(PodEvent::Facts(facts)));
        }
    }
}

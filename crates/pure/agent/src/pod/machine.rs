//! Decides which containers of a pod start and stop next, and when the pod is ready or has ended.

use std::time::Duration;

use skep_model::Timestamp;
use skep_model::services::lifecycle::{ContainerRole, WaitUntil};
use skep_model::services::pod_status::{ContainerPhase, Failures, PodStatus};
use skep_model::services::task::{DEFAULT_STOP_GRACE_PERIOD, RestartCondition, Task};

use super::member::{LOST, Member, Step, policy_in_place};
use super::{Action, Order, Outcome, PodEvent, PodFacts, Process};
use crate::drain::Drain;
use crate::observation::{Exit, RETRY_DELAY, ports_awaited};

/// Position of the main container.
const MAIN: usize = 0;
/// Limits of the termination message of one container, and of those of a pod together, as in Kubernetes.
const MAX_MESSAGE_BYTES: usize = 4 << 10;
const MAX_POD_MESSAGE_BYTES: usize = 12 << 10;
/// Time that a sidecar gets for its stop signal if the others have used up the shared grace period.
const LAST_GRACE: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    NotOrdered,
    Ordered,
    Done,
}

/// The end of the whole pod.
#[derive(Clone, Debug)]
struct Ending {
    /// The task's result. If the pod is stopped on request, it is that of the main container.
    exit: Option<Exit>,
    /// Time for open connections, which only the first containers to stop get.
    drain: Drain,
    kills: bool,
    /// The end of the grace period, if all containers share one.
    deadline: Option<Timestamp>,
    closing: Progress,
}

#[derive(Clone, Debug)]
pub(crate) struct PodMachine {
    members: Vec<Member>,
    has_facts: bool,
    /// True from a reboot until the start of a container has opened the pod again.
    awaits_reopening: bool,
    shared_grace: Option<Duration>,
    /// True if each ordinary container runs to its own end, as in a Job.
    awaits_peers: bool,
    /// True if the pod publishes ports, and no readiness probe says when it listens on them.
    awaits_ports: bool,
    listening: Progress,
    /// True while a readiness gate is closed.
    pub(crate) is_gated: bool,
    ending: Option<Ending>,
    failures: Option<Failures>,
    /// Time at which stops that have failed are ordered again.
    retry_at: Option<Timestamp>,
}

impl PodMachine {
    /// Returns `None` if the task is no pod.
    pub(crate) fn of(task: &Task) -> Option<Box<Self>> {
        task.spec.pod.as_ref()?;
        let policies = std::iter::once(None).chain(task.spec.members().iter().map(|member| member.restart));
        let containers = task.spec.lifecycles().zip(task.spec.containers()).zip(policies);
        let members = containers.enumerate().map(|(index, ((lifecycle, container), own_policy))| {
            let setup = task.spec.setup().and_then(|setup| setup.containers.get(index));
            let grace = container.stop_grace_period.unwrap_or(DEFAULT_STOP_GRACE_PERIOD);
            Member::new(
                lifecycle.clone(),
                policy_in_place(task, lifecycle.role, own_policy),
                grace,
                setup.map(|setup| setup.rules.clone()).unwrap_or_default(),
                task.spec.setup().is_some(),
            )
        });
        let has_gates = task.spec.setup().is_some_and(|setup| !setup.readiness_gates.is_empty());
        let has_readiness_probe = task.spec.lifecycles().any(|lifecycle| lifecycle.readiness.is_some());
        Some(Box::new(Self {
            members: members.collect(),
            has_facts: false,
            awaits_reopening: false,
            shared_grace: task.spec.setup().map(|_| task.stop_grace_period()).or(task.deletion_grace),
            awaits_peers: task.spec.restart.is_some_and(|policy| policy.condition != RestartCondition::Any),
            awaits_ports: !has_readiness_probe && !ports_awaited(task).is_empty(),
            listening: if task.status.can_serve() { Progress::Done } else { Progress::NotOrdered },
            is_gated: has_gates && !task.status.can_serve(),
            ending: None,
            failures: task.failures_in_place().cloned(),
            retry_at: None,
        }))
    }

    /// `reported` is the pod's last status, which may be from an earlier daemon.
    pub(crate) fn handle(&mut self, event: PodEvent, reported: Option<&PodStatus>, now: Timestamp) {
        match event {
            PodEvent::Facts(facts) => self.observe(facts, reported),
            PodEvent::Done(order, outcome) => self.record(&order, outcome, now),
        }
    }

    fn observe(&mut self, facts: PodFacts, reported: Option<&PodStatus>) {
        let is_first = !std::mem::replace(&mut self.has_facts, true);
        let counted_until = self.failures.as_ref().filter(|_| is_first).map(|failures| failures.last_at);
        let message_bytes = MAX_MESSAGE_BYTES.min(MAX_POD_MESSAGE_BYTES / self.members.len());
        for (index, mut facts) in facts.containers.into_iter().enumerate().take(self.members.len()) {
            facts.termination_message = fit_message(&facts.termination_message, message_bytes);
            let member = &mut self.members[index];
            let failed_attempt = member.observe(facts, self.ending.is_some());
            if let Some(report) = reported.filter(|_| is_first).and_then(|status| status.containers.get(index)) {
                member.adopt(report);
            }
            if let Some((at, words)) = failed_attempt.filter(|(at, _)| Some(*at) > counted_until) {
                let sentence = format!("{} {words}", member.lifecycle.name);
                self.count_failure(at, sentence);
            }
        }
        self.awaits_reopening = !facts.is_open && facts.can_reopen && self.restarts();
        if !facts.is_open && !self.awaits_reopening {
            let lost = Exit { code: LOST, cause: String::new() };
            self.end(Some(self.verdict().unwrap_or(lost)), Drain::default());
        }
    }

    fn record(&mut self, order: &Order, outcome: Outcome, now: Timestamp) {
        let Some(member) = self.members.get_mut(order.index) else { return };
        match (order.action, outcome) {
            (Action::Close, _) => self.ending.iter_mut().for_each(|ending| ending.closing = Progress::Done),
            (Action::AwaitPorts, _) if self.listening == Progress::Ordered => self.listening = Progress::Done,
            (Action::Stop { .. } | Action::Kill, Outcome::Failed(_)) => self.retry_at = Some(now.plus(RETRY_DELAY)),
            (action, outcome) if order.run == member.facts.runs => {
                if let Some((at, words)) = member.record(action, outcome, now) {
                    let sentence = format!("{} {words}", member.lifecycle.name);
                    self.count_failure(at, sentence);
                }
            }
            _ => {}
        }
    }

    /// Returns the number of earlier failures.
    pub(crate) fn count_failure(&mut self, at: Timestamp, last: String) -> u32 {
        let (earlier, first_at) =
            self.failures.as_ref().map_or((0, at), |failures| (failures.count, failures.first_at));
        self.failures = Some(Failures { count: earlier.saturating_add(1), first_at, last_at: at, last });
        earlier
    }

    /// Takes the count of an earlier daemon, which the assignments on disk may have lacked.
    pub(crate) fn recall(&mut self, failures: &Failures) {
        if self.failures.as_ref().is_none_or(|own| own.count < failures.count) {
            self.failures = Some(failures.clone());
        }
    }

    /// Gives all containers together this time to stop.
    pub(crate) fn share_grace(&mut self, grace: Duration) {
        self.shared_grace = Some(grace);
    }

    pub(crate) fn stop(&mut self, drain: Drain) {
        self.end(None, drain);
    }

    /// Kills all containers at once, and not in order.
    pub(crate) fn kill(&mut self) {
        self.end(None, Drain::default()).kills = true;
        self.members.iter_mut().for_each(|member| member.run.has_ordered_kill = false);
    }

    fn end(&mut self, exit: Option<Exit>, drain: Drain) -> &mut Ending {
        self.ending.get_or_insert(Ending { exit, drain, kills: false, deadline: None, closing: Progress::NotOrdered })
    }

    /// Returns the task's result, if the main container has ended or another one has failed for good.
    fn verdict(&self) -> Option<Exit> {
        let ordinary = || self.members.iter().filter(|member| member.is_ordinary());
        let is_awaiting = self.awaits_peers && !ordinary().all(Member::has_finished);
        let has_failure = ordinary().any(|member| matches!(member.step, Step::Failed(_)));
        self.members.iter().find_map(|member| match (&member.step, member.lifecycle.role) {
            _ if is_awaiting && member.is_ordinary() && member.has_finished() => None,
            (Step::Ended(_), _) if has_failure => None,
            (Step::Ended(exit), ContainerRole::Peer) => Some(exit.clone()),
            (Step::Ended(exit) | Step::Failed(exit), ContainerRole::Main) => Some(exit.clone()),
            (Step::Failed(Exit { code, cause }), role) => {
                let place = format!("{} container {}", role.as_str(), member.lifecycle.name);
                Some(Exit { code: *code, cause: if cause.is_empty() { place } else { format!("{place}: {cause}") } })
            }
            _ => None,
        })
    }

    /// Returns the orders that follow from the present state, except starts.
    pub(crate) fn advance(&mut self, now: Timestamp) -> Vec<Order> {
        if !self.has_facts {
            return Vec::new();
        }
        if let Some(exit) = self.verdict() {
            self.end(Some(exit), Drain::default());
        }
        self.shorten_grace(now);
        let retries = self.retry_at.take_if(|at| *at <= now).is_some();
        let mut orders = Vec::new();
        for index in 0..self.members.len() {
            let member = &mut self.members[index];
            if retries {
                (member.run.has_ordered_stop, member.run.has_ordered_kill) = (false, false);
            }
            match member.step {
                Step::Delayed { until } if until <= now => member.step = Step::Due,
                Step::Running => orders.extend(self.tend(index).into_iter().map(|action| self.order(index, action))),
                _ => {}
            }
        }
        let action = self.tend_pod(&orders);
        orders.extend(action.map(|action| self.order(MAIN, action)));
        orders
    }

    /// Leaves the containers that stop later only the rest of a shared grace period.
    fn shorten_grace(&mut self, now: Timestamp) {
        let Some((ending, grace)) = self.ending.as_mut().zip(self.shared_grace) else { return };
        let rest = ending.deadline.get_or_insert(now.plus(grace)).since(now);
        self.members.iter_mut().for_each(|member| member.grace = rest.max(LAST_GRACE).min(grace));
    }

    /// Returns the next actions for a running container.
    fn tend(&mut self, index: usize) -> Vec<Action> {
        let lost =
            self.lost_requirement(&self.members[index]).map(|name| format!("it requires {name}, which has ended"));
        let is_needed = self.is_needed(&self.members[index]);
        let member = &mut self.members[index];
        let once =
            |is_ordered: &mut bool, action| Vec::from_iter((!std::mem::replace(is_ordered, true)).then_some(action));
        if lost.is_some() || self.ending.as_ref().is_some_and(|ending| ending.kills) {
            lost.into_iter().for_each(|fault| member.blame(fault));
            return once(&mut member.run.has_ordered_kill, Action::Kill);
        }
        let stop = match &self.ending {
            Some(_) if is_needed => return Vec::new(),
            Some(ending) => Action::Stop { drain: ending.drain, grace: member.grace },
            None if member.run.fault.is_some() => {
                Action::Stop { drain: Drain::default(), grace: member.grace_after_fault() }
            }
            None => return member.next_checks(),
        };
        once(&mut member.run.has_ordered_stop, stop)
    }

    /// Returns the next action for the pod as a whole. `orders` are those just made for its containers.
    fn tend_pod(&mut self, orders: &[Order]) -> Option<Action> {
        let is_idle = !self.members.iter().any(Member::may_run);
        let are_servers_ready = self.servers().all(Member::is_ready);
        let (progress, action) = match &mut self.ending {
            Some(ending) if is_idle => (&mut ending.closing, Action::Close),
            Some(ending) => {
                ending.drain = if orders.is_empty() { ending.drain } else { Drain::default() };
                return None;
            }
            None if self.awaits_ports && are_servers_ready => (&mut self.listening, Action::AwaitPorts),
            None => {
                self.listening = Progress::NotOrdered;
                return None;
            }
        };
        (*progress == Progress::NotOrdered).then(|| {
            *progress = Progress::Ordered;
            action
        })
    }

    fn order(&self, index: usize, action: Action) -> Order {
        let facts = &self.members[index].facts;
        Order { index, container_id: facts.container_id.clone(), run: facts.runs, action }
    }

    fn dependencies<'a>(&'a self, member: &'a Member) -> impl Iterator<Item = (&'a Member, WaitUntil)> {
        let named = |name: &str| self.members.iter().find(|other| other.lifecycle.name == name);
        member.lifecycle.dependencies().filter_map(move |(name, wait)| Some((named(name)?, wait)))
    }

    fn awaited_by<'a>(&'a self, member: &'a Member) -> Option<&'a str> {
        let unmet = self.dependencies(member).find(|(other, wait)| !other.satisfies(*wait));
        let holds_back = |other: &&Member| {
            member.rules.awaits_hooks_of.contains(&other.lifecycle.name) && other.has_first_hooks_ahead()
        };
        let awaited = unmet.map(|(other, _)| other).or_else(|| self.members.iter().find(holds_back));
        awaited.map(|other| other.lifecycle.name.as_str())
    }

    fn lost_requirement<'a>(&'a self, member: &'a Member) -> Option<&'a str> {
        let is_gone = |other: &Member| other.step != Step::Running || other.run.fault.is_some();
        let lost = self.dependencies(member).find(|(other, wait)| *wait == WaitUntil::Required && is_gone(other));
        lost.map(|(other, _)| other.lifecycle.name.as_str())
    }

    /// Whether a container that depends on this one may still run.
    fn is_needed(&self, member: &Member) -> bool {
        let mut needs =
            self.members.iter().filter(|other| other.may_run()).flat_map(|other| other.lifecycle.dependencies());
        needs.any(|(name, _)| name == member.lifecycle.name)
    }

    /// The containers without which the pod gets no connections.
    fn servers(&self) -> impl Iterator<Item = &Member> {
        let is_optional =
            |member: &Member| member.lifecycle.role == ContainerRole::Guest && member.lifecycle.readiness.is_none();
        self.members.iter().filter(move |member| !is_optional(member))
    }

    fn next_to_start(&self) -> Option<usize> {
        let is_free = |member: &Member| member.step == Step::Due && self.awaited_by(member).is_none();
        self.members.iter().position(is_free).filter(|_| self.has_facts && self.ending.is_none())
    }

    pub(crate) fn wants_to_start(&self) -> bool {
        self.next_to_start().is_some()
    }

    /// Orders all starts that are due. The caller has checked that the task may write to its storage.
    pub(crate) fn start(&mut self) -> Vec<Order> {
        let mut orders = Vec::new();
        while let Some(index) = self.next_to_start() {
            self.members[index].step = Step::Starting;
            orders.push(self.order(index, Action::Start));
        }
        orders
    }

    pub(crate) fn wake_at(&self) -> Option<Timestamp> {
        let delays = self.members.iter().filter_map(|member| match member.step {
            Step::Delayed { until } => Some(until),
            _ => None,
        });
        delays.chain(self.retry_at).min()
    }

    pub(crate) fn timers(&mut self) -> impl Iterator<Item = &mut Timestamp> {
        let delays = self.members.iter_mut().filter_map(|member| match &mut member.step {
            Step::Delayed { until } => Some(until),
            _ => None,
        });
        delays.chain(&mut self.retry_at).chain(self.ending.as_mut().and_then(|ending| ending.deadline.as_mut()))
    }

    /// Returns the task's result, once nothing of the pod runs and its namespaces are gone.
    pub(crate) fn exit(&self) -> Option<Exit> {
        let ending = self.ending.as_ref().filter(|ending| ending.closing == Progress::Done)?;
        Some(ending.exit.clone().or_else(|| self.verdict()).unwrap_or_default())
    }

    pub(crate) fn restarts(&self) -> bool {
        self.members[MAIN].restarts()
    }

    /// Whether a reboot has stopped the pod, and none of its containers has been started since.
    pub(crate) fn is_dormant(&self) -> bool {
        self.awaits_reopening && !self.members.iter().any(Member::may_run)
    }

    pub(crate) fn is_ending(&self) -> bool {
        self.ending.is_some()
    }

    pub(crate) fn has_facts(&self) -> bool {
        self.has_facts
    }

    pub(crate) fn main_pid(&self) -> Option<i64> {
        if let Process::Running { pid, .. } = self.members[MAIN].facts.process { Some(pid) } else { None }
    }

    pub(crate) fn running_ids(&self) -> impl Iterator<Item = &str> {
        self.members.iter().filter(|member| member.may_run()).map(|member| member.facts.container_id.as_str())
    }

    /// Returns the status without its number, and the pod's present trouble for the task's error.
    pub(crate) fn status(&self) -> (PodStatus, String) {
        let is_ending = self.ending.is_some();
        let known = self.members.iter().filter(|_| self.has_facts);
        let containers = Vec::from_iter(known.map(|member| member.report(self.awaited_by(member), is_ending)));
        let mut reports = self.members.iter().zip(&containers).filter(|_| !is_ending);
        let troubled = reports.find(|(_, report)| {
            report.wait_reason.is_some() || matches!(report.phase, ContainerPhase::Unready | ContainerPhase::Restarting)
        });
        let trouble = troubled.map(|(member, report)| format!("{} {}", member.lifecycle.name, report.reason));
        let listens = !self.awaits_ports || self.listening == Progress::Done;
        let is_serving = !is_ending && listens && !self.is_gated && self.servers().all(Member::is_ready);
        let is_ready = is_serving && self.members.iter().all(Member::is_ready);
        let status = PodStatus { sequence: 0, is_ready, is_serving, containers, failures: self.failures.clone() };
        (status, trouble.unwrap_or_default())
    }
}

/// Cuts a message to its limit. Control characters other than white space go, because JSON takes six bytes for each.
fn fit_message(text: &str, limit: usize) -> String {
    let mut text = text.replace(|letter: char| letter.is_control() && !matches!(letter, '\n' | '\r' | '\t'), "");
    text.truncate(text.floor_char_boundary(limit));
    text
}

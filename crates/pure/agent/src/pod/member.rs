//! The state of one container in a pod: whether it is ready, and whether it is restarted after it exits.

use std::time::Duration;

use skep_model::Timestamp;
use skep_model::kubernetes::pod_setup::RunRules;
use skep_model::services::lifecycle::{ContainerRole, Lifecycle, ProbeKind, WaitUntil};
use skep_model::services::pod_status::{ContainerPhase, ContainerReport, RunEnd, WaitReason};
use skep_model::services::task::{DEFAULT_RESTART_DELAY, RestartCondition, RestartPolicy, Task};
use skep_model::time::in_words;

use super::prober::Prober;
use super::{Action, Outcome, Process, RunFacts};
use crate::observation::{Exit, Health};

const SHORTEST_DELAY: Duration = Duration::from_millis(100);
const LONGEST_BACKOFF: Duration = Duration::from_mins(5);
/// Time between two tries to start a container that lacks something.
const LACK_PAUSE: Duration = Duration::from_secs(1);
/// A run of this length resets the delay.
const GOOD_RUN: Duration = Duration::from_mins(10);
/// Exit code of a container that could not be started, as the engine has it.
const NOT_STARTED: i64 = 128;
/// Exit code of a container whose end nobody saw.
pub(super) const LOST: i64 = 255;
/// Limit of a reason in a report, in characters.
pub(super) const MAX_REASON: usize = 300;

/// The policy's delay, doubled for each earlier failure in a row.
pub(crate) fn backoff(policy: RestartPolicy, earlier_failures: u32) -> Duration {
    let first = policy.delay.unwrap_or(DEFAULT_RESTART_DELAY).max(SHORTEST_DELAY);
    first.saturating_mul(2_u32.saturating_pow(earlier_failures)).min(LONGEST_BACKOFF.max(first))
}

/// The policy by which this host restarts a container. A failure that it does not cover ends the task.
pub(crate) fn policy_in_place(task: &Task, role: ContainerRole, own: Option<RestartPolicy>) -> RestartPolicy {
    let of_task = task.spec.restart.unwrap_or_default();
    let never = RestartPolicy { condition: RestartCondition::None, ..of_task };
    let is_counted_by_leader =
        task.spec.setup().is_none() && (task.job_iteration.is_some() || of_task.max_attempts > 0);
    match (role, own) {
        // The leader takes a task for ended once its lease has run out.
        _ if task.stop_after().is_some() => never,
        (ContainerRole::Sidecar, _) => RestartPolicy { delay: of_task.delay, ..RestartPolicy::default() },
        (_, Some(own)) => own,
        (_, None) if is_counted_by_leader => never,
        (_, None) => of_task,
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// It starts as soon as its dependencies allow.
    Due,
    Delayed {
        until: Timestamp,
    },
    /// Its start is ordered.
    Starting,
    Running,
    /// It has ended as it should, or because the pod ends.
    Ended(Exit),
    /// It has failed for good, which ends the pod.
    Failed(Exit),
}

#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) lifecycle: Lifecycle,
    pub(super) grace: Duration,
    pub(super) rules: RunRules,
    pub(super) facts: RunFacts,
    pub(super) step: Step,
    pub(super) run: Run,
    restart: RestartPolicy,
    /// Ends since the last good run.
    streak: u32,
    /// Its last end and the delay after it, in words.
    restart_reason: String,
    /// True if the first restart after a good run has no delay, as in Kubernetes.
    restarts_at_once: bool,
    last_end: Option<RunEnd>,
    wait_reason: Option<WaitReason>,
}

/// State that a restart resets.
#[derive(Clone, Debug, Default)]
pub(super) struct Run {
    has_ordered_hooks: bool,
    /// In the order of [`ProbeKind::ALL`].
    probers: [Prober; 3],
    was_ready: bool,
    /// The reason why this host ends the run.
    pub(super) fault: Option<String>,
    pub(super) has_ordered_stop: bool,
    pub(super) has_ordered_kill: bool,
}

/// A failed start or run: its time, and a sentence without its subject.
pub(super) type FailedAttempt = (Timestamp, String);

impl Member {
    pub(super) fn new(
        lifecycle: Lifecycle,
        restart: RestartPolicy,
        grace: Duration,
        rules: RunRules,
        restarts_at_once: bool,
    ) -> Self {
        Self {
            rules,
            lifecycle,
            grace,
            facts: RunFacts::default(),
            step: Step::Due,
            run: Run::default(),
            restart,
            streak: 0,
            restart_reason: String::new(),
            restarts_at_once,
            last_end: None,
            wait_reason: None,
        }
    }

    /// Takes the newest facts. `is_ending` is true once the whole pod is being stopped.
    pub(super) fn observe(&mut self, facts: RunFacts, is_ending: bool) -> Option<FailedAttempt> {
        if facts.runs > self.facts.runs {
            // Runs that this machine has not seen have all ended.
            self.streak += facts.runs - self.facts.runs - 1;
            self.run = Run::default();
            self.wait_reason = None;
            self.step = Step::Running;
        }
        self.facts = facts;
        if let (Process::Exited { exit, at }, Step::Running) = (&self.facts.process, &self.step) {
            let cause = self.run.fault.as_ref().unwrap_or(&exit.cause);
            self.last_end = Some(RunEnd {
                message: self.facts.termination_message.clone(),
                ..run_end(self.facts.started_at, *at, exit.code, cause)
            });
        }
        match (self.facts.process.clone(), &self.step) {
            (Process::NoContainer, Step::Ended(_) | Step::Failed(_)) if is_ending => {}
            (Process::NoContainer, _) => {
                self.step = Step::Failed(Exit { code: LOST, cause: "its container was removed".to_owned() });
            }
            (Process::Exited { exit, .. }, Step::Running) if is_ending => self.step = Step::Ended(exit),
            (Process::Exited { exit, .. }, Step::Running) if self.is_due_after_reboot(&exit) => {
                self.streak = 0;
                self.step = Step::Due;
            }
            (Process::Exited { exit, at }, Step::Running) => return self.exited(exit, at),
            (Process::Running { health: Some(Health::Unhealthy), .. }, _) => {
                self.blame("its health check failed".into())
            }
            _ => {}
        }
        None
    }

    /// A reboot is no failure of the container, so it causes no delay. Init containers run again, because they may have
    /// prepared the network or a folder in memory.
    fn is_due_after_reboot(&self, exit: &Exit) -> bool {
        let has_completed = self.is_ordinary() && self.is_completion(exit);
        self.facts.ran_before_reboot && self.restarts() && !has_completed
    }

    pub(super) fn restarts(&self) -> bool {
        self.restart.condition != RestartCondition::None
    }

    fn is_completion(&self, exit: &Exit) -> bool {
        let may_complete = match self.lifecycle.role {
            ContainerRole::Init => true,
            ContainerRole::Sidecar => false,
            ContainerRole::Main | ContainerRole::Guest | ContainerRole::Peer => {
                self.restart.condition != RestartCondition::Any
            }
        };
        may_complete && *exit == Exit::default()
    }

    /// Trusts an earlier daemon's report about this run, so that a restart of the daemon costs no request.
    pub(super) fn adopt(&mut self, report: &ContainerReport) {
        self.last_end = self.last_end.take().or_else(|| report.last_end.clone());
        let is_same_run = report.started_at == self.facts.started_at && self.step == Step::Running;
        if is_same_run && matches!(report.phase, ContainerPhase::Ready | ContainerPhase::Unready) {
            self.run.was_ready = true;
            self.run.probers[ProbeKind::Startup as usize] = Prober::passed();
        }
        if is_same_run && report.phase == ContainerPhase::Ready {
            self.run.probers[ProbeKind::Readiness as usize] = Prober::passed();
        }
    }

    fn exited(&mut self, mut exit: Exit, at: Timestamp) -> Option<FailedAttempt> {
        if at.since(self.facts.started_at) >= GOOD_RUN {
            self.streak = 0;
        }
        exit.cause = self.run.fault.take().unwrap_or(exit.cause);
        if self.is_completion(&exit) {
            self.step = Step::Ended(exit);
            return None;
        }
        let cause = if exit.cause.is_empty() { String::new() } else { format!(" ({:.MAX_REASON$})", exit.cause) };
        let words = format!("exited with code {}{cause}", exit.code);
        Some(self.fail(exit, at, words))
    }

    fn fail(&mut self, exit: Exit, at: Timestamp, words: String) -> FailedAttempt {
        let RestartPolicy { condition, max_attempts, .. } = self.restart;
        let has_attempts = max_attempts == 0 || u64::from(self.streak) < max_attempts;
        if condition != RestartCondition::None && has_attempts {
            let delayed_before = self.streak.checked_sub(self.restarts_at_once.into());
            let delay = delayed_before.map_or(SHORTEST_DELAY, |earlier| backoff(self.restart, earlier));
            self.streak = self.streak.saturating_add(1);
            self.step = Step::Delayed { until: at.plus(delay) };
            self.restart_reason =
                format!("{words}, and restarts after {}", in_words(delay.max(Duration::from_secs(1))));
        } else {
            self.step = Step::Failed(exit);
        }
        (at, words)
    }

    pub(super) fn blame(&mut self, fault: String) {
        self.run.fault.get_or_insert(fault);
    }

    /// Takes the outcome of an order about the present run.
    pub(super) fn record(&mut self, action: Action, outcome: Outcome, now: Timestamp) -> Option<FailedAttempt> {
        match (action, outcome) {
            (Action::Start, Outcome::Barred(cause)) => self.step = Step::Failed(Exit { code: NOT_STARTED, cause }),
            (Action::Start, Outcome::MustWait(wait_reason)) if self.step == Step::Starting => {
                self.wait_reason = Some(wait_reason);
                self.step = Step::Delayed { until: now.plus(LACK_PAUSE) };
            }
            (Action::Start, Outcome::Failed(cause)) if self.step == Step::Starting => {
                self.wait_reason = None;
                self.last_end = Some(run_end(Timestamp::ZERO, now, NOT_STARTED, &cause));
                let words = format!("could not be started ({cause:.MAX_REASON$})");
                return Some(self.fail(Exit { code: NOT_STARTED, cause }, now, words));
            }
            (Action::RunHooks, Outcome::Failed(error)) => self.blame(format!("its post_start hook failed: {error}")),
            (Action::Probe { kind, .. }, outcome) => {
                let prober = &mut self.run.probers[kind as usize];
                prober.record(self.lifecycle.probe(kind)?, outcome);
                if prober.has_passed == Some(false) && kind != ProbeKind::Readiness {
                    let fault = format!("its {} probe failed: {}", kind.as_str(), prober.last_error);
                    self.blame(fault);
                }
            }
            _ => {}
        }
        None
    }

    /// Returns the hooks and probes that a running container needs now.
    pub(super) fn next_checks(&mut self) -> Vec<Action> {
        self.run.was_ready |= self.is_ready();
        if !self.has_run_hooks() {
            let is_first = !std::mem::replace(&mut self.run.has_ordered_hooks, true);
            return Vec::from_iter(is_first.then_some(Action::RunHooks));
        }
        let has_started = self.passes(ProbeKind::Startup);
        let kinds = ProbeKind::ALL.into_iter().filter(|kind| has_started != (*kind == ProbeKind::Startup));
        let tests = kinds.filter_map(|kind| {
            let after = self.run.probers[kind as usize].next_test(self.lifecycle.probe(kind)?, kind)?;
            Some(Action::Probe { kind, after })
        });
        tests.collect()
    }

    fn has_run_hooks(&self) -> bool {
        self.lifecycle.post_start.is_empty()
            || matches!(self.facts.process, Process::Running { has_run_hooks: true, .. })
    }

    /// Whether its first `post_start` hooks are yet to end. A container that cannot start holds no other back.
    pub(super) fn has_first_hooks_ahead(&self) -> bool {
        let is_untroubled = self.last_end.is_none() && self.wait_reason.is_none() && self.run.fault.is_none();
        is_untroubled && !self.has_run_hooks()
    }

    /// The grace period of a stop for a fault. A probe can have its own.
    pub(super) fn grace_after_fault(&self) -> Duration {
        let periods =
            [(ProbeKind::Startup, self.rules.startup_grace), (ProbeKind::Liveness, self.rules.liveness_grace)];
        let failed = periods.into_iter().find(|(kind, _)| self.run.probers[*kind as usize].has_passed == Some(false));
        failed.and_then(|(_, grace)| grace).unwrap_or(self.grace)
    }

    fn passes(&self, kind: ProbeKind) -> bool {
        self.lifecycle.probe(kind).is_none() || self.run.probers[kind as usize].has_passed == Some(true)
    }

    fn has_started(&self) -> bool {
        let is_healthy = matches!(self.facts.process, Process::Running { health: None | Some(Health::Healthy), .. });
        is_healthy && self.run.fault.is_none() && self.has_run_hooks() && self.passes(ProbeKind::Startup)
    }

    /// Whether a container that waits for this one may start.
    pub(super) fn satisfies(&self, wait: WaitUntil) -> bool {
        match self.step {
            Step::Ended(_) => true,
            Step::Running => {
                self.lifecycle.role != ContainerRole::Init && (wait == WaitUntil::Running || self.has_started())
            }
            Step::Due | Step::Delayed { .. } | Step::Starting | Step::Failed(_) => false,
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        matches!(self.step, Step::Ended(_)) || (self.satisfies(WaitUntil::Started) && self.passes(ProbeKind::Readiness))
    }

    /// Whether it has run to an end after which its policy asks for no restart.
    pub(super) fn has_finished(&self) -> bool {
        let may_fail = self.restart.condition == RestartCondition::None && self.facts.process != Process::NoContainer;
        matches!(self.step, Step::Ended(_)) || (may_fail && matches!(self.step, Step::Failed(_)))
    }

    pub(super) fn is_ordinary(&self) -> bool {
        matches!(self.lifecycle.role, ContainerRole::Main | ContainerRole::Peer)
    }

    pub(super) fn may_run(&self) -> bool {
        matches!(self.step, Step::Starting | Step::Running)
    }

    /// `awaited` is a container that keeps this one from starting.
    pub(super) fn report(&self, awaited: Option<&str>, is_ending: bool) -> ContainerReport {
        let (phase, reason) = match (&self.step, awaited) {
            (Step::Running, _) if self.is_ready() => (ContainerPhase::Ready, String::new()),
            (Step::Running, _) if self.run.was_ready => (ContainerPhase::Unready, self.obstacle()),
            (Step::Running, _) => (ContainerPhase::Starting, self.obstacle()),
            (Step::Ended(exit), _) if *exit == Exit::default() => (ContainerPhase::Complete, String::new()),
            (Step::Ended(exit) | Step::Failed(exit), _) => {
                (ContainerPhase::Stopped, format!("exited with code {}", exit.code))
            }
            _ if is_ending => (ContainerPhase::Stopped, "is not started, because its task ends".to_owned()),
            (Step::Due, Some(name)) => (ContainerPhase::Waiting, format!("waits for {name}")),
            _ if self.wait_reason.is_some() => (
                ContainerPhase::Waiting,
                format!("waits: {:.MAX_REASON$}", self.wait_reason.as_ref().map_or("", WaitReason::text)),
            ),
            _ if self.restart_reason.is_empty() => (ContainerPhase::Waiting, "is about to start".to_owned()),
            _ => (ContainerPhase::Restarting, self.restart_reason.clone()),
        };
        ContainerReport {
            container_id: self.facts.container_id.clone(),
            phase,
            restarts: self.facts.runs.saturating_sub(1),
            started_at: self.facts.started_at,
            previous_started_at: self.facts.previous_started_at,
            reason,
            has_started: self.has_started(),
            last_end: self.last_end.clone(),
            wait_reason: self.wait_reason.clone(),
            image_id: self.facts.image_id.clone(),
        }
    }

    /// Says why a running container is not ready.
    fn obstacle(&self) -> String {
        let failing = [ProbeKind::Startup, ProbeKind::Readiness].into_iter().find(|kind| !self.passes(*kind));
        match (&self.run.fault, failing) {
            (Some(fault), _) => format!("is being stopped, because {fault:.MAX_REASON$}"),
            _ if self.lifecycle.role == ContainerRole::Init => "has not completed yet".to_owned(),
            _ if !self.has_run_hooks() => "runs its post_start hook".to_owned(),
            (None, Some(kind)) => match self.run.probers[kind as usize].last_error.as_str() {
                "" => format!("waits for its {} probe", kind.as_str()),
                error => format!("fails its {} probe: {error:.MAX_REASON$}", kind.as_str()),
            },
            (None, None) => "is not healthy yet".to_owned(),
        }
    }
}

fn run_end(started_at: Timestamp, at: Timestamp, code: i64, cause: &str) -> RunEnd {
    RunEnd { started_at, at, code, cause: format!("{cause:.MAX_REASON$}"), message: String::new() }
}

//! The logic of `skep explain`: says why a service's state differs from its spec, and gives advice.
//!
//! The module reads a snapshot of the swarm's state, and changes nothing. Start with [`explain()`]; each topic has one
//! function. The checks that need an answer from the tasks' hosts are in [`probes`].

mod advice;
mod automation;
mod homes;
mod migrations;
mod past;
mod place;
mod pods;
pub mod probes;
mod replaced;
pub(crate) mod routes;
mod storage;
mod verdict;
pub(crate) mod ways;
pub(crate) mod words;
mod workloads;

#[cfg(test)]
mod home_tests;
#[cfg(test)]
mod probe_tests;
#[cfg(test)]
mod storage_tests;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_model::labels::{self, Object};
use skep_model::monitoring::explain::{Explanation, Finding, Topic};
use skep_model::nodes::node::Node;
use skep_model::services::service::{Mode, Service, UpdateState};
use skep_model::services::task::{RestartCondition, Task, TaskState};
use skep_model::services::task_error::SUBNET_OVERLAPS;
use skep_model::{TaskId, Timestamp};
use skep_store::{SlotKey, View};

use crate::census::{Census, Gap, has_ended_well, is_rolled_back_job, patience};
use crate::only_writer::predecessors;
use crate::volumes::obstacle;
use words::{count, hosts, names, span};

/// Reason for the wait of a task that has no error.
const NOT_PROCESSED: &str = "the leader has not processed it yet";

/// Explains the state of a service and its tasks as of `now`.
pub fn explain(view: &View, service: &Service, now: Timestamp) -> Explanation {
    let effective = view.effective(service);
    let about = ServiceContext::new(view, &effective, now);
    let mut explanation = about.present();
    about.past(&mut explanation);
    about.restarts_in_place(&mut explanation);
    explanation.risks.extend(about.replaced_files());
    explanation.warnings.extend(about.missed_migrations());
    explanation.private_ports = skep_access::protected_ports::PortJudge::of(view).private(&service.spec);
    explanation.add(routes::findings(view, service));
    explanation.automation.extend(service.spec.workload.as_deref().map(workloads::owner));
    automation::add(view, service, now, &mut explanation);
    explanation.findings.sort_by_key(|finding| finding.about);
    explanation.checked.push("its tasks, their nodes and volumes, its last update and recent failures".to_owned());
    routes::list_checks(view, service, &mut explanation);
    explanation.as_asked &= explanation.findings.is_empty();
    explanation
}

/// Leaves out the past, and the routes, which take long to compile.
pub fn explain_tasks(view: &View, service: &Service, now: Timestamp) -> Explanation {
    ServiceContext::new(view, &view.effective(service), now).present()
}

fn finding(about: Topic, says: impl Into<String>, advice: impl Into<String>) -> Finding {
    Finding { about, says: says.into(), advice: advice.into() }
}

/// How the tasks of a slot ended.
struct End {
    last: Arc<Task>,
    /// Number of tasks that have ended.
    times: usize,
    /// No task follows.
    given_up: bool,
}

struct ServiceContext<'a> {
    view: &'a View,
    service: &'a Service,
    now: Timestamp,
    /// Tasks of the job's current run that are not being removed, oldest first.
    tasks: Vec<Arc<Task>>,
    /// The reason for each task that waits for its data. No other topic reports these tasks.
    obstacles: BTreeMap<TaskId, String>,
}

impl<'a> ServiceContext<'a> {
    fn new(view: &'a View, service: &'a Service, now: Timestamp) -> Self {
        let tasks: Vec<Arc<Task>> = view
            .tasks_of_service(&service.id)
            .filter(|t| t.job_iteration == service.job_iteration() && t.desired_state < TaskState::Remove)
            .cloned()
            .collect();
        // A task that its host has rejected still counts, because it stays wanted until it is replaced.
        let wanted = tasks.iter().filter(|task| task.is_wanted() && task.status.state != TaskState::Complete);
        let obstacles = wanted.filter_map(|task| Some((task.id.clone(), obstacle(view, task)?))).collect();
        Self { view, service, now, tasks, obstacles }
    }

    /// Explains the present state of the tasks.
    fn present(&self) -> Explanation {
        let (summary, complete) = self.summary();
        let mut findings = Vec::new();
        match &self.service.spec.workload {
            Some(workload) => self.workload(workload, &mut findings),
            None => self.update(&mut findings),
        }
        // The history of a schedule says how its runs have ended.
        let is_idle = self.view.timetable(&self.service.id).is_some() || self.view.is_stopped(&self.service.id);
        if !is_idle && self.service.spec.workload.is_none() {
            self.ended(&mut findings);
        }
        if self.view.service_stop(&self.service.id).is_some()
            && !complete
            && !self.tasks.iter().any(|task| task.is_live())
        {
            let says = "It was stopped, and starts after the services that it depends on.";
            findings.push(finding(Topic::Placement, says, "`skep ps` shows their state."));
        }
        self.without_address(&mut findings);
        self.without_data(&mut findings);
        self.without_node(&mut findings);
        self.moves(&mut findings);
        self.starting(&mut findings);
        self.pods(&mut findings);
        self.visitors(&mut findings);
        self.nodes(&mut findings);
        findings.sort_by_key(|finding| finding.about);
        if !complete && findings.is_empty() {
            findings.push(self.without_cause());
        }
        Explanation {
            service: self.name().to_owned(),
            summary,
            as_asked: findings.is_empty(),
            findings,
            risks: self.risks(),
            warnings: labels::warnings(Object::Container, &self.service.spec.task.container.labels),
            volumes: self.homes(),
            ..Explanation::default()
        }
    }

    fn name(&self) -> &str {
        &self.service.spec.name
    }

    fn with(&self, holds: impl Fn(&Task) -> bool) -> Vec<Arc<Task>> {
        self.tasks.iter().filter(|t| holds(t)).cloned().collect()
    }

    fn waits_for_data(&self, task: &Task) -> bool {
        self.obstacles.contains_key(&task.id)
    }

    /// The summary, and whether all wanted tasks run.
    fn summary(&self) -> (String, bool) {
        let running = self.with(|task| self.view.is_up(task));
        let census = Census::of(self.view, self.service);
        let [busy, wanted, complete] = [census.running, census.desired, census.completed]
            .map(|count| usize::try_from(count).unwrap_or(usize::MAX));
        let name = self.name();
        let on = hosts(self.view, &running);
        let on = if on.is_empty() { String::new() } else { format!(", on {on}") };
        let exited = usize::try_from(census.exited).unwrap_or(usize::MAX);
        let on = match exited {
            0 => on,
            _ => format!("{on}; {} exited with code 0, and the restart policy starts no other", count(exited, "task")),
        };
        let is_whole = census.missing == 0 && busy <= wanted;
        match self.service.spec.mode {
            _ if self.view.is_stopped(&self.service.id) && self.view.is_sleeper(self.service) => {
                (format!("{name}: asleep until its preview gets a request, or `skep start`."), true)
            }
            _ if self.view.is_stopped(&self.service.id) => {
                (format!("{name}: stopped by a user. `skep start` or a deploy starts it."), true)
            }
            _ if self.view.timetable(&self.service.id).is_some() => {
                (format!("{name}: scheduled, {} running{on}.", count(busy, "task")), true)
            }
            Mode::Replicated { replicas: 0 } if self.view.scaled_count(self.service).is_some() => {
                (format!("{name}: asleep until the next request."), true)
            }
            Mode::Replicated { replicas: 0 } => (format!("{name}: no replicas wanted."), busy == 0),
            Mode::Replicated { .. } => {
                (format!("{name}: {busy} of {} running{on}.", count(wanted, "replica")), is_whole)
            }
            Mode::Global => {
                let text = match wanted {
                    0 if exited > 0 => format!("{name}: running on no node{on}."),
                    0 => {
                        format!("{name}: running on no node, because none that takes tasks satisfies its constraints.")
                    }
                    _ => format!("{name}: running on {busy} of {}{on}.", count(wanted, "node")),
                };
                (text, wanted + exited > 0 && is_whole)
            }
            Mode::ReplicatedJob { total_completions, .. } => {
                let total = usize::try_from(total_completions).unwrap_or(usize::MAX);
                (format!("{name}: {complete} of {} complete, {busy} running.", count(total, "task")), complete >= total)
            }
            Mode::GlobalJob if Gap::of(self.view, self.service) == Some(Gap::NoNode) => {
                (format!("{name}: {}", Gap::NoNode), false)
            }
            Mode::GlobalJob => {
                let left = self.with(|task| task.is_live() && !self.view.is_lost(task)).len();
                (format!("{name}: complete on {}, in progress on {left}.", count(complete, "node")), wanted == 0)
            }
        }
    }

    fn node(&self, task: &Task) -> Option<&Arc<Node>> {
        self.view.node(task.node_id.as_ref()?)
    }

    fn update(&self, out: &mut Vec<Finding>) {
        let Some(update) = &self.service.update_status else { return };
        let (name, message) = (self.name(), &update.message);
        let current = |t: &Task| self.service.is_current(t);
        let old = self.with(|t| t.is_live() && !current(t)).len();
        let waiting = self.with(|t| t.is_live() && current(t) && t.status.state < TaskState::Running);
        match update.state {
            UpdateState::Paused | UpdateState::RollbackPaused => {
                let what = if update.state == UpdateState::Paused { "Its update" } else { "Its rollback" };
                let says = format!("{what} is paused with {} left to update: {message}.", count(old, "task"));
                let undo = if self.service.previous_spec.is_some() && update.state == UpdateState::Paused {
                    format!(", or undo the update with `docker service rollback {name}`")
                } else {
                    String::new()
                };
                let advice = format!(
                    "Look for the cause in `docker service ps --no-trunc {name}` and `{}`. Then continue with `docker service update {name}`{undo}.",
                    self.service.spec.logs_command()
                );
                out.push(finding(Topic::Update, says, advice));
            }
            UpdateState::Updating | UpdateState::RollbackStarted => {
                let what = if update.state == UpdateState::Updating { "An update" } else { "A rollback" };
                let since = span(self.now.since(update.started_at));
                let left = if old > 0 {
                    format!("{} left to update", count(old, "task"))
                } else {
                    "the last tasks are being monitored".into()
                };
                let waits = if waiting.is_empty() {
                    String::new()
                } else {
                    format!(
                        "; it waits for {} to run, for at most {}",
                        names(self.view, &waiting),
                        span(patience(&self.service.spec))
                    )
                };
                out.push(finding(
                    Topic::Update,
                    format!("{what} has been in progress for {since}: {left}{waits}."),
                    "",
                ));
            }
            UpdateState::Completed | UpdateState::RollbackCompleted => {}
        }
    }

    /// Reports slots whose last task ended, together where the error is the same.
    fn ended(&self, out: &mut Vec<Finding>) {
        let ended = |t: &Task| t.status.state.ended_by_itself() && self.service.is_current(t);
        let mut slots: BTreeMap<Option<SlotKey>, Vec<Arc<Task>>> = BTreeMap::new();
        for task in &self.tasks {
            slots.entry(SlotKey::of(task)).or_default().push(task.clone());
        }
        let mut causes: BTreeMap<(Topic, String), Vec<End>> = BTreeMap::new();
        for tasks in slots.values_mut() {
            tasks.sort_by_key(|t| t.meta.created_at);
            let live = tasks.iter().rev().find(|t| t.is_live());
            if live.is_some_and(|t| t.status.state == TaskState::Running)
                || tasks.iter().any(|task| self.waits_for_data(task))
            {
                continue;
            }

            let Some(last) = tasks.iter().rev().find(|t| ended(t)) else { continue };
            let times = tasks.iter().filter(|t| ended(t)).count().max(self.restarts_of_slot(last));
            // A later task was stopped for another reason, such as a drain, so the slot does not wait for this one.
            let has_successor = tasks.iter().any(|task| {
                task.meta.created_at > last.meta.created_at
                    && matches!(task.status.state, TaskState::Running | TaskState::Shutdown)
            });
            if has_ended_well(self.service, last) || (has_successor && live.is_some()) {
                continue;
            }
            let topic = if last.status.state == TaskState::Rejected && last.status.message == "preparing" {
                Topic::Image
            } else {
                Topic::Failing
            };
            let error = match (last.status.state, last.status.error.as_str()) {
                (TaskState::Complete, _) => advice::EXIT_0.to_owned(),
                (_, "") => "no reason was given".to_owned(),
                _ => last.status.cause(),
            };
            // A replacement that was rejected during its restart delay stays wanted, and is replaced after the delay.
            let given_up = live.is_none() && tasks.iter().all(|t| t.desired_state != TaskState::Ready);
            causes.entry((topic, error)).or_default().push(End { last: last.clone(), times, given_up });
        }
        for ((topic, error), slots) in causes {
            out.push(self.cause(topic, &error, &slots));
        }
    }

    fn cause(&self, topic: Topic, error: &str, slots: &[End]) -> Finding {
        let name = self.name();
        let tasks: Vec<Arc<Task>> = slots.iter().map(|end| end.last.clone()).collect();
        let times: usize = slots.iter().map(|end| end.times).sum();
        let last = tasks.iter().map(|t| t.status.at).max().unwrap_or_default();
        let given_up = slots.iter().filter(|end| end.given_up).count();
        let has_succeeded = error == advice::EXIT_0;
        let mut says = format!(
            "{} {} on {}: {error} ({}, the last one {} ago).",
            names(self.view, &tasks),
            if topic == Topic::Image { "could not run" } else { "ended" },
            hosts(self.view, &tasks),
            count(times, if has_succeeded { "known run" } else { "known failure" }),
            span(self.now.since(last)),
        );
        let policy = self.service.spec.task.restart.unwrap_or_default();
        if given_up > 0 {
            let why = match policy.condition {
                RestartCondition::None => "the restart condition is none".to_owned(),
                RestartCondition::OnFailure if tasks.iter().all(|t| t.status.state == TaskState::Complete) => {
                    "the restart condition is on-failure".into()
                }
                _ if tasks.iter().all(|task| crate::census::is_failed_one_shot(self.view, self.service, task)) => {
                    "its Compose file has no `restart`".to_owned()
                }
                _ if is_rolled_back_job(self.view, self.service) => "its deploy was rolled back".to_owned(),
                _ if policy.max_attempts > 0 => format!(
                    "it has used up its {}",
                    count(usize::try_from(policy.max_attempts).unwrap_or(usize::MAX), "restart attempt")
                ),
                // The leader has yet to replace the task.
                _ if self.service.update_status.is_none() => String::new(),
                _ => "the update stopped there".to_owned(),
            };
            if !why.is_empty() {
                let subject = if given_up == 1 { "It is".to_owned() } else { format!("{given_up} of them are") };
                says = format!("{says} {subject} not started again: {why}.");
            }
        }
        if has_succeeded && given_up == slots.len() {
            return finding(topic, says, format!("Run it again with `docker service update --force {name}`."));
        }
        let mut advice = self.failure_advice(topic, error);
        if given_up > 0 {
            advice.push_str(&format!(" Try again with `docker service update --force {name}`."));
        }
        finding(topic, says, advice)
    }

    fn without_address(&self, out: &mut Vec<Finding>) {
        for (error, tasks) in self.by_error(|t| t.status.state == TaskState::New) {
            let wait = if tasks.len() == 1 { "waits" } else { "wait" };
            let lacks_ingress = self.service.spec.is_on_ingress() && self.view.ingress_network().is_none();
            let error = if lacks_ingress { "the swarm has no ingress network" } else { &error };
            let says = format!("{} {wait} for an address or a port: {error}.", names(self.view, &tasks));
            let advice = if lacks_ingress {
                "Create one with `docker network create --driver overlay --ingress ingress`."
            } else if error == NOT_PROCESSED {
                ""
            } else if error.contains(SUBNET_OVERLAPS) {
                "Create the network again with another subnet."
            } else {
                "Remove unused services and containers from that network, or give the service a network with a larger subnet."
            };
            out.push(finding(Topic::Address, says, advice));
        }
    }

    fn by_error(&self, holds: impl Fn(&Task) -> bool) -> BTreeMap<String, Vec<Arc<Task>>> {
        let mut out: BTreeMap<String, Vec<Arc<Task>>> = BTreeMap::new();
        for task in self.with(|t| t.is_live() && holds(t) && !self.waits_for_data(t) && !pods::has_own_finding(t)) {
            let error = if task.status.error.is_empty() { NOT_PROCESSED } else { &task.status.error };
            out.entry(error.to_owned()).or_default().push(task);
        }
        out
    }

    /// Whether an earlier task of the slot has not reported its end. The host may hold the task back for it.
    fn has_predecessor(&self, task: &Task) -> bool {
        let may_run = |key| predecessors(self.view, self.service, &key).iter().any(|t| !t.status.state.is_terminal());
        SlotKey::of(task).is_some_and(may_run)
    }

    fn starting(&self, out: &mut Vec<Finding>) {
        let begun = |t: &Task| {
            t.is_live() && (TaskState::Assigned..TaskState::Running).contains(&t.status.state) && !self.view.is_lost(t)
        };
        for task in self.with(|task| begun(task) && !self.waits_for_data(task) && !pods::has_own_finding(task)) {
            let on = hosts(self.view, std::slice::from_ref(&task));
            let since = span(self.now.since(task.status.at));
            let name = self.view.task_name(&task);
            let says = match (task.status.state, task.start_after.filter(|at| *at > self.now)) {
                (_, Some(at)) if task.desired_state < TaskState::Running => {
                    format!("{name} starts on {on} in {} (restart delay).", span(at.since(self.now)))
                }
                (TaskState::Ready, _) if task.desired_state < TaskState::Running || self.has_predecessor(&task) => {
                    format!("{name} is ready on {on} and waits for the previous task to end.")
                }
                (TaskState::Assigned, _) if self.awaits_confirmation(&task) => {
                    format!("{name} was assigned to {on}, and waits until that node has prepared its volumes.")
                }
                (TaskState::Assigned | TaskState::Accepted, _) => {
                    format!("{name} was assigned to {on} {since} ago, which has not started it yet.")
                }
                (TaskState::Preparing, _) => {
                    format!(
                        "{name} has been in preparation on {on} for {since}: that node is still pulling its image or creating its container."
                    )
                }
                _ if let Some(check) = &task.status.check => format!("{name} on {on} is not healthy yet: {check}."),
                _ if task.spec.container.healthcheck.is_some() => {
                    format!(
                        "{name} has been running on {on} for {since} and is not healthy yet, so it gets no visitors."
                    )
                }
                _ => format!("{name} has been starting on {on} for {since}."),
            };
            out.push(finding(Topic::Starting, says, ""));
        }
    }
}

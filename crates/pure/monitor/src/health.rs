//! Decides the one-word state, such as `running` or `degraded`, that the CLI and the dashboard show for a service. The
//! state counts as healthy only if the service runs as the user last asked.

use std::collections::BTreeMap;

use skep_access::users_of_template;
use skep_control::census::{Census, Gap, is_rolled_back_job, standing_rollback};
use skep_control::stacks::Step;
use skep_model::Timestamp;
use skep_model::deploys::stack::sealed::SealedCopy;
use skep_model::deploys::stack::{Failure, Origin, Outcome, Phase, Revision, Stack};
use skep_model::kubernetes::workload::WorkloadRules;
use skep_model::monitoring::explain::Topic;
use skep_model::monitoring::overview::{Health, HealthState, ServiceRow, Tone};
use skep_model::resource::Stored;
use skep_model::services::service::{Mode, Service, UpdateState};
use skep_model::services::task::Task;
use skep_store::View;

const SUPERSEDED: (HealthState, Tone, &str) =
    (HealthState::Superseded, Tone::Idle, "was superseded by a newer one before its end");

pub(crate) fn health(state: HealthState, tone: Tone, summary: impl Into<String>) -> Health {
    Health { state, tone, summary: summary.into() }
}

/// Ends a text with exactly one full stop.
pub(crate) fn stopped(text: &str) -> String {
    format!("{}.", text.trim_end().trim_end_matches('.'))
}

/// The state of a stack's newest revision, which bears on the states of its services.
pub(crate) struct Deploy {
    pub(crate) revision: u64,
    pub(crate) is_removed: bool,
    /// The steps of a rollout that is under way, by the service's name.
    pub(crate) steps: BTreeMap<String, Step>,
    /// The service that failed, and the state of the revision.
    pub(crate) failed: Option<(String, Health)>,
}

impl Deploy {
    pub(crate) fn of(view: &View, stack: &Stored<'_, Stack>, now: Timestamp) -> Self {
        let steps = match stack.spec.is_busy(stack.status) {
            true => skep_control::stacks::progress(view, stack.name, now),
            false => Vec::new(),
        };
        Self {
            revision: stack.status.rollout.as_ref().map_or(stack.spec.wanted, |rollout| rollout.revision),
            is_removed: stack.spec.is_removed,
            steps: steps.into_iter().map(|service| (service.name, service.step)).collect(),
            failed: standing_failure(stack)
                .map(|failure| (failure.service.clone(), of_revision(view, stack, stack.spec.wanted))),
        }
    }

    /// Whether the service is a job whose failure the stack was rolled back for. The job stays, to show what has run.
    pub(crate) fn has_absorbed(&self, service: &Service) -> bool {
        let is_its = |(name, state): &(String, Health)| *name == service.spec.name && state.tone == Tone::Warning;
        service.spec.mode.is_job() && self.failed.as_ref().is_some_and(is_its)
    }

    /// Returns `None` if the rollout leaves the service alone, or is done with it.
    pub(crate) fn of_pending(&self, service: &str) -> Option<Health> {
        let revision = self.revision;
        Some(match self.steps.get(service)? {
            Step::Done => return None,
            Step::Waiting(others) if !others.is_empty() => health(
                HealthState::Waiting,
                Tone::Busy,
                format!("Revision {revision} waits for {}.", others.join(", ")),
            ),
            Step::Removing => health(HealthState::Removing, Tone::Busy, "It is no longer part of the stack."),
            Step::Failed => health(HealthState::Failing, Tone::Bad, format!("It fails in revision {revision}.")),
            _ if self.failed.is_some() => {
                health(HealthState::RollingBack, Tone::Warning, format!("Revision {revision} is being rolled back."))
            }
            _ => health(HealthState::Deploying, Tone::Busy, format!("Revision {revision} is being deployed.")),
        })
    }
}

/// Returns the failure of a revision, also while it is being rolled back.
pub(crate) fn failure_of<'a>(stack: &Stored<'a, Stack>, number: u64) -> Option<&'a Failure> {
    match stack.status.rollout.as_ref().filter(|rollout| rollout.revision == number).map(|rollout| &rollout.phase) {
        Some(Phase::TakingBack { failure, .. }) => Some(failure),
        _ => stack.status.ended.get(&number)?.outcome.failure(),
    }
}

/// Returns the failure of the newest revision. A later change by hand settles it, since a user has taken over.
pub(crate) fn standing_failure<'a>(stack: &Stored<'a, Stack>) -> Option<&'a Failure> {
    failure_of(stack, stack.spec.wanted)
        .filter(|_| !stack.spec.is_edited && !stack.spec.is_removed && !stack.spec.is_down)
}

/// Returns the state of a revision that was wanted at some time, with the reason of its failure.
pub(crate) fn of_revision(view: &View, stack: &Stored<'_, Stack>, number: u64) -> Health {
    let (state, tone, predicate) = fate(view, stack, number);
    let reason = failure_of(stack, number).map(|failure| format!(": {}", failure.reason)).unwrap_or_default();
    health(state, tone, stopped(&format!("Revision {number} {predicate}{reason}")))
}

/// Returns the same state for the watcher of a deploy, who gets the failure in a report of its own.
pub(crate) fn of_watched_revision(view: &View, stack: &Stored<'_, Stack>, number: u64) -> Health {
    let (state, tone, predicate) = fate(view, stack, number);
    health(state, tone, format!("Revision {number} of {} {predicate}.", stack.name))
}

/// Whether a revision has failed on a sealed copy, so that it never reached the stack's services.
pub(crate) fn has_failed_try(view: &View, stack: &str, number: u64) -> bool {
    let copy = view.get::<SealedCopy>(&Revision::key(stack, number));
    copy.and_then(|copy| copy.status.end()).is_some_and(|end| end.failure.is_some())
}

/// Returns a revision's state, its tone, and the rest of a sentence about it.
/// Whether the revision is one of `skep env set --no-deploy`.
fn only_keeps_variables(view: &View, stack: &str, number: u64) -> bool {
    view.revision(stack, number).is_some_and(|revision| {
        matches!(&revision.origin, Origin::Variables { names } if names.iter().any(|name| revision.source.waiting.contains_key(name)))
    })
}

fn fate(view: &View, stack: &Stored<'_, Stack>, number: u64) -> (HealthState, Tone, &'static str) {
    let rollout = stack.status.rollout.as_ref();
    let phase = rollout.filter(|rollout| rollout.revision == number).map(|rollout| &rollout.phase);
    match (stack.status.ended.get(&number).map(|ended| &ended.outcome), phase) {
        (Some(Outcome::Deployed), _) if only_keeps_variables(view, stack.name, number) => {
            (HealthState::Deployed, Tone::Good, "keeps a change of variables for the next deploy")
        }
        (Some(Outcome::Deployed), _) => (HealthState::Deployed, Tone::Good, "was deployed"),
        (Some(Outcome::TakenBack { .. }), _) if has_failed_try(view, stack.name, number) => {
            (HealthState::TryFailed, Tone::Warning, "did not pass its try, and was not deployed")
        }
        (Some(Outcome::TakenBack { .. }), _) => (HealthState::RolledBack, Tone::Warning, "failed and was rolled back"),
        (Some(Outcome::NotRestored { .. }), _) => {
            (HealthState::Failed, Tone::Bad, "failed, and the stack is not as before")
        }
        (Some(Outcome::Interrupted), _) => (
            HealthState::Interrupted,
            Tone::Warning,
            "was interrupted: another request changed or removed the stack's services",
        ),
        (Some(Outcome::Superseded), _) => SUPERSEDED,
        (None, Some(Phase::Fetching)) => {
            (HealthState::Deploying, Tone::Busy, "waits for the nodes to fetch its images")
        }
        (None, Some(Phase::Trying)) => (HealthState::Deploying, Tone::Busy, "is being tried on a sealed copy"),
        (None, Some(Phase::Closing)) => {
            (HealthState::Deploying, Tone::Busy, "closes its database to clients, for the dump")
        }
        (None, Some(Phase::BackingUp(_))) => {
            (HealthState::Deploying, Tone::Busy, "waits for the backup of its volumes")
        }
        (None, Some(Phase::Restoring(_))) if number == 1 => {
            (HealthState::Deploying, Tone::Busy, "waits for its copy of the backup")
        }
        (None, Some(Phase::Restoring(_))) => {
            (HealthState::RollingBack, Tone::Busy, "waits for the restore of its volumes")
        }
        (None, Some(Phase::TakingBack { .. })) => {
            (HealthState::RollingBack, Tone::Warning, "failed and is being rolled back")
        }
        (None, None) if number != stack.spec.wanted => SUPERSEDED,
        (None, None) if rollout.is_some() => {
            (HealthState::Waiting, Tone::Busy, "waits for the deploy before it to end")
        }
        (None, None | Some(Phase::Applying)) => (HealthState::Deploying, Tone::Busy, "is being deployed"),
    }
}

/// Whether an update or rollback has yet to replace the task.
pub(crate) fn is_outdated(service: &Service, task: &Task) -> bool {
    let state = service.update_status.as_ref().map(|update| update.state);
    let is_over = matches!(state, None | Some(UpdateState::Completed | UpdateState::RollbackCompleted));
    !is_over && !service.is_current(task)
}

/// Whether it is a paused Deployment or a suspended Job. Neither is a fault.
pub(crate) fn is_held_by_user(service: &Service) -> bool {
    service.spec.workload.as_ref().is_some_and(|workload| match workload.rules {
        WorkloadRules::Lasting(rules) => rules.is_paused,
        WorkloadRules::Job(rules) => rules.is_suspended,
        WorkloadRules::Once => false,
    })
}

/// The state of an idle preview and its services.
pub(crate) fn asleep() -> Health {
    health(HealthState::Asleep, Tone::Idle, "The next request to the preview wakes it.")
}

pub(crate) fn of_stopped(view: &View, service: &Service) -> Health {
    if view.is_sleeper(service) {
        return asleep();
    }
    let placed = view.tasks_of_service(&service.id).filter(|task| task.node_id.is_some());
    match placed.filter(|task| !task.status.state.is_terminal()).map(|task| view.is_lost(task)).min() {
        Some(false) => health(HealthState::Stopping, Tone::Busy, "A user has stopped it, and its tasks are ending."),
        Some(true) => health(
            HealthState::Stopping,
            Tone::Warning,
            "A user has stopped it, but a task may still run on a node that is down.",
        ),
        None => health(HealthState::Stopped, Tone::Idle, "A user has stopped it."),
    }
}

/// The state of a service that is scaled to 0. The template of a sidecar or an init container is meant to be.
fn without_tasks(view: &View, service: &Service) -> Health {
    let users = Vec::from_iter(users_of_template(view, &service.spec).map(|user| user.name.as_str()));
    if users.is_empty() {
        return health(HealthState::Stopped, Tone::Idle, "No task is wanted.");
    }
    health(HealthState::Template, Tone::Idle, format!("Its container runs in the tasks of {}.", users.join(", ")))
}

/// `row` has everything but the state.
pub(crate) fn of_service(
    view: &View,
    service: &Service,
    row: &ServiceRow,
    census: Census,
    deploy: Option<&Deploy>,
) -> Health {
    if deploy.is_some_and(|deploy| deploy.is_removed) {
        return health(HealthState::Removing, Tone::Busy, "Its stack is being removed.");
    }
    let finding = row.finding.as_ref().map(|finding| finding.says.clone());
    let update = service.update_status.as_ref();
    let message = || {
        let cause = row.finding.as_ref().filter(|finding| finding.about != Topic::Update);
        stopped(update.map_or("", |update| &update.message))
            + &cause.map_or(String::new(), |it| format!(" {}", it.says))
    };
    let updated = || {
        let live = view.tasks_of_service(&service.id).filter(|task| task.is_live());
        let outdated = live.filter(|task| is_outdated(service, task)).count() as u64;
        format!("{} of {} tasks are replaced.", row.desired.saturating_sub(outdated), row.desired)
    };
    let is_rolled_back = deploy.is_some_and(|deploy| deploy.failed.is_some() && !deploy.steps.is_empty());
    let failure = deploy.and_then(|deploy| deploy.failed.as_ref()).filter(|(name, _)| *name == row.name);
    let at_work = match update.map(|update| update.state) {
        _ if is_held_by_user(service) && !row.failing => {
            Some(health(HealthState::Paused, Tone::Idle, "Its Kubernetes object is paused or suspended."))
        }
        Some(UpdateState::Paused) => {
            Some(health(HealthState::Paused, Tone::Bad, format!("Its update is paused: {}", message())))
        }
        Some(UpdateState::RollbackPaused) => {
            Some(health(HealthState::Paused, Tone::Bad, format!("Its rollback is paused: {}", message())))
        }
        Some(UpdateState::RollbackStarted) => Some(health(HealthState::RollingBack, Tone::Warning, updated())),
        Some(UpdateState::Updating) if is_rolled_back => {
            Some(health(HealthState::RollingBack, Tone::Warning, updated()))
        }
        _ if view.is_recovering() && row.running < row.desired => {
            Some(health(HealthState::Starting, Tone::Busy, "It waits until the swarm's images and data are restored."))
        }
        _ if row.failing => Some(health(
            HealthState::Failing,
            Tone::Bad,
            finding.as_deref().unwrap_or("Its tasks have failed repeatedly."),
        )),
        Some(UpdateState::Updating) if view.holding_trial(service).is_some() => view
            .holding_trial(service)
            .map(|trial| health(HealthState::Canary, Tone::Busy, format!("Its canary has {}.", trial.counts))),
        Some(UpdateState::Updating) => Some(health(HealthState::Updating, Tone::Busy, updated())),
        _ => deploy.and_then(|deploy| deploy.of_pending(&row.name)),
    };
    if let Some(state) = at_work.or_else(|| failure.map(|(_, state)| state.clone())) {
        return state;
    }
    let has_completed = match service.spec.mode {
        Mode::ReplicatedJob { total_completions, .. } => census.completed >= total_completions,
        _ => row.desired == 0,
    };
    let problem = row.automation.iter().map(|feature| &feature.problem).find(|problem| !problem.is_empty());
    if view.is_scheduled(&service.spec) {
        return match problem {
            Some(problem) => health(HealthState::NeedsAttention, Tone::Warning, problem),
            None if row.desired > 0 => health(HealthState::Running, Tone::Busy, "A run is under way."),
            None => health(HealthState::Scheduled, Tone::Good, "It waits for its next run."),
        };
    }
    if let Some(gap) = Gap::of(view, service) {
        return health(HealthState::NeedsAttention, Tone::Warning, gap.to_string());
    }
    match service.spec.mode.is_job() {
        true if has_completed => health(HealthState::Completed, Tone::Good, ""),
        true if census.running == 0 && is_rolled_back_job(view, service) => {
            health(HealthState::RolledBack, Tone::Warning, "Its deploy was rolled back before it had completed.")
        }
        true => health(HealthState::Running, Tone::Busy, "The job has not completed yet."),
        false if census.missing > 0 => health(HealthState::Starting, Tone::Busy, finding.unwrap_or_default()),
        false if standing_rollback(view, service).is_some() => {
            health(HealthState::RolledBack, Tone::Warning, "Its last update was rolled back.")
        }
        false if problem.is_some() => {
            health(HealthState::NeedsAttention, Tone::Warning, problem.cloned().unwrap_or_default())
        }
        false if view.scaled_count(service) == Some(0) => {
            health(HealthState::Asleep, Tone::Good, "The next request wakes it.")
        }
        false if census.running == 0 && census.exited > 0 => health(
            HealthState::Exited,
            Tone::Idle,
            "Its tasks have exited with code 0, and the restart policy starts no others.",
        ),
        false if row.desired == 0 => without_tasks(view, service),
        false => health(HealthState::Running, Tone::Good, crate::verdict::remark(view, service)),
    }
}

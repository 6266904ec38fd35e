//! Describes the progress of a stack's deploy, and decides the exit code of `skep deploy`.
//!
//! Both are computed from the swarm's replicated state alone, so a client may ask any manager at any time.

use std::time::Duration;

use skep_control::census::{Census, Gap, is_rolled_back_job};
use skep_control::stacks::{ServiceProgress, Step, is_healthy, stopping_tasks};
use skep_model::data::backup::ReleaseBackup;
use skep_model::data::volume::mounts;
use skep_model::deploys::automation::canary::Canary;
use skep_model::deploys::stack::sealed::{CopyStage, SealedCopy};
use skep_model::deploys::stack::{Content, DataStep, Outcome, Phase, Revision, Stack};
use skep_model::deploys::validate::{DEFAULT_UPDATE_DEADLINE, update_deadline};
use skep_model::monitoring::explain::{Finding, Topic};
use skep_model::monitoring::overview::{
    DeployEnd, DeployPhase, DeployProgress, DeployStep, FailureReport, HealthState, ProgressRow, Tone,
};
use skep_model::monitoring::verdict::{FaultSeverity, FaultSource, ProofState, ReleaseProof};
use skep_model::resource::Stored;
use skep_model::services::service::Service;
use skep_model::services::storage::{COPIED_ONCE, WEB_ROOT};
use skep_model::time::in_words;
use skep_model::{TaskId, Timestamp};
use skep_store::View;

use super::{depths, revision, service_named};
use crate::health::{failure_of, has_failed_try, health, of_watched_revision, stopped};
use crate::rows::hostname;
use crate::sealed_copies;
use crate::services::{last_failure, service_row};

/// A service's row says why its tasks do not run yet only after this time. The first steps of every start are no news.
const SLOW_START: Duration = Duration::from_secs(5);
/// After this time the row also says when the deploy gives up.
const STUCK_START: Duration = Duration::from_secs(20);

const DEPLOYED: u8 = 0;
const ROLLED_BACK: u8 = 3;
const NOT_HEALTHY: u8 = 4;
const UNKNOWN: u8 = 5;

/// Returns the progress without its `failure`, which [`failure`] describes. A revision that is gone has ended.
pub fn of(view: &View, name: &str, number: u64, now: Timestamp) -> DeployProgress {
    let (Some(stack), Some(kept)) = (view.get::<Stack>(name), revision(view, name, number)) else {
        let outcome =
            health(HealthState::Interrupted, Tone::Warning, format!("Revision {number} of {name} was removed."));
        return ended(number, Vec::new(), DeployEnd { outcome, exit_code: UNKNOWN, notes: Vec::new() });
    };
    let mut state = of_watched_revision(view, &stack, number);
    let rollout = stack.status.rollout.as_ref().filter(|rollout| rollout.revision == number);
    let copy = sealed_copies::of_revision(view, name, number);
    let has_failed_on_copy = has_failed_try(view, name, number);
    if state.state == HealthState::TryFailed {
        state.summary = format!("Revision {number} of {name} did not pass its try. Production was not touched.");
    }
    let outcome = match stack.status.ended.get(&number) {
        Some(ended) => &ended.outcome,
        None if rollout.is_none() && number != stack.spec.wanted => &Outcome::Superseded,
        None => {
            let phase = match rollout.map(|rollout| &rollout.phase) {
                None => DeployPhase::Waiting,
                Some(Phase::Fetching) => DeployPhase::Fetching,
                Some(Phase::Trying) => return of_try(view, number, copy.as_ref(), now),
                Some(Phase::TakingBack { .. }) if has_failed_on_copy => {
                    return of_try(view, number, copy.as_ref(), now);
                }
                Some(Phase::BackingUp(_)) if matches!(kept.spec.data_step, DataStep::Convert(_)) => {
                    DeployPhase::Dumping
                }
                Some(Phase::BackingUp(_)) => DeployPhase::BackingUp,
                Some(Phase::Closing) => DeployPhase::Closing,
                Some(Phase::Restoring(_)) if matches!(kept.spec.data_step, DataStep::Convert(_)) => {
                    DeployPhase::Loading
                }
                Some(Phase::Restoring(_)) => DeployPhase::Restoring,
                Some(Phase::Applying) => DeployPhase::Applying,
                Some(Phase::TakingBack { .. }) => DeployPhase::TakingBack,
            };
            let failed = failure_of(&stack, number).map(|failure| &failure.service);
            let steps = rollout.into_iter().flat_map(|_| skep_control::stacks::progress(view, name, now));
            let services = steps.map(|service| {
                let begun = rollout.and_then(|rollout| rollout.begun.get(&service.name));
                let age = begun.map_or(Duration::ZERO, |begun| now.since(*begun));
                // The cause keeps its mark while it is restored, as it has it at the end.
                let is_cause = failed == Some(&service.name);
                let row = running_row(view, name, service, age, now);
                if is_cause {
                    ProgressRow { step: DeployStep::Failed, tone: Tone::Bad, detail: String::new(), ..row }
                } else {
                    row
                }
            });
            let services = services.collect();
            let summary = match phase {
                DeployPhase::Dumping => format!("Revision {number} of {name} waits for the dump of its database."),
                DeployPhase::Loading => {
                    format!("Revision {number} of {name} waits for the new version to load the dump.")
                }
                _ => state.summary,
            };
            return DeployProgress { revision: number, phase, summary, services, failure: None, end: None };
        }
    };
    let (exit_code, notes) = match outcome {
        Outcome::Deployed if number == stack.spec.wanted => {
            let (is_down, mut notes) = unserved(view, name);
            notes.extend(crate::volumes::unready_copies(view, name, now));
            notes.extend(hidden_files(view, kept.spec));
            notes.extend(view.services_of(name).filter_map(|service| finishing(view, service)));
            if is_down {
                state = health(
                    HealthState::Down,
                    Tone::Bad,
                    format!("Revision {number} of {name} runs, but visitors are still not served."),
                );
            }
            (if is_down { NOT_HEALTHY } else { DEPLOYED }, notes)
        }
        Outcome::Deployed => (DEPLOYED, Vec::new()),
        Outcome::TakenBack { migrations, .. } => {
            let note = |service| format!("{service} has run, and its changes to the data stay.");
            // A conversion can be taken back only before any service has met other data.
            let is_conversion = matches!(kept.spec.data_step, DataStep::Convert(_));
            let has_backup =
                view.get::<ReleaseBackup>(kept.name).is_some_and(|it| !it.spec.snapshots.is_empty()) && !is_conversion;
            let good = view.last_good(&kept.spec.stack).filter(|good| has_backup && good.number < number);
            // Many programs migrate by themselves.
            let doubt = if migrations.is_empty() { "If the release has made changes to the data, " } else { "" };
            let way_back =
                good.map(|it| format!("{doubt}`skep rollback {} {} --with-data` undoes them.", it.stack, it.number));
            (ROLLED_BACK, migrations.iter().map(note).chain(way_back).collect())
        }
        Outcome::NotRestored { left, .. } => (NOT_HEALTHY, left.iter().map(|text| stopped(text)).collect()),
        Outcome::Superseded | Outcome::Interrupted => (UNKNOWN, Vec::new()),
    };
    let notes = copy.iter().flat_map(|copy| sealed_copies::notes_of_try(copy.status)).chain(notes).collect();
    let rows = if has_failed_on_copy { Vec::new() } else { final_rows(view, &kept.spec.content, outcome) };
    ended(number, rows, DeployEnd { outcome: state, exit_code, notes })
}

/// Returns the progress of a revision that is being tried. Its rows are those of the copy's services.
fn of_try(view: &View, revision: u64, copy: Option<&Stored<'_, SealedCopy>>, now: Timestamp) -> DeployProgress {
    let summary = copy.map(|copy| sealed_copies::progress(view, copy)).unwrap_or_default();
    let releasing = copy.filter(|copy| copy.status.stage == CopyStage::Releasing);
    let own = releasing.and_then(|copy| view.get::<Stack>(&copy.status.stack));
    let services = own.map(|own| of(view, own.name, own.spec.wanted, now).services).unwrap_or_default();
    DeployProgress { revision, phase: DeployPhase::Trying, summary, services, failure: None, end: None }
}

/// Returns whether a route of the stack is down, and a sentence for each service with a fault. A published port that
/// was never open fails no deploy, as under Compose.
fn unserved(view: &View, stack: &str) -> (bool, Vec<String>) {
    let (mut is_down, mut notes) = (false, Vec::new());
    for service in view.services_of(stack) {
        let Some(verdict) = view.verdict(&service.id) else { continue };
        // A deploy waits for the proof only until its deadline.
        let is_unproven = |release: &ReleaseProof| release.was_down || matches!(release.state, ProofState::Pending(_));
        let stayed_down = verdict.outage().is_some() && verdict.release.as_ref().is_some_and(is_unproven);
        is_down |= verdict.outage().is_some()
            && matches!(verdict.recovery, Some(ReleaseProof { state: ProofState::Failed { .. }, .. }));
        is_down |= stayed_down && (verdict.has_served || skep_routes::selection::may_have_routes(&service.spec));
        is_down |= verdict
            .fault
            .as_ref()
            .is_some_and(|fault| (fault.source, fault.severity) == (FaultSource::Traffic, FaultSeverity::Down));
        notes.extend(
            verdict
                .fault
                .as_ref()
                .map(|fault| format!("{}: {} {}", service.spec.name, fault.says, fault.advice).trim_end().to_owned()),
        );
    }
    (is_down, notes)
}

fn ended(revision: u64, services: Vec<ProgressRow>, end: DeployEnd) -> DeployProgress {
    let summary = end.outcome.summary.clone();
    DeployProgress { revision, phase: DeployPhase::Ended, summary, services, failure: None, end: Some(end) }
}

/// `age` is the time since the service's gates opened.
fn running_row(view: &View, stack: &str, service: ServiceProgress, age: Duration, now: Timestamp) -> ProgressRow {
    let reason = || {
        let is_news = |finding: &Finding| age >= SLOW_START || matches!(finding.about, Topic::Image | Topic::Failing);
        findings(view, &service.name, now).into_iter().find(is_news).map(|finding| finding.says).unwrap_or_default()
    };
    let live = service_named(view, &service.name);
    let trial = live.and_then(|live| trial_in_words(view, live));
    let (step, tone, detail) = match &service.step {
        Step::Starting | Step::Monitored | Step::Done if trial.is_some() => {
            (DeployStep::Monitored, Tone::Busy, trial.unwrap_or_default())
        }
        Step::Waiting(others) if others.is_empty() => (DeployStep::Waiting, Tone::Idle, String::new()),
        Step::Waiting(others) => (DeployStep::Waiting, Tone::Idle, format!("waits for {}", others.join(", "))),
        Step::Starting if let Some(old) = live.and_then(|live| awaited_old_task(view, live, now)) => {
            (DeployStep::Starting, Tone::Busy, old)
        }
        Step::Starting if age >= STUCK_START && live.is_none_or(|live| !has_known_fault(view, live)) => {
            let advice = live.map(|live| deadline_advice(stack, live)).unwrap_or_default();
            (DeployStep::Starting, Tone::Busy, format!("{} {advice}", reason()).trim().to_owned())
        }
        Step::Starting => (DeployStep::Starting, Tone::Busy, reason()),
        Step::Monitored => (DeployStep::Monitored, Tone::Busy, String::new()),
        Step::Done => (DeployStep::Done, Tone::Good, live.map_or("", |live| remark_when_done(view, live)).to_owned()),
        Step::Failed => (DeployStep::Failed, Tone::Bad, reason()),
        Step::Removing => (DeployStep::Removing, Tone::Busy, String::new()),
    };
    ProgressRow { name: service.name, step, tone, ready: service.ready, wanted: service.wanted, detail }
}

/// Describes an old task that has not ended yet.
fn finishing(view: &View, service: &Service) -> Option<String> {
    let task = stopping_tasks(view, service).next()?;
    let (name, grace) = (view.task_name(task), in_words(task.stop_grace_period()));
    Some(format!("The old task {name} is finishing its work. It is killed {grace} after its stop signal."))
}

/// Says so if a new task cannot start before an old one has ended, and that takes long.
fn awaited_old_task(view: &View, service: &Service, now: Timestamp) -> Option<String> {
    let old = stopping_tasks(view, service).find(|task| now.since(task.meta.updated_at) >= SLOW_START)?;
    view.tasks_of_service(&service.id).find(|task| task.is_live() && task.replaces.as_ref() == Some(&old.id))?;
    let reason = match skep_model::services::overlap::overlap_obstacle(&service.spec) {
        Some(overlap_obstacle) => format!("the service {}", overlap_obstacle.phrase()),
        None => "the order of its updates is stop-first".to_owned(),
    };
    Some(format!(
        "{} Its successor waits for that, because {reason}. If two may run at once, add \
         `deploy: {{update_config: {{order: start-first}}}}`.",
        finishing(view, service)?
    ))
}

/// Describes a canary that serves. It has no counts, because a client without a terminal prints each new text.
fn trial_in_words(view: &View, service: &Service) -> Option<String> {
    view.holding_trial(service).filter(|trial| trial.verdict.is_none())?.serving_since?;
    let Canary { percent, duration } = view.policy(&service.spec)?;
    let name = &service.spec.name;
    Some(format!("canary with {percent}% for {}, or until `skep service promote {name}`", in_words(duration)))
}

/// Names the volumes that cover files of the images which this revision has brought.
fn hidden_files(view: &View, revision: &Revision) -> Vec<String> {
    let before = view.good_revisions(&revision.stack).into_iter().rfind(|good| good.number < revision.number);
    let mut notes = Vec::new();
    for service in view.services_of(&revision.stack) {
        let (name, container) = (&service.spec.name, &service.spec.task.container);
        let earlier = before.and_then(|good| good.content.services.get(name));
        let is_new = earlier.is_none_or(|entry| entry.spec.task.container.image != container.image);
        let Some(task) = view.tasks_of_service(&service.id).find(|task| is_new && view.is_up(task)) else { continue };
        for path in task.status.container.iter().flat_map(|status| &status.hidden_files) {
            let is_copied = COPIED_ONCE.iter().any(|folder| mounts::is_within(path, folder));
            let covered = if is_copied { WEB_ROOT } else { path };
            let covering =
                mounts::of_task(service, task).into_iter().filter(|mount| mounts::is_within(covered, &mount.target));
            let Some(volume) = covering.max_by_key(|mount| mount.target.len()).map(|mount| mount.name) else {
                continue;
            };
            let advice = match is_copied {
                // Such a volume also has the uploads, so it must stay.
                true => "The image copies its application only once: update that in its own admin pages".to_owned(),
                false => format!(
                    "If it has nothing to keep, fill it anew: `skep stop && skep volume forget {volume} && skep start`"
                ),
            };
            notes.push(format!("{name}: the volume {volume} hides files of the new image, such as {path}. {advice}"));
        }
    }
    notes
}

fn remark_when_done(view: &View, service: &Service) -> &'static str {
    match view.scaled_count(service) {
        Some(0) => "asleep",
        _ if view.is_scheduled(&service.spec) => "scheduled",
        _ if service.spec.mode.is_job() && Census::of(view, service).running > 0 => {
            "the job still runs, and no service waits for its end"
        }
        _ => "",
    }
}

/// Whether the deploy gives the service up before its deadline.
fn has_known_fault(view: &View, service: &Service) -> bool {
    let cannot_be_checked = view
        .tasks_of_service(&service.id)
        .any(|task| task.is_live() && task.status.check.as_ref().is_some_and(|check| check.allowance().is_some()));
    cannot_be_checked
        || matches!(skep_control::stacks::proof(view, service), Some(ProofState::Pending(reason)) if !reason.is_empty())
}

fn deadline_advice(stack: &str, service: &Service) -> String {
    let deadline = update_deadline(&service.spec.labels).ok().flatten().unwrap_or(DEFAULT_UPDATE_DEADLINE);
    let name = &service.spec.name;
    let short_name = name.strip_prefix(stack).and_then(|rest| rest.strip_prefix('_')).unwrap_or(name);
    format!(
        "The deploy gives up after {} (label skep.update-deadline); `skep logs -p {stack} {short_name}` shows its output.",
        in_words(deadline)
    )
}

/// After a failure the rows describe the services as they are now. A deploy that was cut short has none.
fn final_rows(view: &View, content: &Content, outcome: &Outcome) -> Vec<ProgressRow> {
    if matches!(outcome, Outcome::Superseded | Outcome::Interrupted) {
        return Vec::new();
    }
    let mut ordered = Vec::from_iter(depths(content));
    ordered.sort_by_key(|(_, depth)| *depth);
    let rows = ordered.into_iter().filter_map(|(name, _)| {
        let service = service_named(view, name);
        let (step, tone, detail) = match outcome {
            _ if outcome.failure().is_some_and(|failure| failure.service == name) => {
                (DeployStep::Failed, Tone::Bad, "")
            }
            Outcome::Deployed => {
                (DeployStep::Done, Tone::Good, service.map_or("", |live| remark_when_done(view, live)))
            }
            Outcome::TakenBack { .. } if is_rolled_back_job(view, service?) => {
                (DeployStep::Done, Tone::Idle, "was started with the new version, which is not undone")
            }
            Outcome::TakenBack { .. } => service.map(|_| (DeployStep::Done, Tone::Idle, "as before"))?,
            _ if is_healthy(view, service?) => (DeployStep::Done, Tone::Idle, ""),
            _ => (DeployStep::Starting, Tone::Warning, ""),
        };
        let (ready, wanted) = service.map_or((0, 0), |service| ready_and_wanted(view, service));
        Some(ProgressRow { name: name.to_owned(), step, tone, ready, wanted, detail: detail.to_owned() })
    });
    rows.collect()
}

fn ready_and_wanted(view: &View, service: &Service) -> (u64, u64) {
    let counts = Census::of(view, service);
    match service.spec.mode.is_job() {
        _ if view.is_scheduled(&service.spec) => (0, 0),
        true => (counts.completed, counts.completed.max(counts.desired)),
        false => (counts.running.max(counts.desired - counts.missing), counts.desired),
    }
}

/// Leaves out the findings on the update, which the deploy's own progress replaces.
fn findings(view: &View, service: &str, now: Timestamp) -> Vec<Finding> {
    let explained = service_named(view, service).map(|service| skep_control::explain_tasks(view, service, now));
    explained
        .into_iter()
        .flat_map(|explained| explained.findings)
        .filter(|found| found.about != Topic::Update)
        .collect()
}

/// Returns the failure of a revision without the task's lines, and the task whose lines explain it. `earlier` is the
/// View that the caller saw last: the rollback may have replaced the failed spec since.
pub fn failure(
    view: &View,
    earlier: &View,
    name: &str,
    number: u64,
    now: Timestamp,
) -> Option<(FailureReport, Option<TaskId>)> {
    let failure = failure_of(&view.get::<Stack>(name)?, number)?;
    let failed = revision(view, name, number)?.spec.content.services.get(&failure.service);
    let has_failed_spec = |view: &&View| {
        let live = service_named(view, &failure.service);
        live.zip(failed).is_some_and(|(live, failed)| live.spec.task == failed.spec.task)
    };
    let witness = [view, earlier].into_iter().find(has_failed_spec);
    let task = failure.task.as_ref().and_then(|id| view.task(id).or_else(|| earlier.task(id)));
    let task = task.map(|task| match &task.node_id {
        Some(node) => format!("{}@{}", view.task_name(task), hostname(view, node)),
        None => view.task_name(task),
    });
    let found = witness.into_iter().flat_map(|view| findings(view, &failure.service, now));
    let report = FailureReport {
        service: failure.service.clone(),
        reason: stopped(&failure.reason),
        findings: found
            .filter(|finding| !failure.reason.contains(finding.says.trim_end_matches('.')))
            .filter_map(|finding| for_report(finding, task.is_some()))
            .collect(),
        task: task.unwrap_or_default(),
        ..FailureReport::default()
    };
    Some((report, failure.task.clone()))
}

/// Removes the advice to look at or update the service, which a rollback makes wrong. A finding on the failed task that
/// then has no advice would only repeat the report's reason.
fn for_report(finding: Finding, has_task: bool) -> Option<Finding> {
    let is_wrong = |text: &str| text.contains("`docker service ") || text.contains("`skep logs ");
    let advice = String::from_iter(finding.advice.split_inclusive(". ").filter(|text| !is_wrong(text)));
    let is_repetition = has_task && finding.about == Topic::Failing && advice.is_empty();
    (!is_repetition).then(|| Finding { advice: advice.trim_end().to_owned(), ..finding })
}

/// Returns the end of a deploy that changed nothing, or `None` if the newest revision is still being deployed.
pub fn unchanged(view: &View, name: &str, now: Timestamp) -> Option<DeployEnd> {
    let stack = view.get::<Stack>(name);
    if stack.as_ref().is_some_and(|stack| stack.spec.is_busy(stack.status)) {
        return None;
    }
    let deployed_at = stack.and_then(|stack| stack.status.ended.values().map(|ended| ended.at).max());
    let (mut faults, mut warnings) = (Vec::new(), crate::volumes::unready_copies(view, name, now));
    for service in view.services_of(name) {
        warnings.extend(Gap::of(view, service).map(|gap| format!("{}: {gap}", service.spec.name)));
        if !is_healthy(view, service) {
            let explained = skep_control::explain_tasks(view, service, now);
            let reason = explained.cause().map_or("", |position| &explained.findings[position].says);
            faults.push(format!("{} {reason}", explained.summary).trim_end().to_owned());
            continue;
        }
        // A task that keeps crashing is healthy between two crashes, and so is one whose successor finds no node.
        let row = service_row(view, service, None, now);
        if row.failing {
            // The last deploy has accepted the failures before its end.
            let has_failed_since = last_failure(view, service).map(|(at, ..)| at) > deployed_at;
            let has_obstacle = !findings(view, &row.name, now).is_empty();
            let notes = if has_failed_since || has_obstacle { &mut faults } else { &mut warnings };
            notes.push(format!("{}: {}", row.name, row.health.summary));
        } else if let Some(fault) = view.verdict(&service.id).and_then(|verdict| verdict.fault.as_ref()) {
            warnings.push(format!("{}: {}", row.name, fault.says));
        } else if let Some(degraded) = crate::verdict::of_signals(view, service) {
            warnings.push(format!("{}: {}", row.name, degraded.summary));
        }
    }
    let (outcome, exit_code) = match faults.is_empty() {
        true if !warnings.is_empty() => {
            (health(HealthState::Unchanged, Tone::Warning, "Nothing has changed."), DEPLOYED)
        }
        true => {
            (health(HealthState::Unchanged, Tone::Good, "Nothing has changed, and all services are healthy."), DEPLOYED)
        }
        false => (
            health(HealthState::Unhealthy, Tone::Bad, "Nothing has changed, but not all services are healthy."),
            NOT_HEALTHY,
        ),
    };
    Some(DeployEnd { outcome, exit_code, notes: [faults, warnings].concat() })
}

/// Returns the progress of a deployed revision while it is not known that every host routes to its tasks.
pub fn routing(deployed: &DeployProgress) -> DeployProgress {
    let summary = "Not every host routes to the new tasks yet.".to_owned();
    DeployProgress { phase: DeployPhase::Routing, summary, end: None, ..deployed.clone() }
}

/// Returns the end of a deployed revision if the hosts have not confirmed their routes in time.
pub fn unconfirmed(deployed: DeployProgress, reason: &str) -> DeployProgress {
    let summary = format!("Revision {} runs, but not every host is known to route to it: {reason}.", deployed.revision);
    let end = DeployEnd {
        outcome: health(HealthState::Unconfirmed, Tone::Warning, summary),
        exit_code: UNKNOWN,
        notes: Vec::new(),
    };
    ended(deployed.revision, deployed.services, end)
}

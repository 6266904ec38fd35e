//! Describes a service: its row in lists, and the names, states and counts of its tasks.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_control::census::{Census, has_crashed, has_ended_with_host};
use skep_control::pod_network::Services;
use skep_model::data::backup::LOADER_LABEL;
use skep_model::deploys::stack::Stack;
use skep_model::monitoring::explain::{Finding, Topic};
use skep_model::monitoring::overview::{Health, HealthState, ServiceRow, ServiceRowMode, Tone};
use skep_model::nodes::node::{Node, NodeState};
use skep_model::services::service::{Mode, PortConfig, Protocol, Service, UpdateState};
use skep_model::services::task::{Task, TaskSpec, TaskState, TaskStatus};

use skep_model::data::volume::{Volume, mounts};
use skep_model::kubernetes::workload::{JobOutcome, JobRecord};
use skep_model::{STACK_LABEL, Timestamp};
use skep_store::View;

use crate::health::{self, Deploy};

/// A service whose tasks failed twice within this time counts as failing, even while they run.
const RECENT: Duration = Duration::from_mins(5);

pub(crate) fn is_down(node: &Node) -> bool {
    node.status.state == NodeState::Down
}

pub(crate) fn node_of<'a>(view: &'a View, task: &Task) -> Option<&'a Node> {
    view.node(task.node_id.as_ref()?).map(|node| &**node)
}

/// Without its digest.
pub(crate) fn image(spec: &TaskSpec) -> String {
    spec.container.image.split('@').next().unwrap_or_default().to_owned()
}

pub(crate) fn word(variant: impl std::fmt::Debug) -> String {
    format!("{variant:?}").to_lowercase()
}

pub fn service_rows(view: &View, now: Timestamp) -> Vec<(&Service, ServiceRow)> {
    let deploys = BTreeMap::from_iter(view.all::<Stack>().map(|stack| (stack.name, Deploy::of(view, &stack, now))));
    // The end of a one-off run is its user's business, and no state of the stack.
    let lasting = view.services().filter(|service| view.one_off_run(&service.id).is_none());
    let rows = lasting.map(|service| {
        let deploy = deploys.get(stack_of(service));
        (&**service, service_row(view, service, deploy, now))
    });
    rows.collect()
}

/// The row of one service, apart from any deploy of its stack.
pub fn row_of_service(view: &View, service: &Service, now: Timestamp) -> ServiceRow {
    service_row(view, service, None, now)
}

/// Empty if the service belongs to no stack.
pub(crate) fn stack_of(service: &Service) -> &str {
    service.spec.labels.get(STACK_LABEL).map_or("", String::as_str)
}

/// Returns the published ports as `docker service ls` has them, but with the address of a port that has one.
pub(crate) fn ports(view: &View, service: &Service) -> Vec<String> {
    let describe = |port: &PortConfig| {
        format!("{}:{}->{}/{}", port.host_text(), port.published_port, port.target_port, word(port.protocol))
    };
    service
        .endpoint
        .iter()
        .flat_map(|endpoint| &endpoint.ports)
        .map(describe)
        .chain(
            ports_of_pods(view, service)
                .into_iter()
                .map(|(published, target, protocol)| format!("*:{published}->{target}/{protocol}")),
        )
        .collect()
}

/// Returns the ports that NodePorts and LoadBalancers publish for a workload's pods.
pub(crate) fn ports_of_pods(view: &View, service: &Service) -> Vec<(u16, u16, Protocol)> {
    let Some(pod) = service.spec.task.pod.as_ref().and_then(|pod| pod.identity.as_ref()) else { return Vec::new() };
    let prefix = format!("{}/", pod.namespace);
    let mut found = Vec::new();
    for (name, resolved) in &Services::of(view).0 {
        let spec = &resolved.spec;
        if !spec.is_published() || !name.starts_with(&prefix) || !spec.selects(&pod.labels) {
            continue;
        }
        let open = spec.balancer_ports().filter(|_| resolved.obstacle.is_none()).chain(spec.node_ports());
        found.extend(open.filter_map(|((protocol, published), port)| {
            let target = port.target.number_in(&pod.ports, protocol)?;
            Some((published, target, protocol))
        }));
    }
    found
}

pub(crate) fn service_row(view: &View, service: &Service, deploy: Option<&Deploy>, now: Timestamp) -> ServiceRow {
    let (spec, counts) = (&service.spec, Census::of(view, service));
    let is_absorbed = deploy.is_some_and(|deploy| deploy.has_absorbed(service));
    let is_scheduled = view.is_scheduled(spec);
    // A failed run is a problem of the schedule, and has an alert of its own.
    let failing = !is_absorbed && !is_scheduled && is_failing(view, service, &counts, &BTreeSet::new(), now);
    let visited = crate::verdict::of(view, service, counts, deploy.is_some_and(|deploy| !deploy.steps.is_empty()), now);
    let is_short = !spec.mode.is_job() && counts.missing > 0;
    let is_frozen = matches!(visited, Some((HealthState::Frozen, _)));
    let lacks_data = (failing || is_short || is_frozen) && {
        let waiting = slots_without_data(view, service);
        !waiting.is_empty() && !is_failing(view, service, &counts, &waiting, now)
    };
    let is_incomplete = failing || is_short || visited.is_some();
    let owner = spec.workload.as_ref().map(|workload| &workload.object);
    let row = ServiceRow {
        name: spec.name.clone(),
        stack: stack_of(service).to_owned(),
        owner: owner.map_or_else(String::new, |object| format!("{}/{}", object.resource, object.name)),
        image: image(&spec.task),
        mode: if is_scheduled { ServiceRowMode::Scheduled } else { spec.mode.into() },
        running: counts.running,
        desired: counts.desired,
        ports: ports(view, service).join(", "),
        health: Health::default(),
        finding: is_incomplete.then(|| first_finding(view, service, now)).flatten(),
        failing,
        lacks_data,
        automation: skep_control::automation::describe(view, service),
        start: skep_control::visits::start_proof(view, service, now),
    };
    if view.is_stopped(&service.id) {
        let health = health::of_stopped(view, service);
        return ServiceRow { health, finding: None, failing: false, lacks_data: false, automation: Vec::new(), ..row };
    }
    // Its restore, test or deploy reports how it fares.
    if spec.labels.contains_key(LOADER_LABEL) {
        let health =
            health::health(HealthState::Running, Tone::Busy, "It is a temporary database, which skep removes.");
        return ServiceRow { health, finding: None, failing: false, lacks_data: false, ..row };
    }
    let of_tasks = health::of_service(view, service, &row, counts, deploy);
    let cause = row.finding.as_ref().map_or("", |finding| &finding.says);
    let of_visitors = visited.clone().map(|(state, tone)| health::health(state, tone, cause));
    // The last of equally bad states wins.
    let of_tasks = (of_tasks.tone > Tone::Good || visited.is_none()).then_some(of_tasks);
    // A change under way may be the cure. The runs of a schedule are no change.
    let is_changing = !is_scheduled && of_tasks.as_ref().is_some_and(|state| state.tone == Tone::Busy);
    let of_signals = crate::verdict::of_signals(view, service).filter(|_| !is_changing);
    let states = [of_signals, crate::verdict::of_certificates(view, service), of_visitors, of_tasks];
    let health = states.into_iter().flatten().max_by_key(|state| state.tone).unwrap_or_default();
    ServiceRow { health, failing: failing || visited.is_some_and(|(_, tone)| tone == Tone::Bad), ..row }
}

/// A task that keeps crashing has no finding while it runs, so its last failure stands in.
fn first_finding(view: &View, service: &Service, now: Timestamp) -> Option<Finding> {
    let mut explained = skep_control::explain_tasks(view, service, now);
    explained.cause().map(|position| explained.findings.swap_remove(position)).or_else(|| {
        let (_, error, task) = last_failure(view, service)?;
        let has_exited = task.status.state == TaskState::Complete;
        let error = if has_exited { "it exited with code 0, but is meant to keep running" } else { &error };
        let says = format!("{} failed recently: {error}.", view.task_name(task));
        Some(Finding { about: Topic::Failing, says, advice: String::new() })
    })
}

/// Returns the time, the error and the task of the newest failure.
pub(crate) fn last_failure<'a>(view: &'a View, service: &'a Service) -> Option<(Timestamp, String, &'a Task)> {
    let ended = failed_tasks(view, service).map(|task| (task.status.at, task.status.cause(), task));
    let in_place = current_tasks(view, service)
        .filter_map(|task| task.failures_in_place().map(|failures| (failures.last_at, failures.last.clone(), task)));
    ended.chain(in_place).max_by_key(|(at, ..)| *at)
}

fn current_tasks<'a>(view: &'a View, service: &'a Service) -> impl Iterator<Item = &'a Task> {
    let tasks = view.tasks_of_service(&service.id).map(|task| &**task);
    tasks.filter(|task| task.desired_state < TaskState::Remove && task.job_iteration == service.job_iteration())
}

/// Failures of an earlier spec do not count.
fn failed_tasks<'a>(view: &'a View, service: &'a Service) -> impl Iterator<Item = &'a Task> {
    current_tasks(view, service).filter(|task| has_crashed(service, task) && service.is_current(task))
}

/// Returns the slots whose tasks the rows of the volumes list as waiting.
fn slots_without_data(view: &View, service: &Service) -> BTreeSet<u64> {
    crate::volumes::waiting_tasks(view, service).filter_map(|(task, _)| task.slot).collect()
}

/// The record of a Kubernetes Job. It outlasts the Job's pods.
fn job_record<'a>(view: &'a View, service: &Service) -> Option<&'a JobRecord> {
    service.spec.workload.as_ref().filter(|_| !view.is_scheduled(&service.spec))?;
    view.workload_progress(&service.id)?.jobs.first()
}

/// The slots in `excused` count as running.
fn is_failing(view: &View, service: &Service, counts: &Census, excused: &BTreeSet<u64>, now: Timestamp) -> bool {
    if let Some(outcome) = job_record(view, service).and_then(|job| job.outcome) {
        return outcome != JobOutcome::Complete;
    }
    let counts_in = |task: &&Task| task.slot.is_none_or(|slot| !excused.contains(&slot));
    let tasks = || current_tasks(view, service).filter(counts_in);
    let failed = || failed_tasks(view, service).filter(counts_in);
    let live = (tasks().filter(|task| task.is_live() && !view.is_lost(task)).count() + excused.len()) as u64;
    let is_short = match service.spec.mode {
        Mode::ReplicatedJob { total_completions, .. } => live == 0 && counts.completed < total_completions,
        Mode::Replicated { .. } => live + counts.exited < counts.desired.max(1),
        Mode::Global | Mode::GlobalJob => live < counts.desired || live + counts.completed + counts.exited == 0,
    };
    let has_given_up = is_short && failed().next().is_some();
    let is_recent = |task: &Task, at: Timestamp| {
        now.since(task.by_leaders_clock(at).believed(now)) < RECENT
            && !skep_control::stacks::is_forgiven(view, service, task, at)
    };
    let keeps_restarting = |task: &Task| {
        task.failures_in_place().is_some_and(|failures| failures.count >= 2 && is_recent(task, failures.last_at))
    };
    has_given_up
        || tasks().any(|task| task.is_live() && keeps_restarting(task))
        || failed().filter(|it| is_recent(it, it.status.at) && !has_ended_with_host(view, it)).count() >= 2
        || tasks().any(|it| it.is_live() && !it.status.error.is_empty() && !awaits_move(view, service, it))
        || tasks().any(|task| task.slot.is_some() && is_away(view, task))
        || service
            .update_status
            .as_ref()
            .filter(|_| !health::is_held_by_user(service))
            .is_some_and(|it| matches!(it.state, UpdateState::Paused | UpdateState::RollbackPaused))
}

/// Whether a volume of the task is being moved or converted. The task then waits as planned.
fn awaits_move(view: &View, service: &Service, task: &Task) -> bool {
    let homed = mounts::of_task(service, task);
    homed
        .iter()
        .filter_map(|mount| view.get::<Volume>(&mount.name))
        .any(|volume| volume.status.moving.is_some() || volume.status.is_pausing())
}

/// Whether the task is left alone on a node that is down.
fn is_away(view: &View, task: &Task) -> bool {
    task.is_live() && task.node_id.as_ref().is_some_and(|id| view.is_down(id))
}

/// The status that lists show for a task. One that is left alone is pending: proxies and monitors read the task list,
/// and would send requests to its last reported state, `running`, for as long as the node is down. For the same reason
/// a pod that cannot serve is starting again.
pub fn shown_status<'a>(view: &View, task: &'a Task) -> Cow<'a, TaskStatus> {
    let Some(node) = is_away(view, task).then(|| node_of(view, task)).flatten() else {
        if task.status.state == TaskState::Running && task.is_wanted() && !task.can_serve() {
            return Cow::Owned(TaskStatus {
                state: TaskState::Starting,
                message: "not ready".to_owned(),
                ..task.status.clone()
            });
        }
        return Cow::Borrowed(&task.status);
    };
    Cow::Owned(TaskStatus {
        state: TaskState::Pending,
        at: node.status.since,
        message: "waiting for its node".to_owned(),
        error: "its node is down; the task waits for that node".to_owned(),
        ..task.status.clone()
    })
}

pub fn mode_word(mode: Mode) -> &'static str {
    match mode {
        Mode::Replicated { .. } => "replicated",
        Mode::Global => "global",
        Mode::ReplicatedJob { .. } => "replicated-job",
        Mode::GlobalJob => "global-job",
    }
}

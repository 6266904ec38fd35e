//! The rules for a service: its symptoms against its own past, and what the kernel refuses its tasks.

use std::ops::Range;
use std::time::Duration;

use skep_control::census::{Census, has_crashed, has_ended_with_host};
use skep_control::stacks::is_forgiven;
use skep_model::Timestamp;
use skep_model::automation::cron::RunState;
use skep_model::service::Service;
use skep_model::settings::METRICS_ENABLED;
use skep_model::size::format_bytes;
use skep_model::task::{Task, TaskState};
use skep_model::time::in_words;
use skep_model::usage::RequestCounts;

use super::Round;
use super::hosts::awaited_resource;
use super::page_times::{PageTimes, Speed};
use super::shares::{Events, Rule};
use super::table::{ERRORS, EXITED, LONG_RUN, MEMORY_KILLS, RESTARTS, SLOW, TASK_BUSY, TASK_LIMIT, THROTTLED};
use crate::RouteTraffic;

const FAILED_REQUESTS: Rule = Rule { floor: 0.02, needed_past: 0.0, is_never_usual: true };
/// Some sites have long polls, and at night nothing else.
const SLOW_REQUESTS: Rule = Rule { floor: 0.5, needed_past: 100.0, is_never_usual: false };
/// Numbers of failures, each with its window. The history of a slot has four tasks that have ended.
const FAILURES: [(usize, Duration); 2] = [(3, Duration::from_hours(1)), (4, Duration::from_hours(24))];
/// Failures within this time count once, as those of all replicas at a restart of their database.
const ONE_INCIDENT: Duration = Duration::from_mins(2);
/// A program that ends sooner has done a chore, such as a migration.
const LONGEST_CHORE: Duration = Duration::from_mins(2);
const SHORTEST_LONG_RUN: Duration = Duration::from_mins(3);
const TIMES_THE_LONGEST_RUN: u32 = 5;
/// Seconds for which a refusal of the kernel counts.
const REFUSAL_LIFE: u64 = 15 * 60;
/// PostgreSQL opens files on purpose until ten are left.
const FEWEST_FREE_FILES: u64 = 8;
const THROTTLED_SHARE: f64 = 0.25;

pub(super) fn judge(round: &mut Round<'_>, page_times: &PageTimes) {
    let view = round.view;
    let is_measured = view.settings().is_on(METRICS_ENABLED);
    for service in view.services().filter(|it| !view.is_stopped(&it.id) && view.one_off_run(&it.id).is_none()) {
        let running = view.tasks_of_service(&service.id).filter(|task| is_measured && view.is_up(task));
        let running = Vec::from_iter(running.map(|task| &**task));
        if view.is_scheduled(&service.spec) {
            long_run(round, service);
        } else if !service.spec.mode.is_job() {
            restarts(round, service);
            exited(round, service);
            requests(round, service, &running);
            running.iter().for_each(|task| page_time(round, page_times, service, task));
        }
        running.iter().for_each(|task| limits(round, service, task));
    }
}

fn see_logs(service: &Service) -> String {
    format!("See its output with `{}`.", service.spec.logs_command())
}

fn restarts(round: &mut Round<'_>, service: &Service) {
    let (view, now, name) = (round.view, round.now, &service.spec.name);
    let age = |task: &Task| now.since(task.by_leaders_clock(task.status.at).believed(now));
    let failed = Vec::from_iter(view.tasks_of_service(&service.id).filter(|task| {
        task.status.state == TaskState::Failed
            && service.is_current(task)
            && has_crashed(service, task)
            && !has_ended_with_host(view, task)
            && !is_forgiven(view, service, task, task.status.at)
    }));
    let Some(last) = failed.iter().min_by_key(|task| age(task)) else { return };
    let found = FAILURES.into_iter().find_map(|(needed, window)| {
        let mut ages = Vec::from_iter(failed.iter().map(|task| age(task)).filter(|age| *age < window));
        ages.sort();
        ages.dedup_by(|older, newer| older.saturating_sub(*newer) < ONE_INCIDENT);
        let lasted = ages.iter().max()?.saturating_sub(age(last));
        // The failures go on as long as the time since the last is no longer than they have lasted.
        (ages.len() >= needed && age(last) <= lasted).then_some((ages.len(), window))
    });
    if let Some((times, window)) = found {
        let (window, cause) = (in_words(window), last.status.cause());
        let says = format!("{name} has failed {times} times in the last {window}. The last cause: {cause}.");
        round.raise(RESTARTS, name, &says, &format!("`skep timeline {name}` has the last lines of each task."));
    }
}

fn exited(round: &mut Round<'_>, service: &Service) {
    let (view, name) = (round.view, &service.spec.name);
    let completed = || view.tasks_of_service(&service.id).filter(|task| task.status.state == TaskState::Complete);
    let Some(last) = completed().max_by_key(|task| task.status.at) else { return };
    let time_of = |task: &Task| task.ran_since.map_or(Duration::ZERO, |since| task.status.at.since(since));
    let lasted = time_of(last);
    let mut earlier = completed().filter(|task| task.spec_version != last.spec_version).map(|task| time_of(task));
    let is_usual = earlier.any(|time| time <= LONGEST_CHORE || (time / 2..time * 2).contains(&lasted));
    if lasted > LONGEST_CHORE && !is_usual && !is_awaited(round, service) && Census::of(view, service).exited > 0 {
        let (task, lasted) = (view.task_name(last), in_words(lasted));
        let says = format!("{task} has exited with code 0 after {lasted}, and nothing starts it again.");
        let advice = "If it must keep running, give it `restart: always`. If it is done, `skep stop` ends this report.";
        round.raise(EXITED, name, &says, &format!("{} {advice}", see_logs(service)));
    }
}

/// Whether another service of its stack waits for its completion.
fn is_awaited(round: &Round<'_>, service: &Service) -> bool {
    let Some(stack) = service.spec.labels.get(skep_model::STACK_LABEL) else { return false };
    let revisions = round.view.revisions(stack);
    let mut gates = revisions.iter().flat_map(|it| it.content.services.values()).flat_map(|entry| &entry.gates);
    gates.any(|gate| gate.service == service.spec.name && gate.condition == skep_model::stack::Condition::Completed)
}

fn long_run(round: &mut Round<'_>, service: &Service) {
    let name = &service.spec.name;
    let Some(runs) = round.view.timetable(&service.id).map(|timetable| &timetable.runs) else { return };
    let Some(running) = runs.iter().find(|run| run.state == RunState::Running) else { return };
    let succeeded = runs.iter().filter(|run| run.state == RunState::Succeeded);
    let Some(longest) = succeeded.filter_map(|run| Some(run.ended_at?.since(run.started_at))).max() else {
        // Skipped runs push the earlier ones out of the history.
        return round.keep(&[LONG_RUN], name);
    };
    let lasted = round.now.since(running.started_at);
    if lasted > SHORTEST_LONG_RUN.max(longest * TIMES_THE_LONGEST_RUN) {
        let (lasted, longest) = (in_words(lasted), in_words(longest.max(Duration::from_secs(1))));
        let says = format!("A run of {name} has taken over {lasted}. Earlier ones took at most {longest}.");
        round.raise(LONG_RUN, name, &says, &see_logs(service));
    }
}

/// Only the requests to its present tasks count, so that a release which mends it ends the signal.
fn requests(round: &mut Round<'_>, service: &Service, running: &[&Task]) {
    let Some(began) = running.iter().map(|task| task.meta.created_at).min() else { return };
    let (name, history) = (&service.spec.name, &round.metrics.history);
    let series = RouteTraffic::series(&service.id, "");
    let count = |times: Range<u64>, bad: fn(RequestCounts) -> f64| {
        let counts = RequestCounts::from_array(history.total(&series, times).to_array());
        Events { all: counts.requests - counts.refused, bad: bad(counts) }
    };
    // A client that leaves a long poll is no error.
    let errors = |counts: RequestCounts| counts.errors - if counts.held > 0.0 { counts.abandoned } else { 0.0 };
    let during = began.since(Timestamp::ZERO).as_secs()..round.seconds();
    let [had_errors, was_slow] = [ERRORS, SLOW].map(|signal| round.earlier(signal, name).is_some());
    if let Some(excess) = FAILED_REQUESTS.excess(|times| count(times, errors), during.clone(), had_errors) {
        let says = format!("Visitors get errors: {}.", excess.in_words("requests", "failed"));
        round.raise(ERRORS, name, &says, &see_logs(service));
    }
    if let Some(excess) = SLOW_REQUESTS.excess(|times| count(times, |counts| counts.slow), during, was_slow) {
        let says = format!("It is slow: {}.", excess.in_words("requests", "took more than 1.2 seconds"));
        round.raise(SLOW, name, &says, &see_logs(service));
    }
}

fn page_time(round: &mut Round<'_>, page_times: &PageTimes, service: &Service, task: &Task) {
    let name = &service.spec.name;
    let since = round.earlier(SLOW, name).map(|report| report.since.since(Timestamp::ZERO).as_secs());
    match page_times.speed(&round.metrics.history, task, since) {
        Speed::Unknown if round.view.verdict(&service.id).is_some_and(|verdict| !verdict.pages.is_empty()) => {
            round.keep(&[SLOW], name);
        }
        Speed::Unknown | Speed::Usual => {}
        Speed::Slow { seconds, usual, lasted } => {
            let (task, lasted, usual) = (round.view.task_name(task), in_words(lasted), (1000.0 * usual).ceil());
            let says =
                format!("It is slow: for {lasted}, {task} has answered in {seconds:.1} s, against {usual} ms before.");
            round.raise(SLOW, name, &says, &see_logs(service));
        }
    }
}

fn limits(round: &mut Round<'_>, service: &Service, task: &Task) {
    let (view, name) = (round.view, &service.spec.name);
    let Some(host) = task.node_id.as_ref().and_then(|id| round.metrics.saturation(id)) else {
        return round.keep(&[MEMORY_KILLS, TASK_LIMIT, THROTTLED], name);
    };
    let Some(state) = host.tasks.get(&task.id) else { return };
    let (who, seen, now) = (view.task_name(task), state.last, round.seconds());
    let is_recent = |time: Option<u64>| time.is_some_and(|time| now.abs_diff(time) < REFUSAL_LIFE);
    let limits = task.spec.resources.as_ref().and_then(|resources| resources.limits).unwrap_or_default();
    let raise_limit = |key: &str| format!("Raise `{key}` in its Compose file, and run `skep deploy`.");
    if is_recent(state.killed_at) {
        let (reason, advice) = match limits.memory_bytes {
            0 => ("Its host has run out.".to_owned(), "`skep top` shows what uses the host's memory.".to_owned()),
            bytes => (format!("Its limit is {}.", format_bytes(bytes.unsigned_abs())), raise_limit("mem_limit")),
        };
        let kills = seen.memory_kills;
        let says = format!("A process in {who} was killed for lack of memory ({kills} since its start). {reason}");
        round.raise(MEMORY_KILLS, name, &says, &advice);
    }
    if seen.open_files.free() < FEWEST_FREE_FILES {
        let says = format!("A process in {who} has {} open files, of {}.", seen.open_files.used, seen.open_files.limit);
        let advice = format!("If it leaks them, `skep restart` helps for a while. {}", raise_limit("ulimits.nofile"));
        round.raise(TASK_LIMIT, name, &says, &advice);
    } else if is_recent(state.refused_at) {
        let says = format!("{who} cannot start more processes or threads: its limit is {}.", seen.processes.limit);
        round.raise(TASK_LIMIT, name, &says, &raise_limit("pids_limit"));
    }
    if state.throttled_share >= THROTTLED_SHARE {
        let (cpus, percent) = (limits.nano_cpus as f64 / 1e9, (100.0 * state.throttled_share).min(100.0));
        let says = format!("{who} was throttled for {percent:.0}% of the last minute, by its limit of {cpus} CPUs.");
        round.raise(THROTTLED, name, &says, &raise_limit("cpus"));
    }
    if let Some(waiting) = awaited_resource(seen.pressure).filter(|_| round.has(SLOW, name)) {
        round.raise(TASK_BUSY, name, &format!("In {who}, {waiting}."), "`skep top` shows what uses it.");
    }
}

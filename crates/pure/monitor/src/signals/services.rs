//! The rules that decide when a service is abnormal.
//!
//! The rules compare the service's errors and response times with its own past. They also check whether its tasks run
//! into limits that the kernel enforces.

use std::ops::Range;
use std::time::Duration;

use skep_control::census::{Census, has_crashed, has_ended_with_host};
use skep_control::stacks::is_forgiven;
use skep_model::Timestamp;
use skep_model::admin::settings::METRICS_ENABLED;
use skep_model::deploys::automation::cron::RunState;
use skep_model::monitoring::usage::RequestCounts;
use skep_model::services::service::Service;
use skep_model::services::task::{Task, TaskState};
use skep_model::size::format_bytes;
use skep_model::text::{nearest, plain};
use skep_model::time::in_words;

use super::Round;
use super::hosts::awaited_resource;
use super::page_times::{PageTimes, Speed};
use super::shares::{Events, Rule};
use super::table::{
    ERRORS, EXITED, FROZEN, LOG_ERRORS, LONG_RUN, MEMORY_KILLS, RESTARTS, SLOW, TASK_BUSY, TASK_LIMIT, THROTTLED,
    UNKNOWN_NAME,
};
use crate::saturation::{FailedLookups, LOGS_READ, LOOKUP_PAUSE, log_series};
use crate::{RouteTraffic, series_of};

const FAILED_REQUESTS: Rule = Rule { floor: 0.02, needed_past: 0.0, is_never_usual: true };
/// Some sites have long polls, and at night nothing else.
const SLOW_REQUESTS: Rule = Rule { floor: 0.5, needed_past: 100.0, is_never_usual: false };
/// Its events are seconds, so the floor is one error in five minutes.
const LOGGED_ERRORS: Rule = Rule { floor: 1.0 / 300.0, needed_past: 180.0, is_never_usual: false };
/// A request that is the client's fault, such as a scanner's for a missing page, explains this many errors in a log.
const ERRORS_PER_REFUSAL: f64 = 3.0;
/// The first quarter of a service's life, up to a day, says nothing about its usual errors. It was being set up then.
const PARTS_PER_SETUP: u64 = 4;
const LONGEST_SETUP: u64 = 24 * 3600;
const WEB_PORTS: [u16; 2] = [80, 443];
/// Seconds for which a debugger or a backup tool may stop a process.
const LONGEST_STOP: u64 = 50;
/// Seconds. A program may wait so long for a service that is being deployed.
const LONGEST_VAIN_LOOKUPS: u64 = 170;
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
            log_errors(round, service, &running);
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
        let (restart, short_name) = (service.spec.restart_command(), service.spec.short_name());
        let stop = match service.spec.labels.get(skep_model::STACK_LABEL) {
            Some(stack) => format!("skep stop -p {stack} {short_name}"),
            None => format!("docker service scale {name}=0"),
        };
        let advice =
            format!("`{restart}` starts it now, and `restart: always` each time. If it is done, run `{stop}`.");
        round.raise(EXITED, name, &says, &format!("{} {advice}", see_logs(service)));
    }
}

/// Whether another service of its stack waits for its completion.
fn is_awaited(round: &Round<'_>, service: &Service) -> bool {
    let Some(stack) = service.spec.labels.get(skep_model::STACK_LABEL) else { return false };
    let revisions = round.view.revisions(stack);
    let mut gates = revisions.iter().flat_map(|it| it.content.services.values()).flat_map(|entry| &entry.gates);
    gates.any(|gate| {
        gate.service == service.spec.name && gate.condition == skep_model::deploys::stack::Condition::Completed
    })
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
    let [errors_since, slow_since] = [ERRORS, SLOW].map(|signal| round.since(signal, name));
    if let Some(excess) = FAILED_REQUESTS.excess(|times| count(times, errors), during.clone(), errors_since) {
        let says = format!("Visitors get errors: {}.", excess.in_words("requests", "failed"));
        round.raise(ERRORS, name, &says, &see_logs(service));
    }
    if let Some(excess) = SLOW_REQUESTS.excess(|times| count(times, |counts| counts.slow), during, slow_since) {
        let says = format!("It is slow: {}.", excess.in_words("requests", "took more than 1.2 seconds"));
        round.raise(SLOW, name, &says, &see_logs(service));
    }
}

/// A worker or a database has no requests that the proxy could judge, and a site has work beside them.
fn log_errors(round: &mut Round<'_>, service: &Service, running: &[&Task]) {
    let Some(oldest) = running.iter().min_by_key(|task| task.meta.created_at) else { return };
    let (name, history) = (&service.spec.name, &round.metrics.history);
    let (errors, traffic) = (log_series(service.id.as_str()), RouteTraffic::series(&service.id, ""));
    let during = oldest.meta.created_at.since(Timestamp::ZERO).as_secs()..round.seconds();
    // Nothing counts the requests of scanners that pass the proxy by.
    let is_open_to_web =
        service.spec.endpoint.iter().flat_map(|it| &it.ports).any(|it| WEB_PORTS.contains(&it.published_port));
    if is_open_to_web || history.points(&errors, during.clone()).next().is_none() {
        return;
    }
    let (created_at, since) = (service.meta.created_at.since(Timestamp::ZERO).as_secs(), round.since(LOG_ERRORS, name));
    let age = since.unwrap_or(during.end).saturating_sub(created_at);
    let end_of_setup = created_at + (age / PARTS_PER_SETUP).min(LONGEST_SETUP);
    let count = |times: Range<u64>| {
        let times = times.start.max(end_of_setup).min(times.end)..times.end;
        let [lines, ..] = history.total(&errors, times.clone()).to_array();
        let refused = RequestCounts::from_array(history.total(&traffic, times.clone()).to_array()).refused;
        let measured = history.seconds(LOGS_READ, times.clone()).min(history.seconds(&series_of(oldest), times));
        Events { all: measured as f64, bad: (lines - ERRORS_PER_REFUSAL * refused).max(0.0) }
    };
    if let Some(excess) = LOGGED_ERRORS.excess(count, during, since) {
        let says = format!("The log of {name} has {}.", excess.rate_in_words("errors"));
        round.raise(LOG_ERRORS, name, &says, &see_logs(service));
    }
}

fn page_time(round: &mut Round<'_>, page_times: &PageTimes, service: &Service, task: &Task) {
    let name = &service.spec.name;
    match page_times.speed(&round.metrics.history, task, round.since(SLOW, name)) {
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

fn unknown_name(round: &mut Round<'_>, service: &Service, task: &Task, lookups: &FailedLookups) {
    let (view, (first, last)) = (round.view, lookups.during);
    let wanted = format!("{:.63}", plain(&lookups.seen.last));
    let stack = service.spec.labels.get(skep_model::STACK_LABEL).map_or("", String::as_str);
    let neighbours = view.services_of(stack).map(|other| other.spec.short_name());
    let near = nearest(&wanted, neighbours);
    // A service without tasks may have no address, and its user's explanation says why.
    let goes_on = round.seconds().abs_diff(last) <= LOOKUP_PAUSE && near != Some(&wanted);
    if goes_on && last.abs_diff(first) >= LONGEST_VAIN_LOOKUPS {
        let who = view.task_name(task);
        let says = format!("{who} keeps looking up the name {wanted}, which no service on its networks has.");
        let guess = near.map(|name| format!(" Did you mean {name}?")).unwrap_or_default();
        let advice = format!("Correct the name in its settings, or give both services a common network.{guess}");
        round.raise(UNKNOWN_NAME, &service.spec.name, &says, &advice);
    }
}

fn limits(round: &mut Round<'_>, service: &Service, task: &Task) {
    let (view, name) = (round.view, &service.spec.name);
    let Some(host) = task.node_id.as_ref().and_then(|id| round.metrics.saturation(id)) else {
        return round.keep(&[MEMORY_KILLS, TASK_LIMIT, FROZEN, UNKNOWN_NAME, THROTTLED], name);
    };
    if let Some(lookups) = host.unknown_names.get(&task.id) {
        unknown_name(round, service, task, lookups);
    }
    let Some(state) = host.tasks.get(&task.id) else { return };
    let (who, seen, now) = (view.task_name(task), state.last, round.seconds());
    let is_recent = |time: Option<u64>| time.is_some_and(|time| now.abs_diff(time) < REFUSAL_LIFE);
    let limits = task.spec.resources.as_ref().and_then(|resources| resources.limits).unwrap_or_default();
    let restart = service.spec.restart_command();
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
        let advice = format!("If it leaks them, `{restart}` helps for a while. {}", raise_limit("ulimits.nofile"));
        round.raise(TASK_LIMIT, name, &says, &advice);
    } else if is_recent(state.refused_at) {
        let says = format!("{who} cannot start more processes or threads: its limit is {}.", seen.processes.limit);
        round.raise(TASK_LIMIT, name, &says, &raise_limit("pids_limit"));
    }
    if state.stopped_since.is_some_and(|since| host.at.abs_diff(since) >= LONGEST_STOP) {
        let says = format!("A process in {who} is frozen: a signal such as SIGSTOP has stopped it.");
        round.raise(FROZEN, name, &says, &format!("`{restart}` starts it anew."));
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

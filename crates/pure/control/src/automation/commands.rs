//! Decides when a scheduled command runs in a service's task, and records its result.
//!
//! The leader stores the start of a run before it calls the task's host, so the command runs at most once for each due
//! time. The host returns the result in the same call. If the leader fails during the call, the result is lost.

use std::collections::BTreeMap;

use skep_model::NodeId;
use skep_model::Timestamp;
use skep_model::deploys::automation::commands::{CommandRequest, CommandResult, CommandRuns, ScheduledCommand};
use skep_model::deploys::automation::cron::{DEFAULT_DEADLINE, Run, RunState, append_output};
use skep_model::deploys::automation::{Feature, other_tools};
use skep_model::nodes::node::NodeState;
use skep_model::schedule::CLOCK_MARGIN;
use skep_model::services::service::Service;
use skep_model::services::task::TaskState;
use skep_store::{Change, View};

/// Number of ended runs that are kept of each command.
const KEPT_RUNS: usize = 5;

#[derive(Debug, PartialEq)]
pub enum Step {
    /// Nothing, until the View changes or this time comes.
    Wait(Option<Timestamp>),
    Write(Change),
    /// Write the change. If that succeeds, call the node, and write [`ended`].
    Start {
        change: Change,
        run: u64,
        node: NodeId,
        request: CommandRequest,
    },
}

pub(super) fn commands_of<'a>(view: &View, service: &'a Service) -> BTreeMap<&'a str, ScheduledCommand> {
    let is_read = other_tools::labels_of(&service.spec).next().is_some() && view.replaces_other_tools();
    let translation = is_read.then(|| other_tools::translate(&service.spec).ok()).flatten();
    translation.map_or_else(BTreeMap::new, |translation| translation.commands)
}

/// `is_awaited` tells whether this leader waits for the result of the run with a number.
pub fn next(view: &View, service: &Service, is_awaited: &dyn Fn(u64) -> bool, now: Timestamp) -> Step {
    let commands = commands_of(view, service);
    let blank = CommandRuns::default();
    let stored = view.automation(&service.id).and_then(|record| record.commands.as_ref()).unwrap_or(&blank);
    let is_clock_wrong = stored.covered_until.values().any(|time| *time > now.plus(CLOCK_MARGIN));
    if is_clock_wrong || !stored.covered_until.keys().eq(commands.keys()) {
        let since = |name: &str| stored.covered_until.get(name).map_or(now, |time| now.min(*time));
        let covered_until = commands.keys().map(|name| ((*name).to_owned(), since(name))).collect();
        let runs = stored.runs.iter().filter(|(name, _)| commands.contains_key(name.as_str())).cloned().collect();
        return Step::Write(
            view.edit_automation(service, |record| record.commands = Some(CommandRuns { covered_until, runs })),
        );
    }
    let running = stored.runs.iter().filter(|(_, run)| run.state == RunState::Running);
    if let Some((_, lost)) = running.clone().find(|(_, run)| !is_awaited(run.number)) {
        return Step::Write(ended(view, service, lost.number, &Err("the leader has changed".to_owned()), now));
    }
    let mut times = Vec::new();
    for ((name, command), covered_until) in commands.iter().zip(stored.covered_until.values()) {
        let Some(due) = command.schedule.latest_between(*covered_until, now) else {
            times.extend(command.schedule.next_after(*covered_until));
            continue;
        };
        // This due time has had its run, and a clock that was behind has reset the schedule since.
        if stored.runs.iter().any(|(other, run)| other == name && run.due == Some(due)) {
            let mut covered = stored.clone();
            covered.covered_until.insert((*name).to_owned(), due);
            return Step::Write(view.edit_automation(service, |record| record.commands = Some(covered)));
        }
        let number = stored.runs.last().map_or(1, |(_, last)| last.number + 1);
        let run = Run { number, due: Some(due), started_at: now, ..Run::default() };
        let without_start = |state, reason: &str| {
            Step::Write(add(view, service, name, Run { state, reason: reason.to_owned(), ..run.clone() }))
        };
        if view.is_stopped(&service.id) {
            return without_start(RunState::Skipped, "a user had stopped the service");
        }
        if running.clone().any(|(other, _)| other == name) {
            return without_start(RunState::Skipped, "the last run had not ended");
        }
        if now.since(due) >= DEFAULT_DEADLINE {
            return without_start(RunState::Missed, "for an hour there was no leader, or no running task");
        }
        let tasks = view
            .tasks_of_service(&service.id)
            .filter(|task| task.is_wanted() && task.status.state == TaskState::Running);
        let places = tasks
            .filter_map(|task| Some((task.slot, view.node(task.node_id.as_ref()?)?, task.status.container.as_ref()?)));
        let ready = places.filter(|(_, node, _)| node.status.state == NodeState::Ready);
        let Some((_, node, container)) = ready.min_by_key(|(slot, ..)| *slot) else {
            times.push(due.plus(DEFAULT_DEADLINE));
            continue;
        };
        let started = Run { iteration: Some(number), node: node.description.hostname.clone(), ..run };
        let request = CommandRequest {
            container: container.container_id.clone(),
            command: command.words.clone(),
            user: command.user.clone(),
            env: command.env.clone(),
            tty: command.tty,
        };
        return Step::Start { change: add(view, service, name, started), run: number, node: node.id.clone(), request };
    }
    Step::Wait(times.into_iter().min())
}

fn add(view: &View, service: &Service, name: &str, run: Run) -> Change {
    view.edit_automation(service, |record| {
        record.note(Feature::Schedule, run.started_at, &sentence(name, &run));
        let stored = record.commands.get_or_insert_default();
        stored.covered_until.extend(run.due.map(|due| (name.to_owned(), due)));
        let is_past = |(other, run): &(String, Run)| other == name && run.state != RunState::Running;
        if stored.runs.iter().filter(|entry| is_past(entry)).count() >= KEPT_RUNS
            && let Some(oldest) = stored.runs.iter().position(is_past)
        {
            stored.runs.remove(oldest);
        }
        stored.runs.push((name.to_owned(), run));
    })
}

/// The error says why the host's answer is missing.
pub fn ended(
    view: &View,
    service: &Service,
    number: u64,
    result: &Result<CommandResult, String>,
    now: Timestamp,
) -> Change {
    view.edit_automation(service, |record| {
        let mut runs = record.commands.iter_mut().flat_map(|stored| &mut stored.runs);
        let Some((name, run)) = runs.find(|(_, run)| run.number == number) else { return };
        (run.state, run.reason) = match result.as_ref().map(|result| result.exit_code) {
            Ok(Some(0)) => (RunState::Succeeded, String::new()),
            Ok(Some(code)) => (RunState::Failed, format!("exit code {code}")),
            Ok(None) => (RunState::Failed, "it could not be started".to_owned()),
            Err(reason) => (RunState::Failed, format!("its result is unknown, because {reason:.300}")),
        };
        run.ended_at = Some(now);
        if let Ok(result) = result {
            run.exit_code = result.exit_code.map(i64::from);
            let mut output = result.output.clone();
            view.mask_of([&service.spec.task]).apply(&mut output);
            append_output(run.output.insert(String::new()), output.as_bytes());
        }
        let text = sentence(name, run);
        record.note(Feature::Schedule, now, &text);
    })
}

pub(super) fn sentence(name: &str, Run { number, state, reason, .. }: &Run) -> String {
    let reason = if reason.is_empty() { String::new() } else { format!(" ({reason})") };
    format!("Run {number} of the command {name}: {}{reason}.", state.as_str())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use skep_model::admin::settings::{OTHER_TOOLS, Settings};
    use skep_model::resource::{ONLY, Resource};

    use super::*;
    use crate::tests::World;

    #[test]
    fn a_due_time_starts_its_command_once_and_a_new_leader_does_not_repeat_it() {
        let mut world = World::new(1);
        let mut settings = Settings::default();
        settings.set(OTHER_TOOLS.key, Some("true".into())).unwrap();
        world.apply(vec![Change::Migrate, world.view().put(Resource::new(ONLY, settings))]);
        let labels =
            [("enabled", "true"), ("job-exec.tidy.schedule", "@every 10s"), ("job-exec.tidy.command", "rm 'a b'")];
        let id = world.create("app", |spec| {
            spec.labels = labels.map(|(key, value)| (format!("ofelia.{key}"), value.into())).into()
        });
        let mut starts_after = |seconds, is_same_leader: bool| {
            world.pass(Duration::from_secs(seconds));
            loop {
                match next(world.view(), world.view().service(&id).unwrap(), &|_| is_same_leader, world.now) {
                    Step::Wait(_) => return Vec::new(),
                    Step::Write(change) => world.apply(vec![change]),
                    Step::Start { change, request, .. } => {
                        world.apply(vec![change]);
                        return request.command;
                    }
                }
            }
        };
        assert!(starts_after(0, true).is_empty());
        assert_eq!(starts_after(2000, true), ["rm", "a b"]);
        assert!(starts_after(10, true).is_empty() && starts_after(1, false).is_empty());
        let runs = &world.view().automation(&id).unwrap().commands.as_ref().unwrap().runs;
        assert_eq!(Vec::from_iter(runs.iter().map(|(_, run)| run.state)), [RunState::Failed, RunState::Skipped]);
    }
}

//! Searches the logs of tasks on all hosts. Each host reads its own files, and sends only the lines that match.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use skep_boxed::boxed;
use skep_model::monitoring::overview::LogLine;
use skep_model::monitoring::timeline::{FoundLines, LogSearch};
use skep_model::services::service::Service;
use skep_model::services::task::Task;
use skep_model::text::plain;
use skep_model::{NodeId, STACK_LABEL, Timestamp};
use skep_monitor::quotes;
use skep_node::{LogRequest, Node, NodeError};
use skep_os::clock::now;
use skep_store::View;

use crate::hosts::{Call, HostCall};

/// Route at which a host searches its own logs.
pub const SEARCH_PATH: &str = "/skep/logs/search";
const SEARCH_TIMEOUT: Duration = Duration::from_mins(2);
/// Each answer can have some MiB.
const PARALLEL_SEARCHES: usize = 8;
/// An explanation does not wait longer for a host's lines.
const QUOTE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the newest lines, the oldest first. Lines without a source say what is missing.
#[boxed]
pub async fn search_logs(node: &Node, call: &Call, wanted: &LogSearch) -> Result<Vec<LogLine>, NodeError> {
    let view = node.view()?;
    let with_tasks = BTreeSet::from_iter(
        view.tasks().filter(|task| is_wanted(wanted, task)).filter_map(|task| task.node_id.clone()),
    );
    // Any host may have the log of a task that the swarm has forgotten.
    let asks_all = !skep_control::large_swarm::is_large(&view) && (wanted.task.is_empty() || with_tasks.is_empty());
    let hosts = Vec::from_iter(view.nodes().filter(|host| asks_all || with_tasks.contains(&host.id)).cloned());
    let searches = futures_util::stream::iter(hosts)
        .map(|host| async move { (on_node(node, call, &host.id, wanted).await, host) });
    let mut answers = searches.buffer_unordered(PARALLEL_SEARCHES);
    let (mut lines, mut notes) = (Vec::new(), Vec::new());
    // Lines before this time are missing from some host, so those of the others would mislead.
    let mut complete_from = None;
    while let Some((answer, host)) = answers.next().await {
        let name = &host.description.hostname;
        let found = match answer {
            Ok(found) => found,
            Err(reason) => {
                notes.push(note(now().sortable(), &format!("The logs on {name} are missing: {reason}.")));
                continue;
            }
        };
        if found.is_cut {
            complete_from = complete_from.max(found.lines.first().map(|line| line.time.clone()));
        }
        for mut line in found.lines {
            if !line.source.is_empty() {
                line.source = plain(&format!("{}@{name}", line.source.replace(host.id.as_str(), name)));
            }
            lines.push(line);
        }
        lines.sort_by(|one, other| one.time.cmp(&other.time));
        if lines.len() > wanted.limit {
            lines.drain(..lines.len() - wanted.limit);
            complete_from = complete_from.max(lines.first().map(|line| line.time.clone()));
        }
    }
    if let Some(time) = complete_from {
        lines.retain(|line| line.time >= time);
        lines.insert(0, note(time.clone(), &format!("Older lines are left out: ask for those until {time}.")));
    }
    lines.append(&mut notes);
    Ok(lines)
}

/// Returns the last errors in the logs of a service, and of those that it uses. Secrets are masked.
#[boxed]
pub async fn quote_errors(
    node: &Node,
    call: &Call,
    view: &View,
    service: &Service,
    trouble_began: Option<Timestamp>,
) -> Vec<String> {
    let (mut reads, mut levels) = (Vec::new(), Vec::new());
    for tasks in quotes::tasks_to_read(view, service, now()) {
        levels.push(quotes::lowest_level(&tasks, trouble_began.is_some()));
        let read = |task| last_lines(node, call, view, task, quotes::read_since(task, trouble_began, now()));
        reads.push(join_all(Vec::from_iter(tasks.into_iter().map(read))));
    }
    let by_service = join_all(reads).await.into_iter().zip(levels);
    by_service.flat_map(|(lines, lowest)| quotes::quote(lines.concat(), lowest, now())).collect()
}

/// Returns nothing if the task's host does not answer. The explanation says so by itself.
async fn last_lines(node: &Node, call: &Call, view: &View, task: &Task, since: Timestamp) -> Vec<LogLine> {
    let Some(host) = &task.node_id else { return Vec::new() };
    let wanted = LogSearch {
        task: task.id.to_string(),
        since: Some(since.0),
        limit: quotes::READ_LINES,
        ..LogSearch::default()
    };
    let Ok(Ok(FoundLines { mut lines, .. })) =
        tokio::time::timeout(QUOTE_TIMEOUT, on_node(node, call, host, &wanted)).await
    else {
        return Vec::new();
    };
    let mask = view.mask_of([&*task.spec]);
    for line in &mut lines {
        mask.apply(&mut line.text);
        line.source = view.task_name(task);
    }
    lines
}

fn note(time: String, text: &str) -> LogLine {
    LogLine { time, source: String::new(), stderr: true, text: plain(text) }
}

fn is_wanted(wanted: &LogSearch, task: &Task) -> bool {
    let stack = task.service_labels.get(STACK_LABEL).map_or("", String::as_str);
    task.has_run() && wanted.covers(stack, &task.service_name, task.id.as_str())
}

pub(crate) async fn on_node(node: &Node, call: &Call, host: &NodeId, wanted: &LogSearch) -> Result<FoundLines, String> {
    if node.info().node_id.as_ref() == Some(host) {
        let (node, wanted) = (node.clone(), wanted.clone());
        return Ok(skep_os::blocking(move || node.engine().search_task_logs(&wanted)).await);
    }
    let mut found: FoundLines =
        match (HostCall { limit: SEARCH_TIMEOUT, ..HostCall::new(host, SEARCH_PATH) }).ask(call, wanted).await {
            Err(reason) if reason == crate::hosts::TOO_OLD => {
                by_reading_all(node, host, wanted).await.map_err(|error| error.to_string())?
            }
            answer => answer?,
        };
    for line in &mut found.lines {
        (line.time, line.text) = (plain(&line.time), plain(&line.text));
    }
    Ok(found)
}

/// Searches the present tasks of a host whose release cannot do that itself.
async fn by_reading_all(node: &Node, host: &NodeId, wanted: &LogSearch) -> Result<FoundLines, NodeError> {
    let view = node.view()?;
    let tasks = Vec::from_iter(view.tasks_of_node(host).filter(|task| is_wanted(wanted, task)).cloned());
    let request = LogRequest {
        stdout: true,
        stderr: true,
        follow: false,
        since: Timestamp(wanted.since.unwrap_or(0)),
        tail: None,
    };
    let searched = wanted.text.to_lowercase();
    let (mut newest, mut count) = (BTreeMap::new(), 0);
    for task in tasks {
        let mut logs = node.task_logs(task.id.as_str(), request.clone()).await?;
        while let Some(log) = logs.recv().await.transpose()? {
            let text = plain(String::from_utf8_lossy(&log.data).trim_end());
            if wanted.until.is_none_or(|until| log.at.0 <= until) && text.to_lowercase().contains(&searched) {
                count += 1;
                newest.insert(
                    (log.at, count),
                    LogLine { time: log.at.sortable(), source: task.slot_name(), stderr: log.stderr, text },
                );
            }
            if newest.len() > wanted.limit {
                newest.pop_first();
            }
        }
    }
    Ok(FoundLines { lines: newest.into_values().collect(), is_cut: count > wanted.limit })
}

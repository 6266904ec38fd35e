//! `/skep/logs`: searches and merges the logs of a task, a service, a stack or all services. The response has one JSON
//! object for each log line.

use std::collections::BTreeSet;
use std::future::ready;

use axum::Json;
use axum::extract::State;
use axum::response::Response;
use futures_util::{StreamExt, stream};
use skep_api::time::parse_moment;
use skep_model::STACK_LABEL;
use skep_model::admin::access::Role;
use skep_model::monitoring::overview::LogLine;
use skep_model::monitoring::timeline::{FoundLines, LogSearch};
use skep_model::text::plain;
use skep_node::{LogRequest, LogStream, Node, TaskLog};
use skep_os::clock::now;
use tokio_stream::wrappers::ReceiverStream;

use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::Params;
use crate::route::{Forward, Need, Route, doc, get, post};
use crate::state::ServerState;
use crate::stream::lines::{line, streamed};

/// Without `follow`, the response has the newest lines up to this number, sorted by time.
const MAX_LINES: usize = 1000;
/// The most that the parameter `limit` can ask for.
const HIGHEST_LIMIT: usize = 10_000;
const MAX_SEARCH_BYTES: usize = 1000;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/logs", Need::Read, search).manual(
            doc("Returns the merged logs of a task, a service, a stack or all services.")
                .query("task", "A task's id.")
                .query("service", "A service's name or id.")
                .query("stack", "A stack's name.")
                .query("search", "Text that a line must contain, in any case.")
                .query("since", "Earliest time, as in `docker logs`.")
                .query("until", "Latest time. It excludes `follow`.")
                .query("limit", "Number of newest lines without `follow`: 1,000, and at most 10,000.")
                .query(
                    "tail",
                    "Number of last lines to read of each task. It leaves out removed tasks, as `follow` does.",
                )
                .query("follow", "With `1`, the response goes on.")
                .streams::<LogLine>("application/x-ndjson"),
        ),
        post(skep_observer::SEARCH_PATH, Need::Admin, search_here).forward(Forward::ToNamedNode).unaudited().manual(
            doc("Searches the logs of this host's tasks, present and ended. Managers call it.")
                .takes::<LogSearch>()
                .returns::<FoundLines>(),
        ),
    ]
}

async fn search_here(State(state): State<ServerState>, Json(wanted): Json<LogSearch>) -> Json<FoundLines> {
    let wanted = LogSearch { limit: wanted.limit.min(HIGHEST_LIMIT), ..wanted };
    Json(skep_os::blocking(move || state.engine().search_task_logs(&wanted)).await)
}

/// A service or task that is gone is searched by the name or id as given, because its logs stay.
fn wanted(node: &Node, query: &Params) -> Result<LogSearch> {
    let view = node.view()?;
    let (since, until) = super::timeline::times(query)?;
    let limit = query.number("limit")?.unwrap_or(MAX_LINES);
    if !(1..=HIGHEST_LIMIT).contains(&limit) || query.text("search").len() > MAX_SEARCH_BYTES {
        return Err(ApiError::invalid(format!(
            "ask for 1 to {HIGHEST_LIMIT} lines, and a text of at most {MAX_SEARCH_BYTES} bytes"
        )));
    }
    let mut wanted = LogSearch {
        text: query.text("search").to_owned(),
        since: since.map(|time| time.0),
        until: until.map(|time| time.0),
        limit,
        ..LogSearch::default()
    };
    match ["task", "service", "stack"].map(|kind| query.text(kind)) {
        ["", "", ""] => {}
        ["", "", stack] => {
            (wanted.stack, wanted.services) =
                (stack.to_owned(), view.services_and_runs_of(stack).map(|service| service.spec.name.clone()).collect());
            // `skep logs` is often given a service's name.
            if wanted.services.is_empty() {
                wanted.services.push(stack.to_owned());
            }
        }
        ["", service, _] => {
            wanted.services.push(view.find_service(service).map_or(service, |found| &found.spec.name).to_owned())
        }
        [task, ..] => view.find_task(task).map_or(task, |found| found.id.as_str()).clone_into(&mut wanted.task),
    }
    Ok(wanted)
}

async fn search(State(state): State<ServerState>, admission: Admission, query: Params) -> Result<Response> {
    let (mut wanted, role) = (wanted(state.node(), &query)?, admission.caller().role);
    let allowed = |wanted: &LogSearch| {
        skep_access::logs::searches_of(&state.node().view()?, &role, wanted).ok_or_else(|| admission.refusal_of_logs())
    };
    let tail: Option<usize> = query.number("tail")?;
    match (query.flag("follow"), wanted.until) {
        (true, Some(_)) => {
            return Err(ApiError::invalid("a log that is followed has no end: leave out follow or until"));
        }
        (follows, None) if follows || tail.is_some() => {
            allowed(&wanted)?;
            return of_present_tasks(&state, &role, &query, wanted.limit).await;
        }
        _ => wanted.limit = wanted.limit.min(tail.unwrap_or(HIGHEST_LIMIT)),
    }
    let mut lines = Vec::new();
    for part in allowed(&wanted)? {
        lines.extend(skep_observer::search_logs(state.node(), &*crate::remote::calls(&state), &part).await?);
    }
    lines.sort_by(|one, other| one.time.cmp(&other.time));
    lines.drain(..lines.len().saturating_sub(wanted.limit));
    match (lines.is_empty(), query.text("task"), query.text("service")) {
        (false, ..) | (true, "", "") => {}
        (true, "", service) => drop(state.node().service_inspect(service)?),
        (true, task, _) => drop(state.node().task_inspect(task)?),
    }
    Ok(streamed("application/x-ndjson", stream::iter(lines).map(|found| line(&found)), state.stop()))
}

async fn of_present_tasks(state: &ServerState, role: &Role, query: &Params, limit: usize) -> Result<Response> {
    let (node, wanted) = (state.node().clone(), query.text("search").to_lowercase());
    let merged = stream::select_all(open(&node, role, query).await?.into_iter().map(ReceiverStream::new));
    let mut found = merged.filter_map(move |item| {
        ready(match item {
            Ok(log) => matching(&node, &log, &wanted),
            Err(error) => Some(LogLine {
                time: now().sortable(),
                stderr: true,
                text: plain(&error.to_string()),
                ..LogLine::default()
            }),
        })
    });
    let lines = if query.flag("follow") {
        found.boxed()
    } else {
        // The number keeps lines with the same time in their order.
        let (mut newest, mut numbers) = (BTreeSet::new(), 0_u64..);
        while let Some(next) = found.next().await {
            newest.insert((next.time.clone(), numbers.next(), next));
            if newest.len() > limit {
                newest.pop_first();
            }
        }
        stream::iter(newest).map(|(_, _, line)| line).boxed()
    };
    Ok(streamed("application/x-ndjson", lines.map(|it| line(&it)), state.stop()))
}

async fn open(node: &Node, role: &Role, query: &Params) -> Result<Vec<LogStream>> {
    let since = parse_moment(query.text("since"), now())?.unwrap_or_default();
    let request =
        LogRequest { stdout: true, stderr: true, follow: query.flag("follow"), since, tail: query.number("tail")? };
    let services = match ["task", "service", "stack"].map(|kind| query.text(kind)) {
        ["", "", stack] => {
            let view = node.view()?;
            let chosen = view
                .services()
                .filter(|it| role.may_read_logs_of(&it.spec.labels))
                .filter(|it| stack.is_empty() || it.spec.labels.get(STACK_LABEL).is_some_and(|own| own == stack));
            chosen.map(|it| it.id.to_string()).collect()
        }
        ["", service, _] => vec![service.to_owned()],
        [task, ..] => return Ok(vec![node.task_logs(task, request).await?]),
    };
    Ok(futures_util::future::try_join_all(services.iter().map(|it| node.service_logs(it, request.clone()))).await?)
}

fn matching(node: &Node, log: &TaskLog, wanted: &str) -> Option<LogLine> {
    let text = plain(String::from_utf8_lossy(&log.data).trim_end());
    let view = text.to_lowercase().contains(wanted).then(|| node.view().unwrap_or_default())?;
    let task = view.task(&log.task_id).map_or(log.task_id.to_string(), |task| view.task_name(task));
    let host = view.node(&log.node_id).map_or(log.node_id.as_str(), |node| &node.description.hostname);
    let source = match log.attributes.get(skep_model::services::pod::labels::CONTAINER) {
        Some(container) => format!("{task}.{container}@{host}"),
        None => format!("{task}@{host}"),
    };
    Some(LogLine { time: log.at.sortable(), source: plain(&source), stderr: log.stderr, text })
}

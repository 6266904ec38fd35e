//! `/skep/logs`: the merged logs of a task, a service, a stack or all services, as JSON lines of plain text.

use std::collections::BTreeSet;
use std::future::ready;

use axum::extract::State;
use axum::response::Response;
use futures_util::{StreamExt, stream};
use skep_api::time::parse_moment;
use skep_model::STACK_LABEL;
use skep_model::overview::LogLine;
use skep_model::text::plain;
use skep_node::{LogRequest, LogStream, Node, TaskLog};
use skep_os::clock::now;
use tokio_stream::wrappers::ReceiverStream;

use crate::error::Result;
use crate::extract::Params;
use crate::route::{Need, Route, doc, get};
use crate::state::ServerState;
use crate::stream::lines::{line, streamed};
use crate::stream::logs::fixed;

/// Without `follow`, the response has the newest lines up to this number, sorted by time.
const MAX_LINES: usize = 1000;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/logs", Need::Read, search).manual(
            doc("Returns the merged logs of a task, a service, a stack or all services.")
                .query("task", "A task's id.")
                .query("service", "A service's name or id.")
                .query("stack", "A stack's name.")
                .query("search", "Text that a line must contain, in any case.")
                .query("since", "Earliest time, as in `docker logs`.")
                .query("tail", "Number of last lines to read of each task.")
                .query("follow", "With `1`, the response goes on. Otherwise it has at most the newest 1,000 lines.")
                .streams::<LogLine>("application/x-ndjson"),
        ),
    ]
}

async fn search(State(state): State<ServerState>, query: Params) -> Result<Response> {
    let (node, wanted) = (state.node().clone(), query.text("search").to_lowercase());
    let merged = stream::select_all(open(&node, &query).await?.into_iter().map(ReceiverStream::new));
    let mut found = merged.filter_map(move |item| {
        ready(match item {
            Ok(log) => matching(&node, &log, &wanted),
            Err(error) => Some(LogLine {
                time: fixed(now()),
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
            if newest.len() > MAX_LINES {
                newest.pop_first();
            }
        }
        stream::iter(newest).map(|(_, _, line)| line).boxed()
    };
    Ok(streamed("application/x-ndjson", lines.map(|it| line(&it)), state.stop()))
}

async fn open(node: &Node, query: &Params) -> Result<Vec<LogStream>> {
    let since = parse_moment(query.text("since"), now())?.unwrap_or_default();
    let request =
        LogRequest { stdout: true, stderr: true, follow: query.flag("follow"), since, tail: query.number("tail")? };
    let services = match ["task", "service", "stack"].map(|kind| query.text(kind)) {
        ["", "", stack] => {
            let view = node.view()?;
            let chosen = view
                .services()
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
    let source = match log.attributes.get(skep_model::pod::labels::CONTAINER) {
        Some(container) => format!("{task}.{container}@{host}"),
        None => format!("{task}@{host}"),
    };
    Some(LogLine { time: fixed(log.at), source: plain(&source), stderr: log.stderr, text })
}

//! Streams the progress of a deploy to the client. The stream also has the last log lines of a failed task, and reports
//! whether all hosts have begun to route traffic to the new tasks.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::response::Response;
use bytes::Bytes;
use skep_model::deploys::stack::{Origin, Stack};
use skep_model::monitoring::overview::{DeployProgress, FailureReport};
use skep_model::text::plain;
use skep_model::{NodeId, TaskId};
use skep_monitor::stacks::progress;
use skep_node::{LogRequest, Node};
use skep_os::clock::now;
use skep_store::View;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::{asked_revision, no_revision, no_stack};
use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::{Params, Path};
use crate::route::{Forward, Need, Route, doc, get};
use crate::routes::leader;
use crate::state::ServerState;
use crate::stream::lines::{line, streamed};

/// Pause between two messages. In a large stack it is longer, so that a client gets at most 10% of a core.
const MIN_PAUSE: Duration = Duration::from_millis(10);
/// Longest pause. By a longer one, clients know that the connection is dead. A start that takes long also gets its
/// reason by it.
const HEARTBEAT: Duration = Duration::from_secs(5);
const LAST_LINES: u64 = 20;
const LINES_TIMEOUT: Duration = Duration::from_secs(4);
/// The hosts get [`ROUTING_ROUNDS`] times this long to confirm their routes. A message follows each round.
const ROUTING_ROUND: Duration = Duration::from_secs(5);
const ROUTING_ROUNDS: u32 = 6;
const ROUTING_PATH: &str = "/skep/routing";

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/skep/stacks/{name}/progress", Need::Read, watch).manual(
            doc("Sends the whole state of a deploy when it changes, and at least every 5 s, until it ends.")
                .query("revision", "A revision's number; by default the newest.")
                .streams::<DeployProgress>("application/x-ndjson"),
        ),
        get(ROUTING_PATH, Need::Admin, routing).unaudited().forward(Forward::ToNamedNode).manual(
            doc("Returns the ids of the hosts that do not route as the state says after 5 s. Managers ask the leader.")
                .query("index", "The index of the log that the hosts must have applied.")
                .returns::<Vec<String>>(),
        ),
    ]
}

async fn watch(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
    query: Params,
) -> Result<Response> {
    let mut view = state.node().view()?;
    let lowest = query.number("revision")?.unwrap_or(1);
    // Clients give up after a 404, so it must not come from a manager that has not heard of the revision yet.
    if view.get::<Stack>(&name).is_none_or(|stack| stack.spec.wanted < lowest) {
        view = leader::current_view(&state).await?;
    }
    let number = asked_revision(&view, &name, &query)?;
    view.get::<Stack>(&name).ok_or_else(|| no_stack(&name))?;
    if view.revision(&name, number).ok_or_else(|| no_revision(&name, number))?.origin == Origin::Found {
        return Err(ApiError::invalid(format!("revision {number} of {name} was found running, and never deployed")));
    }
    let (sender, messages) = mpsc::channel(1);
    let shows_logs = admission.caller().role.may_read_logs(&name);
    let feed = Feed { shows_logs, state: state.clone(), name, number, sender: sender.clone() };
    tokio::spawn(async move {
        tokio::select! {
            _ = Box::pin(feed.run(view)) => {}
            () = sender.closed() => {}
        }
    });
    Ok(streamed("application/x-ndjson", ReceiverStream::new(messages), state.stop()))
}

struct Feed {
    state: ServerState,
    name: String,
    number: u64,
    shows_logs: bool,
    sender: mpsc::Sender<Bytes>,
}

impl Feed {
    /// Returns `None` if the client has gone, or this host is no manager any more.
    async fn run(self, mut earlier: View) -> Option<()> {
        let node = self.state.node();
        let mut changes = node.changes();
        let mut failure = None;
        let mut sent = DeployProgress::default();
        let mut beat = Instant::now();
        loop {
            let view = node.view().ok()?;
            if failure.is_none()
                && let Some((report, task)) = progress::failure(&view, &earlier, &self.name, self.number, now())
            {
                failure = Some(with_last_lines(node, report, task.filter(|_| self.shows_logs)).await);
            }
            let begun = Instant::now();
            let present =
                DeployProgress { failure: failure.clone(), ..progress::of(&view, &self.name, self.number, now()) };
            let pause = (begun.elapsed() * 9).max(MIN_PAUSE);
            match &present.end {
                Some(end) if end.exit_code == 0 => return self.end_when_routed(&view, present).await,
                Some(_) => return self.send(&present).await,
                None if present == sent && begun < beat => {}
                None => {
                    self.send(&present).await?;
                    (sent, beat) = (present, Instant::now() + HEARTBEAT);
                }
            }
            earlier = view;
            sleep(pause).await;
            let _ = tokio::time::timeout_at(beat, changes.changed()).await;
        }
    }

    async fn send(&self, progress: &DeployProgress) -> Option<()> {
        self.sender.send(line(progress)).await.ok()
    }

    async fn end_when_routed(&self, view: &View, deployed: DeployProgress) -> Option<()> {
        let stack = view.get::<Stack>(&self.name)?;
        // The tasks of an older revision may be gone.
        if stack.spec.wanted != self.number {
            return self.send(&deployed).await;
        }
        let mut changes = self.state.node().changes();
        let deadline = Instant::now() + ROUTING_ROUND * ROUTING_ROUNDS;
        loop {
            let reason = match lagging_hosts(&self.state, stack.meta.version).await {
                Ok(hosts) if hosts.is_empty() => return self.send(&deployed).await,
                Ok(hosts) => {
                    let nodes = hosts.iter().filter_map(|id| view.node(id));
                    let names = Vec::from_iter(nodes.map(|node| node.description.hostname.as_str()));
                    format!("no confirmation came from {}", names.join(", "))
                }
                Err(error) => {
                    // A new leader is a change.
                    let _ = timeout(ROUTING_ROUND, changes.changed()).await;
                    format!("the leader cannot be asked: {}", error.message)
                }
            };
            if Instant::now() >= deadline {
                return self.send(&progress::unconfirmed(deployed, &reason)).await;
            }
            self.send(&progress::routing(&deployed)).await?;
        }
    }
}

/// Asks the leader, which has the sessions of all hosts.
pub(crate) async fn lagging_hosts(state: &ServerState, index: u64) -> Result<Vec<NodeId>> {
    let node = state.node();
    let Some(leader) = leader::elsewhere(node) else {
        return Ok(node.await_routes(index, ROUTING_ROUND).await?);
    };
    let ids: Vec<String> = leader::ask(state, &leader, &format!("{ROUTING_PATH}?index={index}")).await?;
    let invalid = |_| ApiError::internal("its answer has an invalid id");
    ids.iter().map(|id| id.parse().map_err(invalid)).collect()
}

async fn routing(State(state): State<ServerState>, query: Params) -> Result<Json<Vec<String>>> {
    let hosts = state.node().await_routes(query.number("index")?.unwrap_or(0), ROUTING_ROUND).await?;
    Ok(Json(hosts.iter().map(NodeId::to_string).collect()))
}

/// Reads the lines at once, because the rollback removes a service that the failed revision has added.
pub(super) async fn with_last_lines(node: &Node, mut report: FailureReport, task: Option<TaskId>) -> FailureReport {
    let Some(task) = task else { return report };
    let request =
        LogRequest { stdout: true, stderr: true, follow: false, since: Default::default(), tail: Some(LAST_LINES) };
    let read = async {
        // A deploy's output often goes to the log of a CI job.
        let view = node.view()?;
        let mask = view.mask_of(view.task(&task).map(|task| &*task.spec));
        let mut logs = node.task_logs(task.as_str(), request).await?;
        // A node's answer is not trusted to end.
        while (report.lines.len() as u64) < LAST_LINES
            && let Some(log) = logs.recv().await
        {
            let mut line = plain(String::from_utf8_lossy(&log?.data).trim_end());
            mask.apply(&mut line);
            report.lines.push(format!("{line:.1000}"));
        }
        Ok::<_, ApiError>(())
    };
    match timeout(LINES_TIMEOUT, read).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) if error.status == 404 => report.lines_error = "the task has been removed".to_owned(),
        Ok(Err(error)) => report.lines_error = error.message,
        Err(_) => report.lines_error = "the task's node did not answer in time".to_owned(),
    }
    report
}

//! The live overview, usage, metrics and alerts.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use bytes::Bytes;
use skep_api::monitoring::{Alert, Chart, Delivery, ScrapeLabels, ScrapeTarget};
use skep_model::error::sentence;
use skep_model::overview::Overview;
use skep_model::usage::Sample;
use skep_monitor::overview::Listed;
use skep_monitor::series_of;
use skep_observer::{HISTORY_PATH, SAMPLE_PATH, seconds};
use skep_os::locked;
use skep_telemetry::notify::{Channel, Message};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;

use crate::error::{ApiError, Result};
use crate::extract::{Params, header};
use crate::metrics;
use crate::route::{Forward, Need, Route, doc, get, post};
use crate::state::ServerState;
use crate::stream::lines::streamed;

/// Pause between two messages of a watch. In a large swarm it is longer, so that a client gets at most 10% of a core.
const MIN_PAUSE: Duration = Duration::from_millis(40);
/// Longest pause. By a longer one, clients know that the connection is dead.
const HEARTBEAT: Duration = Duration::from_secs(10);

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/watch", Need::Read, watch).manual(
            doc("Sends the overview of the swarm, then the rows that change, at least every 10 s.")
                .query("focus", "An id, a stack or nothing. Of over 5,000 tasks, lists its own and unready ones.")
                .streams::<Overview>("text/event-stream"),
        ),
        get("/skep/usage", Need::Read, usage).manual(
            doc("Returns the usage of one node, service or task in the last hour.")
                .query("node", "A node's hostname or id.")
                .query("service", "A service's name or id.")
                .query("task", "A task's id.")
                .query("day", "With `1`, the last day.")
                .returns::<Chart>(),
        ),
        get("/skep/alerts", Need::Read, alerts).manual(doc("Lists the present alerts.").returns::<Vec<Alert>>()),
        post("/skep/alerts/test", Need::Admin, test_alert)
            .manual(doc("Sends a test alert on every channel.").returns::<Vec<Delivery>>()),
        get("/metrics", Need::Read, |State(state)| metrics::page(state, true))
            .forward(Forward::ToNamedNode)
            .manual(doc("Returns this host's metrics for Prometheus.").returns_bytes("text/plain")),
        get("/skep/metrics/targets", Need::Read, targets)
            .manual(doc("Lists all nodes for Prometheus' service discovery.").returns::<Vec<ScrapeTarget>>()),
        get(SAMPLE_PATH, Need::Admin, sample)
            .forward(Forward::ToNamedNode)
            .manual(doc("Returns the counters of this host and its containers. Managers call it.").returns::<Sample>()),
        get(HISTORY_PATH, Need::Admin, history).forward(Forward::ToNamedNode).manual(
            doc("Returns this manager's history of usage, in an internal format. Managers call it.")
                .returns_bytes("application/octet-stream"),
        ),
    ]
}

/// Server-sent events, each an [`Overview`].
async fn watch(State(state): State<ServerState>, query: Params) -> Result<Response> {
    state.node().view()?;
    let (sender, messages) = mpsc::channel(1);
    tokio::spawn(feed(state.clone(), query.all("focus").first().cloned(), sender));
    Ok(streamed("text/event-stream", ReceiverStream::new(messages), state.stop()))
}

/// Sends the overview and then its differences. A slow client gets fewer and larger differences.
async fn feed(state: ServerState, focus: Option<String>, sender: mpsc::Sender<Bytes>) {
    let observer = state.observer();
    let mut changes = state.node().changes();
    let mut sampled = observer.sampled.subscribe();
    let mut alerts = observer.alerts.subscribe();
    let mut sent = Overview::default();
    while let Ok(place) = sender.reserve().await {
        let begun = Instant::now();
        let Ok(overview) = observer.overview(focus.as_deref().map_or(Listed::All, Listed::Focus)) else { return };
        let Ok(message) = serde_json::to_string(&overview.since(&sent)) else {
            return tracing::error!("cannot encode the overview of the swarm");
        };
        place.send(format!("data: {message}\n\n").into());
        sent = overview;
        observer.wanted.notify_one();
        sleep((begun.elapsed() * 9).max(MIN_PAUSE)).await;
        tokio::select! {
            _ = changes.changed() => {}
            _ = sampled.changed() => {}
            _ = alerts.changed() => {}
            () = sleep(HEARTBEAT) => {}
        }
    }
}

async fn usage(State(state): State<ServerState>, query: Params) -> Result<Json<Chart>> {
    let series = match ["node", "service", "task"].map(|kind| query.text(kind)) {
        [node, "", ""] if !node.is_empty() => state.node().node_inspect(node)?.id.to_string(),
        ["", service, ""] if !service.is_empty() => state.node().service_inspect(service)?.id.to_string(),
        ["", "", task] if !task.is_empty() => series_of(&state.node().task_inspect(task)?),
        _ => return Err(ApiError::invalid("give one of the parameters node, service and task")),
    };
    let chart = locked(&state.observer().metrics).history.chart(&series, query.flag("day"), seconds());
    Ok(Json(Chart { start: chart.start, step: chart.step, points: chart.points }))
}

async fn sample(State(state): State<ServerState>) -> Json<Sample> {
    Json(skep_observer::sample(state.observer()).await)
}

async fn history(State(state): State<ServerState>) -> Vec<u8> {
    locked(&state.observer().metrics).history.to_bytes()
}

/// Prometheus' HTTP service discovery: every node, through this manager.
async fn targets(State(state): State<ServerState>, headers: HeaderMap) -> Result<Json<Vec<ScrapeTarget>>> {
    let targets = state.node().node_list()?.into_iter().map(|node| ScrapeTarget {
        targets: vec![header(&headers, "host").to_owned()],
        labels: ScrapeLabels {
            metrics_path: format!("/skep/nodes/{}/metrics", node.id),
            instance: node.description.hostname,
        },
    });
    Ok(Json(targets.collect()))
}

async fn alerts(State(state): State<ServerState>) -> Result<Json<Vec<Alert>>> {
    state.node().view()?;
    let present = state.observer().alerts.borrow();
    Ok(Json(present.iter().map(|(id, message)| Alert { id: id.clone(), message: message.clone() }).collect()))
}

async fn test_alert(State(state): State<ServerState>) -> Result<Json<Vec<Delivery>>> {
    let settings = state.node().view()?.settings();
    let firing = [("test/alert".to_owned(), "This is a test alert.".to_owned())];
    let message = Message { sender: skep_node::hostname(), firing: firing.into(), resolved: [].into() };
    let mut results = Vec::new();
    for channel in Channel::configured(&settings) {
        let error = channel.send(&settings, &message).await.err().map(|error| sentence(&error));
        results.push(Delivery { channel: channel.setting().key.to_owned(), error: error.unwrap_or_default() });
    }
    if results.is_empty() {
        return Err(ApiError::invalid("there is no channel: set alerts.webhook, alerts.ntfy or alerts.smtp"));
    }
    Ok(Json(results))
}

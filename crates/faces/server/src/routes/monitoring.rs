//! The live overview, usage, metrics and alerts.

use std::time::Duration;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use serde_json::{Value, json};
use skep_model::error::sentence;
use skep_model::overview::Overview;
use skep_monitor::{Chart, series_of};
use skep_os::locked;
use skep_telemetry::notify::{Channel, Message};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;

use crate::error::{ApiError, Result};
use crate::extract::{Params, header};
use crate::metrics;
use crate::monitor::sampler;
use crate::observed::seconds;
use crate::state::ServerState;
use crate::stream::lines::streamed;

/// Pause between two messages of a watch. In a large swarm it is longer, so that a client gets at most 10% of a core.
const MIN_PAUSE: Duration = Duration::from_millis(40);
/// Longest pause. By a longer one, clients know that the connection is dead.
const HEARTBEAT: Duration = Duration::from_secs(10);

pub(crate) fn routes() -> Router<ServerState> {
    Router::new()
        .route("/skep/watch", get(watch))
        .route("/skep/usage", get(usage))
        .route("/skep/alerts", get(alerts))
        .route("/skep/alerts/test", post(test_alert))
        .route("/metrics", get(|State(state)| metrics::page(state, true)))
        .route("/skep/metrics/targets", get(targets))
        // Managers ask for these two.
        .route("/skep/metrics/sample", get(async |State(state)| Json(sampler::sample(state).await)))
        .route("/skep/metrics/history", get(history))
}

/// Server-sent events, each an [`Overview`].
async fn watch(State(state): State<ServerState>) -> Result<Response> {
    state.node().view()?;
    let (sender, messages) = mpsc::channel(1);
    tokio::spawn(feed(state.clone(), sender));
    Ok(streamed("text/event-stream", ReceiverStream::new(messages), state.stop()))
}

/// Sends the overview and then its differences. A slow client gets fewer and larger differences.
async fn feed(state: ServerState, sender: mpsc::Sender<Bytes>) {
    let observed = state.observed();
    let mut changes = state.node().changes();
    let mut sampled = observed.sampled.subscribe();
    let mut alerts = observed.alerts.subscribe();
    let mut sent = Overview::default();
    while let Ok(place) = sender.reserve().await {
        let begun = Instant::now();
        let Ok(overview) = observed.overview(state.node()) else { return };
        place.send(format!("data: {}\n\n", serde_json::to_string(&overview.since(&sent)).unwrap_or_default()).into());
        sent = overview;
        observed.wanted.notify_one();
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
    Ok(Json(locked(&state.observed().metrics).history.chart(&series, query.flag("day"), seconds())))
}

async fn history(State(state): State<ServerState>) -> Vec<u8> {
    locked(&state.observed().metrics).history.to_bytes()
}

/// Prometheus' HTTP service discovery: every node, through this manager.
async fn targets(State(state): State<ServerState>, headers: HeaderMap) -> Result<Json<Value>> {
    let targets = state.node().node_list()?.into_iter().map(|node| {
        let path = format!("/skep/nodes/{}/metrics", node.id);
        let labels = json!({ "__metrics_path__": path, "instance": node.description.hostname });
        json!({ "targets": [header(&headers, "host")], "labels": labels })
    });
    Ok(Json(targets.collect()))
}

async fn alerts(State(state): State<ServerState>) -> Result<Json<Value>> {
    state.node().view()?;
    Ok(Json(state.observed().alerts.borrow().iter().map(|(key, text)| json!({ "ID": key, "Message": text })).collect()))
}

/// Returns each channel with its error, which is empty if the message was sent.
async fn test_alert(State(state): State<ServerState>) -> Result<Json<Vec<Value>>> {
    let settings = state.node().view()?.settings();
    let firing = [("test/alert".to_owned(), "This is a test alert.".to_owned())];
    let message = Message { sender: skep_node::hostname(), firing: firing.into(), resolved: [].into() };
    let mut results = Vec::new();
    for channel in Channel::configured(&settings) {
        let error = channel.send(&settings, &message).await.err().map(|error| sentence(&*error));
        results.push(json!({ "Channel": channel.setting().key, "Error": error.unwrap_or_default() }));
    }
    if results.is_empty() {
        return Err(ApiError::invalid("there is no channel: set alerts.webhook, alerts.ntfy or alerts.smtp"));
    }
    Ok(Json(results))
}

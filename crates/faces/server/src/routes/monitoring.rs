//! API routes for monitoring: the live overview that the dashboard shows, resource usage, traffic, and the metrics and
//! service discovery for Prometheus.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use bytes::Bytes;
use skep_api::monitoring::{Chart, ScrapeLabels, ScrapeTarget, TrafficChart};
use skep_model::monitoring::overview::Overview;
use skep_model::monitoring::usage::{RequestCounts, Sample};
use skep_monitor::overview::Listed;
use skep_monitor::{RouteTraffic, Span, series_of};
use skep_observer::{HISTORY_PATH, SAMPLE_PATH, seconds};
use skep_os::locked;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;

use crate::error::{ApiError, Result};
use crate::extract::{Params, header};
use crate::metrics;
use crate::route::{Forward, Need, Route, doc, get};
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
                .query("month", "With `1`, the last 30 days.")
                .returns::<Chart>(),
        ),
        get("/skep/traffic", Need::Read, traffic).manual(
            doc("Returns the requests, errors and latency of a service in the last hour.")
                .query("service", "A service's name or id.")
                .query("route", "One of its routes, as `/skep/watch` names it; by default all.")
                .query("day", "With `1`, the last day.")
                .query("month", "With `1`, the last 30 days.")
                .returns::<TrafficChart>(),
        ),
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
        let Ok(mut overview) = observer.overview(focus.as_deref().map_or(Listed::All, Listed::Focus)) else { return };
        if state.node().managers().leader.is_none() {
            skep_monitor::leaderless::doubt_overview(&mut overview);
        }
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
    let chart = locked(&state.observer().metrics).history.chart(&series, span(&query), seconds());
    Ok(Json(Chart { start: chart.start, step: chart.step, points: chart.points }))
}

fn span(query: &Params) -> Span {
    match (query.flag("month"), query.flag("day")) {
        (true, _) => Span::Month,
        (false, true) => Span::Day,
        (false, false) => Span::Hour,
    }
}

async fn traffic(State(state): State<ServerState>, query: Params) -> Result<Json<TrafficChart>> {
    let series = RouteTraffic::series(&state.node().service_inspect(query.text("service"))?.id, query.text("route"));
    let chart = locked(&state.observer().metrics).history.chart(&series, span(&query), seconds());
    let points = chart.points.into_iter().map(|point| Some(RequestCounts::from_array(point?.to_array()))).collect();
    Ok(Json(TrafficChart { start: chart.start, step: chart.step, points }))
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

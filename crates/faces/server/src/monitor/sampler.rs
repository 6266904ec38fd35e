//! Every manager asks every node for samples and keeps its own history, so that a change of leader loses nothing. A
//! manager that starts reads its file. It fills its gaps from each other manager that it reaches anew.

use std::path::PathBuf;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::StreamExt;
use skep_model::NodeId;
use skep_model::node::NodeState;
use skep_model::settings::METRICS_ENABLED;
use skep_model::usage::{Sample, Usage};
use skep_os::file::{Durability, write_private};
use skep_os::{blocking, locked};
use skep_store::View;
use skep_telemetry::host::{Counters, Space};
use tokio::time::{Instant, sleep, timeout};

use crate::observed::seconds;
use crate::remote;
use crate::state::ServerState;

/// A sample wakes its node about 25 times.
const PERIOD: Duration = Duration::from_secs(60);
/// The period while somebody is watching.
const SHORT_PERIOD: Duration = Duration::from_secs(5);
/// The history is also saved when the daemon stops.
const SAVE_PERIOD: Duration = Duration::from_mins(30);
const PARALLEL_NODES: usize = 16;

pub(super) async fn run(state: ServerState) {
    // `None` until the history is loaded.
    let mut saved_at = None;
    let mut answering = Vec::new();
    let rounds = async {
        loop {
            let view = state.node().view().ok().filter(|view| view.settings().is_on(METRICS_ENABLED));
            if let Some(view) = view {
                match saved_at {
                    None => saved_at = Some(load(&state).await),
                    Some(at) if at + SAVE_PERIOD < Instant::now() => saved_at = Some(save(&state).await),
                    Some(_) => {}
                }
                answering = round(&state, &view, &answering).await;
                sleep(SHORT_PERIOD).await;
            } else if saved_at.take().is_some() {
                answering.clear();
                *locked(&state.observed().metrics) = Default::default();
            }
            let _ = timeout(PERIOD - SHORT_PERIOD, state.observed().wanted.notified()).await;
        }
    };
    state.stop().run_until_cancelled(rounds).await;
    if saved_at.is_some() {
        save(&state).await;
    }
}

/// Returns the nodes that have answered. `known` are those of the last round.
async fn round(state: &ServerState, view: &View, known: &[NodeId]) -> Vec<NodeId> {
    let (own, observed) = (&state.node().info().node_id, state.observed());
    let nodes: Vec<NodeId> =
        view.nodes().filter(|it| it.status.state != NodeState::Down).map(|it| it.id.clone()).collect();
    let ask = |node_id: NodeId| async move {
        let is_own = own.as_ref() == Some(&node_id);
        let sample = match is_own {
            true => sample(state.clone()).await,
            false => serde_json::from_slice(&fetch(state, &node_id, "/skep/metrics/sample").await?).ok()?,
        };
        locked(&observed.metrics).add(view, &node_id, &sample, seconds());
        if !is_own && !known.contains(&node_id) && view.node(&node_id)?.manager.is_some() {
            merge(state, fetch(state, &node_id, "/skep/metrics/history").await?);
        }
        Some(node_id)
    };
    let answers = futures_util::stream::iter(nodes).map(ask).buffer_unordered(PARALLEL_NODES);
    let answering = answers.filter_map(std::future::ready).collect().await;
    locked(&observed.metrics).expire(seconds());
    observed.sampled.send_replace(());
    answering
}

async fn fetch(state: &ServerState, node_id: &NodeId, path: &str) -> Option<Bytes> {
    let request = http::Request::get(path).body(Body::empty()).ok()?;
    let answer = async { remote::request_bytes(remote::connect(state, node_id).await?, request).await };
    answer.await.inspect_err(|error| tracing::debug!(%node_id, path, error.message, "a node sent no metrics")).ok()
}

/// Measures this host.
pub(crate) async fn sample(state: ServerState) -> Sample {
    blocking(move || {
        let containers = state.engine().sample_all().into_iter().map(|(record, it)| {
            let totals = Usage {
                cpu: it.cpu_total as f64 / 1e9,
                memory: it.working_set() as f64,
                disk: 0.0,
                received: it.networks.values().map(|it| it.rx_bytes as f64).sum(),
                sent: it.networks.values().map(|it| it.tx_bytes as f64).sum(),
                read: it.disk_bytes("read") as f64,
                written: it.disk_bytes("write") as f64,
            };
            (record.id.to_string(), totals)
        });
        let space = Space::of(&state.about().data_root);
        Sample {
            uptime: skep_os::clock::since_boot().as_secs_f64(),
            host: Counters::read().totals(&space),
            // The blocks reserved for root do not count, as in `df`.
            disk_size: space.used() + space.available,
            containers: containers.collect(),
        }
    })
    .await
}

fn file(state: &ServerState) -> PathBuf {
    state.about().data_root.join("usage-history")
}

fn merge(state: &ServerState, bytes: Bytes) {
    if locked(&state.observed().metrics).history.merge(&bytes).is_none() {
        tracing::warn!("ignoring a damaged history of usage");
    }
    drop(bytes);
    skep_os::memory::release_unused();
}

async fn load(state: &ServerState) -> Instant {
    if let Ok(bytes) = tokio::fs::read(file(state)).await {
        merge(state, bytes.into());
    }
    Instant::now()
}

async fn save(state: &ServerState) -> Instant {
    let (path, bytes) = (file(state), locked(&state.observed().metrics).history.to_bytes());
    if let Err(error) = blocking(move || write_private(&path, &bytes, Durability::Synced)).await {
        tracing::warn!(%error, "cannot save the history of usage");
    }
    Instant::now()
}

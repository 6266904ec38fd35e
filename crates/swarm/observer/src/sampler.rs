//! Collects samples of resource usage from the nodes, and keeps the history of these samples in a file.
//! [`skep_monitor::sampling`] decides which nodes to ask.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use bytes::Bytes;
use futures_util::StreamExt;
use skep_model::NodeId;
use skep_model::monitoring::signals::HostSaturation;
use skep_model::monitoring::usage::{Sample, Usage};
use skep_model::monitoring::verdict::HostQuestion;
use skep_monitor::Metrics;
use skep_monitor::sampling::{FileStep, PERIOD, Question, Round, SHORT_PERIOD, Sampler};
use skep_os::file::{Durability, write_private};
use skep_os::{blocking, locked};
use skep_store::View;
use skep_telemetry::host::{Counters, Space};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::boxed;
use crate::hosts::{Call, HostCall, PARALLEL_NODES};
use crate::observer::{Observer, seconds};

/// Route at which a node serves the result of [`sample`].
pub const SAMPLE_PATH: &str = "/skep/metrics/sample";
/// Route at which a manager serves its history.
pub const HISTORY_PATH: &str = "/skep/metrics/history";
/// Name of the history's file in the data root.
const FILE_NAME: &str = "usage-history";

/// Takes samples until `stop`, and then saves their history.
#[boxed]
pub async fn take_samples(observer: &Observer, fetch: &Call, stop: &CancellationToken) {
    let mut sampler = Sampler::default();
    let rounds = async {
        loop {
            round(observer, fetch, &mut sampler).await;
            if sampler.is_on() {
                sleep(SHORT_PERIOD).await;
            }
            let _ = timeout(PERIOD - SHORT_PERIOD, observer.wanted.notified()).await;
        }
    };
    stop.run_until_cancelled(rounds).await;
    if sampler.is_on() {
        save(observer).await;
    }
}

async fn round(observer: &Observer, fetch: &Call, sampler: &mut Sampler) {
    let view = observer.node.view().ok();
    let own = observer.node.info().node_id;
    let manager = view.as_ref().zip(own.as_ref());
    match (sampler.round(manager, skep_os::clock::since_boot()), manager) {
        (Round::Ask(file, questions), Some((view, _))) => {
            match file {
                Some(FileStep::Load) => load(observer).await,
                Some(FileStep::Save) => save(observer).await,
                None => {}
            }
            let asked = futures_util::stream::iter(questions).map(|question| ask(observer, fetch, view, question));
            let answering: BTreeSet<NodeId> =
                asked.buffer_unordered(PARALLEL_NODES).filter_map(std::future::ready).collect().await;
            sampler.answered(answering);
            locked(&observer.metrics).end_round(view, seconds());
            observer.sampled.send_replace(());
        }
        (Round::Forget, _) => *locked(&observer.metrics) = Metrics::default(),
        (Round::Skip | Round::Ask(..), _) => {}
    }
}

/// Returns the node's id if it has answered.
async fn ask(observer: &Observer, fetch: &Call, view: &View, question: Question) -> Option<NodeId> {
    let Question { node_id, wants_history } = question;
    let sample = sample_of(observer, fetch, &node_id).await?;
    locked(&observer.metrics).add(view, &node_id, &sample, seconds());
    if wants_history {
        merge(observer, fetch(HostCall::new(&node_id, HISTORY_PATH)).await.ok()?);
    }
    Some(node_id)
}

/// Measures any node. Returns `None` if the node does not answer.
pub(crate) async fn sample_of(observer: &Observer, fetch: &Call, node_id: &NodeId) -> Option<Sample> {
    if observer.node.info().node_id.as_ref() == Some(node_id) {
        return Some(sample(observer).await);
    }
    serde_json::from_slice(&fetch(HostCall::new(node_id, SAMPLE_PATH)).await.ok()?).ok()
}

/// Measures this host.
#[boxed]
pub async fn sample(observer: &Observer) -> Sample {
    let node = observer.node.clone();
    let data_root = observer.data_root.clone();
    blocking(move || {
        let readings = node.engine().sample_all();
        let container_saturation =
            readings.iter().map(|(record, stats)| (record.id.to_string(), node.engine().saturation(record, stats)));
        let containers = readings.iter().map(|(record, stats)| {
            let totals = Usage {
                cpu: stats.cpu_total as f64 / 1e9,
                memory: stats.working_set() as f64,
                disk: 0.0,
                received: stats.networks.values().map(|link| link.rx_bytes as f64).sum(),
                sent: stats.networks.values().map(|link| link.tx_bytes as f64).sum(),
                read: stats.disk_bytes("read") as f64,
                written: stats.disk_bytes("write") as f64,
            };
            (record.id.to_string(), totals)
        });
        let space = Space::of(&data_root);
        let (lookups, failed_lookups) = node.net().lookups();
        Sample {
            saturation: HostSaturation { lookups, failed_lookups, ..skep_telemetry::host::saturation(&data_root) },
            container_saturation: container_saturation.collect(),
            unknown_names: node.net().unknown_names(),
            uptime: skep_os::clock::since_boot().as_secs_f64(),
            host: Counters::read().totals(&space),
            // The blocks reserved for root do not count, as in `df`.
            disk_size: space.used() + space.available,
            paths: node.net().paths(),
            containers: containers.collect(),
            routers: node.answer(&HostQuestion { counts: true, ..HostQuestion::default() }).routers.unwrap_or_default(),
        }
    })
    .await
}

fn merge(observer: &Observer, history: Bytes) {
    if locked(&observer.metrics).history.merge(&history).is_none() {
        tracing::warn!("ignoring a damaged history of usage");
    }
    drop(history);
    skep_os::memory::release_unused();
}

async fn load(observer: &Observer) {
    match tokio::fs::read(observer.data_root.join(FILE_NAME)).await {
        Ok(history) => merge(observer, history.into()),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(%error, "cannot read the history of usage"),
    }
}

async fn save(observer: &Observer) {
    let path = observer.data_root.join(FILE_NAME);
    let history = locked(&observer.metrics).history.to_bytes();
    if let Err(error) = blocking(move || write_private(&path, &history, Durability::Synced)).await {
        tracing::warn!(%error, "cannot save the history of usage");
    }
}

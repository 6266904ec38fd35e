//! Serves the reads of the Kubernetes API: get, list, and the resource usage of pods and nodes.

use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use skep_kube::serving::listing::{self, Page};
use skep_kube::serving::metrics::{self, Rates};
use skep_kube::serving::query::Query;
use skep_kube::serving::shape::Shape;
use skep_kube::serving::target::{Operation, Target};
use skep_kubeapi::Status;
use skep_model::admin::settings::METRICS_ENABLED;
use skep_os::clock::now;
use skep_os::locked;

use super::answer::{self, JSON, Result};
use super::client::Client;
use super::face::Face;

/// Time to wait for new samples, after which the last ones are shown.
const SAMPLE_TIMEOUT: Duration = Duration::from_millis(300);
/// The objects of a list take many times the memory of its text, and the allocator would keep that for each thread.
const LARGE_ANSWER_BYTES: usize = 512 << 10;

/// A body whose request counts for the client until it is sent, so that unread answers cannot pile up without limit.
struct Counted {
    text: String,
    _client: Client,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

pub(super) async fn objects(
    face: &Face,
    client: Client,
    target: Target,
    query: &Query,
    shape: Shape,
) -> Result<Response> {
    let page = Page::parse(query)?;
    let asked = query.version()?.map(|version| version / 2);
    let view = match page.index().or(asked.filter(|_| query.text("resourceVersionMatch") == "Exact")) {
        Some(index) => face.view_at(index).await?,
        None => face.view_from(asked.unwrap_or(0)).await?,
    };
    let log = face.changes.clone();
    let read = move || {
        let answer = match target.operation {
            Operation::Get => listing::get(&view, &log, &target, shape, now())?,
            _ => listing::list(&view, &log, &target, &page, shape, now()),
        };
        let text = answer.to_string();
        drop(answer);
        if text.len() > LARGE_ANSWER_BYTES {
            skep_os::memory::release_unused();
        }
        let body = Body::from(Bytes::from_owner(Counted { text, _client: client }));
        Ok(([("content-type", JSON)], body).into_response())
    };
    face.compute(read).await
}

pub(super) async fn usage(face: &Face, target: Target) -> Result<Response> {
    let view = face.view()?;
    if !view.settings().is_on(METRICS_ENABLED) {
        let text = "managers take no samples: run `skep settings set metrics.enabled=true`";
        return Err(Status::new(503, "ServiceUnavailable", text));
    }
    let mut sampled = face.state.observer().sampled.subscribe();
    face.state.observer().wanted.notify_one();
    let _ = tokio::time::timeout(SAMPLE_TIMEOUT, sampled.changed()).await;
    let state = face.state.clone();
    let read = move || {
        let samples = locked(&state.observer().metrics);
        let rates = view.nodes().flat_map(|node| samples.current(&node.id));
        let rates: Rates = rates.map(|(id, usage)| (id.clone(), usage)).collect();
        drop(samples);
        Ok(answer::json(200, &metrics::answer(&view, &target, &rates, now())?))
    };
    face.compute(read).await
}

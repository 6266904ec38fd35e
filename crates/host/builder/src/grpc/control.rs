//! BuildKit's gRPC service `Control`. It exports the outputs of a build, streams its progress, and reports the cache's
//! disk usage.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use hyper_util::rt::TokioIo;
use skep_os::locked;
use tokio_util::io::{ReaderStream, StreamReader};
use tonic::Status;

use super::{Replies, Service, Solve};
use crate::cache::{self, Prune, Usage};
use crate::error::unsupported;
use crate::job::Content;
use crate::session::ARRIVAL_DEADLINE;
use crate::wire::{decode, encode, proto};

impl Service {
    pub(super) async fn export(&self, request: proto::SolveRequest) -> Result<proto::SolveResponse, Status> {
        let solve = self.solve(&request.id);
        solve.request.set(request.clone()).map_err(|_| Status::already_exists("a build with this id exists"))?;
        let _ends = solve.ended.clone().drop_guard();
        let kept = solve.clone();
        tokio::spawn(async move {
            kept.ended.cancelled().await;
            locked(&kept.results).clear();
            // `Control/Status` of a short build may still be on its way.
            tokio::time::sleep(ARRIVAL_DEADLINE).await;
        });
        let outputs = request.outputs();

        let outcome = self.outcome(&solve, request).await?;
        let mut builder = None;
        let mut images = Vec::new();
        for result in outcome.single.iter().chain(outcome.by_platform.iter().flat_map(|all| all.refs.values())) {
            if let Ok((job, Content::Layers(image))) = solve.result(&result.id) {
                builder = Some(job);
                images.push(image);
            }
        }
        let Some(job) = builder else { return Ok(proto::SolveResponse::default()) };
        Ok(proto::SolveResponse { exported: outputs.write(&job, images).await? })
    }

    /// Returns the result to export. If the request names a frontend, this runs the build. buildx names none: it builds
    /// through `LLBBridge/Solve`, and this waits for its `LLBBridge/Return`.
    async fn outcome(&self, solve: &Solve, request: proto::SolveRequest) -> Result<proto::Outcome, Status> {
        let builds_graph = request.builds_graph();
        let proto::SolveRequest { frontend, attributes, .. } = request;
        if builds_graph {
            return Err(unsupported("building from LLB instead of a Dockerfile").into());
        } else if !frontend.is_empty() {
            return self.build(solve, proto::FrontendRequest { frontend, attributes, ..Default::default() }).await;
        }
        let proto::ReturnRequest { outcome, error } = solve.returned.wait().await.clone();
        error.map_or(Ok(outcome.unwrap_or_default()), |error| Err(error.into()))
    }

    pub(super) async fn status(&self, build: proto::Id) -> Result<Replies, Status> {
        let solve = self.solve(&build.id);
        solve.request().await?;
        let events =
            locked(&solve.events).take().ok_or_else(|| Status::already_exists("another call reads the progress"))?;
        let events = stream::unfold((events, solve.ended.clone()), |(mut events, ended)| async move {
            let event = ended.run_until_cancelled(events.recv()).await.flatten().or_else(|| events.try_recv().ok())?;
            Some((event, (events, ended)))
        });
        Ok(events.flat_map(|event| stream::iter(event.into_status())).map(|update| Ok(encode(&update))).boxed())
    }

    /// Serves a session that is tunnelled through a gRPC call. `docker buildx bake` opens one for a directory that
    /// several targets use.
    pub(super) fn session(&self, id: String, shared_key: String, messages: tonic::Streaming<Bytes>) -> Replies {
        let incoming = messages
            .map(|message| message.and_then(decode).map(|proto::Data { data }| data).map_err(std::io::Error::other));
        let (writer, outgoing) = tokio::io::duplex(64 << 10);
        let host = self.host.clone();
        let connection = Box::new(TokioIo::new(tokio::io::join(StreamReader::new(incoming), writer)));
        tokio::spawn(async move { host.sessions.serve(id, shared_key, connection).await });
        ReaderStream::new(outgoing).map(|data| Ok(encode(&proto::Data { data: data? }))).boxed()
    }

    pub(super) async fn usage(&self, request: proto::UsageRequest) -> Result<proto::UsageResponse, Status> {
        self.host.require_admin("listing the build cache")?;
        let cache = self.host.cache.clone();
        let wanted = selection(&request.filters, request.unused_nanos);
        let mut records = Vec::new();
        for row in skep_os::blocking(move || cache.usage()).await {
            records.extend(wanted.matches(&row)?.then(|| record(row)));
        }
        Ok(proto::UsageResponse { records })
    }

    pub(super) async fn prune(&self, request: proto::PruneRequest) -> Result<Replies, Status> {
        self.host.require_admin("pruning the build cache")?;
        let proto::PruneRequest { filters, all, unused_nanos, reserved_bytes, max_bytes, min_free_bytes } = request;
        let prune = Prune { all, reserved_bytes, max_bytes, min_free_bytes, ..selection(&filters, unused_nanos) };
        let removed = self.host.cache.clone().prune(prune).await?;
        Ok(stream::iter(removed).map(|row| Ok(encode(&record(row)))).boxed())
    }
}

fn selection(filters: &[String], unused_nanos: u64) -> Prune {
    let filters = filters.iter().flat_map(|all| all.split_terminator(',')).map(str::to_owned).collect();
    Prune { filters, unused_for: Duration::from_nanos(unused_nanos), ..Prune::default() }
}

fn record(row: Usage) -> proto::UsageRecord {
    proto::UsageRecord {
        mutable: row.kind != cache::STEP,
        id: row.id,
        in_use: row.is_in_use,
        bytes: row.bytes,
        created: Some(row.created.into()),
        last_used: Some(row.last_used.into()),
        uses: row.uses,
        description: row.description,
        kind: row.kind,
        shared: row.is_shared,
    }
}

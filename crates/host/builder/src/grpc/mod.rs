//! BuildKit's gRPC API, as far as buildx and compose use it.
//!
//! A client makes four calls for one build, and the calls overlap. `Control/Solve` names the build's outputs, and stays
//! open until the build ends. Meanwhile `Control/Status` streams the progress, and `LLBBridge/Solve` runs the build.
//! Finally `LLBBridge/Return` names the result, which `Control/Solve` then exports.

mod control;
mod gateway;
mod llb;
mod questions;
#[cfg(test)]
mod tests;
mod worker;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, Weak};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioExecutor;
use serde_json::{Value, json};
use skep_build::Lines;
use skep_os::locked;
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use crate::error::{BuildError, SourceFile};
use crate::export::Outputs;
use crate::job::{Content, Host, Job};
use crate::progress::{Events, Progress};
use crate::session::ARRIVAL_DEADLINE;
use crate::wire::{Raw, decode, encode, proto};

type Replies = BoxStream<'static, Result<Bytes, Status>>;

/// The state that the calls of one build share.
struct Solve {
    request: SetOnce<proto::SolveRequest>,
    progress: Progress,
    events: Mutex<Option<Events>>,
    /// Results of `LLBBridge/Solve`. A client names one by its position.
    results: Mutex<Vec<(Arc<Job>, Content)>>,
    returned: SetOnce<proto::ReturnRequest>,
    ended: CancellationToken,
}

impl Solve {
    async fn request(&self) -> Result<&proto::SolveRequest, Status> {
        tokio::time::timeout(ARRIVAL_DEADLINE, self.request.wait())
            .await
            .map_err(|_| Status::not_found("no such build"))
    }

    fn result(&self, id: &str) -> Result<(Arc<Job>, Content), Status> {
        let found = id.parse().ok().and_then(|position: usize| locked(&self.results).get(position).cloned());
        found.ok_or_else(|| Status::not_found(format!("no such result: {id}")))
    }
}

pub(crate) struct Service {
    host: Arc<Host>,
    solves: Mutex<BTreeMap<String, Weak<Solve>>>,
}

impl Service {
    pub(crate) fn new(host: Arc<Host>) -> Self {
        Self { host, solves: Mutex::default() }
    }

    pub(crate) async fn serve(self: Arc<Self>, connection: Upgraded) -> hyper::Result<()> {
        let answer = hyper::service::service_fn(move |request| self.clone().answer(request).map(Ok::<_, Infallible>));
        let mut server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        // The calls of a build wait for each other, and bake runs any number of builds on one connection.
        server.max_concurrent_streams(None).serve_connection(connection, answer).await
    }

    pub(crate) async fn answer(self: Arc<Self>, request: http::Request<Incoming>) -> http::Response<tonic::body::Body> {
        let path = request.uri().path().to_owned();
        let call = tower::service_fn(move |request| self.clone().call(path.clone(), request).boxed());
        // On the wire, a unary call is a stream of one message each way.
        tonic::server::Grpc::new(Raw).streaming(call, request).await
    }

    async fn call(
        self: Arc<Self>,
        path: String,
        request: tonic::Request<tonic::Streaming<Bytes>>,
    ) -> Result<tonic::Response<Replies>, Status> {
        let (metadata, _, mut messages) = request.into_parts();
        let text = |name| {
            metadata.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).unwrap_or_default()
        };
        if path.ends_with(".Control/Session") {
            let id = text("x-docker-expose-session-uuid");
            let shared_key = text("x-docker-expose-session-sharedkey");
            return Ok(self.session(id, shared_key, messages).into());
        }
        let body = messages.message().await?.unwrap_or_default();
        // A call whose request has not been read to its end is reset after the reply.
        messages.trailers().await?;
        let solve = || self.solve(&text("buildkit-controlapi-buildid"));
        let worker = || worker::describe(&self.host.config.host_gateways);
        let reply = match path.trim_start_matches("/moby.buildkit.v1.").trim_start_matches("frontend.") {
            "Control/Solve" => encode(&self.export(decode(body)?).boxed().await?),
            "Control/Status" => return self.status(decode(body)?).await.map(Into::into),
            "Control/ListWorkers" => encode(&proto::Workers { workers: vec![worker()] }),
            "Control/Info" => encode(&proto::Info { version: worker().version }),
            "Control/DiskUsage" => encode(&self.usage(decode(body)?).await?),
            "Control/Prune" => return self.prune(decode(body)?).await.map(Into::into),
            "LLBBridge/Ping" => encode(&worker::capabilities(worker())),
            "LLBBridge/Solve" => {
                encode(&proto::FrontendResponse { outcome: Some(self.build(&solve(), decode(body)?).await?) })
            }
            // Every result is complete when the client gets it.
            "LLBBridge/Evaluate" => Bytes::new(),
            "LLBBridge/ReadFile" => encode(&proto::Data { data: solve().read_file(decode(body)?).await? }),
            "LLBBridge/StatFile" => {
                let size = solve().read_file(decode(body)?).await?.len() as u64;
                encode(&proto::StatResponse { stat: Some(proto::Stat { size, mode: 0o644, ..Default::default() }) })
            }
            "LLBBridge/Return" => {
                let solve = solve();
                solve.request().await?;
                let _ = solve.returned.set(decode(body)?);
                Bytes::new()
            }
            _ => return Err(Status::unimplemented(format!("{path} is not supported"))),
        };
        Ok(stream::iter([Ok(reply)]).boxed().into())
    }

    /// Returns the state of a build, and creates it for whichever of the build's calls arrives first.
    fn solve(&self, id: &str) -> Arc<Solve> {
        let mut solves = locked(&self.solves);
        solves.retain(|_, solve| solve.strong_count() > 0);
        solves.get(id).and_then(Weak::upgrade).unwrap_or_else(|| {
            let (progress, events) = Progress::channel();
            let solve = Arc::new(Solve {
                request: SetOnce::new(),
                progress,
                events: Mutex::new(Some(events)),
                results: Mutex::default(),
                returned: SetOnce::new(),
                ended: CancellationToken::new(),
            });
            solves.insert(id.to_owned(), Arc::downgrade(&solve));
            solve
        })
    }
}

fn source_json(file: &SourceFile) -> Value {
    json!({ "filename": file.name, "language": "Dockerfile", "data": BASE64_STANDARD.encode(&file.text) })
}

fn ranges_json(lines: &Lines) -> Value {
    json!([{ "start": { "line": lines.start() }, "end": { "line": lines.end() } }])
}

impl From<proto::RpcStatus> for Status {
    fn from(status: proto::RpcStatus) -> Self {
        Self::with_details(status.code.into(), &status.message, encode(&status))
    }
}

/// Attaches the Dockerfile and the faulty lines as a detail of the status, so that the client prints them.
impl From<BuildError> for Status {
    fn from(error: BuildError) -> Self {
        let detail = error.place.map(|(file, lines)| proto::RpcDetail {
            type_url: "github.com/moby/buildkit/errdefs.Source+json".to_owned(),
            value: json!({ "info": source_json(&file), "ranges": ranges_json(&lines) }).to_string().into(),
        });
        proto::RpcStatus { code: Code::Unknown.into(), message: error.message, details: detail.into_iter().collect() }
            .into()
    }
}

impl proto::SolveRequest {
    /// Returns whether the client asks for a graph in LLB. An empty one counts, too: no `LLBBridge/Return` follows it.
    fn builds_graph(&self) -> bool {
        self.definition.as_ref().is_some_and(|graph| !graph.operations.is_empty() || self.frontend.is_empty())
    }

    fn outputs(&self) -> Outputs {
        let mut results = self.outputs.clone();
        if results.is_empty() && !self.output_kind.is_empty() {
            results
                .push(proto::Location { kind: self.output_kind.clone(), attributes: self.output_attributes.clone() });
        }
        let enabled = self.attributes.iter().filter(|(_, value)| !value.contains("disabled=true"));
        let attestations =
            enabled.filter_map(|(key, value)| Some((key.strip_prefix("attest:")?.to_owned(), value.clone())));
        Outputs {
            results,
            caches: self.cache.clone().unwrap_or_default().exports,
            attestations: attestations.collect(),
        }
    }
}

//! Serves the writes of the Kubernetes API: create, update, patch and delete. Each write is computed from the newest
//! state of the swarm and submitted to access control. If another write came first, it is computed again.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use http::Request;
use http_body_util::Limited;
use serde_json::json;
use skep_access::Intent;
use skep_kube::json::Json;
use skep_kube::serving::listing;
use skep_kube::serving::query::Query;
use skep_kube::serving::target::{Operation, Target};
use skep_kube::serving::upload::Upload;
use skep_kube::verbs::{self, Outcome};
use skep_kubeapi::Status;
use skep_node::{NodeError, audit};
use skep_os::clock::now;
use skep_store::Refused;
use skep_store::View;
use tokio::time::{Instant, timeout_at};

use super::answer::{self, Result, status_of};
use super::client::Client;
use super::face::{Face, interrupted, off_thread};
use crate::extract::{header, read_body};

/// Kubernetes has the same limit.
const MAX_BODY_BYTES: usize = 3 << 20;
/// Time in which a write must get its turn, on this manager and among all managers.
const TURN_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn serve(
    face: Arc<Face>,
    client: Client,
    target: Target,
    query: &Query,
    request: Request<Body>,
) -> Result<Response> {
    let (head, body) = request.into_parts();
    let body = client.ticket.count_body(Body::new(Limited::new(body, MAX_BODY_BYTES))).map_err(status_of)?;
    let body = read_body(body).await.map_err(status_of)?;
    let line = format!("{} {}", head.method, head.uri.path());
    let (query, user) = (query.clone(), client.user.clone());
    let decode = move || {
        let [content_type, user_agent] = ["content-type", "user-agent"].map(|name| header(&head.headers, name));
        let upload = Upload { query: &query, content_type, user_agent, body: &body };
        let request = upload.request(&target, user)?;
        Ok((upload.is_dry_run(&request)?, request, target))
    };
    let (is_dry_run, request, target) = face.compute(decode).await?;
    if target.subresource == "token" {
        client.audit(&face, &line).await?;
    }
    let who = client.who();
    let writer = Writer { face: face.clone(), client, line, is_dry_run };
    let written = Box::pin(async move {
        match target.operation {
            Operation::DeleteCollection => writer.delete_all(target, request).await,
            _ => writer.answer(request).await,
        }
    });
    // A write runs to its end and to its audit line, also if the client disconnects.
    face.state.work().spawn(audit::by(who, written)).await.map_err(interrupted)?
}

pub(super) fn is_overtaken(error: &NodeError) -> bool {
    matches!(error, NodeError::Store(Refused::OutOfSequence))
}

fn is_name_taken(error: &NodeError) -> bool {
    matches!(error, NodeError::Store(Refused::NameConflict(_)))
}

struct Writer {
    face: Arc<Face>,
    client: Client,
    /// Method and path.
    line: String,
    is_dry_run: bool,
}

impl Writer {
    async fn answer(&self, request: verbs::Request) -> Result<Response> {
        if let Some(index) = request.seen_index() {
            // The client may have read on a manager that is ahead. A version that never comes is a conflict.
            let _ = self.face.view_from(index).await;
        }
        let (resource, is_dry_run, log) = (request.resource, self.is_dry_run, self.face.changes.clone());
        let (outcome, view) = self.write(request).await?;
        off_thread(move || {
            let mut object = if is_dry_run { outcome.object.clone() } else { outcome.answer(&view) };
            if object["metadata"]["resourceVersion"].is_string() {
                log.stamp(&view, resource, std::slice::from_mut(&mut object));
            }
            let response = answer::json(outcome.code, &object);
            Ok(answer::with_warnings(response, &outcome.warnings))
        })
        .await
    }

    /// Deletes one object after the other. One that is forbidden, such as a config of Docker, does not keep the rest.
    async fn delete_all(&self, target: Target, request: verbs::Request) -> Result<Response> {
        let view = self.face.view()?;
        let select =
            move || Ok(Vec::from_iter(listing::selected(&view, &target).iter().map(|object| object.name().to_owned())));
        let mut refusal = None;
        for name in self.face.compute(select).await? {
            match self.write(verbs::Request { name, ..request.clone() }).await {
                Err(status) if status.code() == 403 => refusal = Some(status),
                Err(status) if status.code() != 404 => return Err(status),
                _ => {}
            }
        }
        let success = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success"});
        refusal.map_or_else(|| Ok(answer::json(200, &success)), Err)
    }

    /// Also returns the View right after the write, so that a watch from the answer misses nothing.
    async fn write(&self, mut request: verbs::Request) -> Result<(Outcome, View)> {
        let face = &self.face;
        let resource = request.resource;
        let deadline = Instant::now() + TURN_TIMEOUT;
        let busy = || Status::new(429, "TooManyRequests", "too many other writes came first: try again later");
        let only_reads = self.is_dry_run || resource.is_review();
        let _turn = match only_reads {
            true => None,
            false => Some(timeout_at(deadline, face.turn_to_write.lock()).await.map_err(|_| busy())?),
        };
        let mut must_pay = !only_reads;
        // A name that is still taken on a newer View is a real conflict.
        let mut doubts_name = true;
        let mut view = face.view()?;
        while Instant::now() < deadline {
            if !self.client.is_current(&view) {
                return Err(Status::new(401, "Unauthorized", "the token has ended during the request"));
            }
            let index = view.index();
            request.now = now();
            request.random = rand::random();
            let seen = view.clone();
            let decide = move || Ok((verbs::decide(&seen, &request)?, request));
            let mut outcome;
            (outcome, request) = if only_reads { face.compute(decide).await? } else { off_thread(decide).await? };
            let Some(intent) = outcome.intent.take() else { return Ok((outcome, view)) };
            let is_routine = matches!(&intent, Intent::WriteObjects(write) if write.is_routine());
            if !is_routine && std::mem::take(&mut must_pay) {
                self.client.limit_audit_rate(&self.line)?;
            }
            let caller = request.user.caller();
            let written = match only_reads {
                true => face.node().dry_run(&caller, &intent).await,
                false => face.node().write(&caller, intent).await,
            };
            view = match written {
                Ok(reply) => {
                    outcome.warnings.extend(reply.warnings);
                    let after = if only_reads { Some(view) } else { face.changes.view_after_write(index) };
                    return Ok((outcome, after.map_or_else(|| face.view(), Ok)?));
                }
                Err(NodeError::Forbidden(why)) => return Err(Status::forbidden(resource, outcome.object.name(), &why)),
                Err(error) if is_overtaken(&error) || (is_name_taken(&error) && std::mem::take(&mut doubts_name)) => {
                    face.view_from(index + 1).await.map_err(|_| status_of(error))?
                }
                Err(error) => return Err(status_of(error)),
            };
        }
        Err(busy())
    }
}

//! Authenticates and authorizes a request, and passes it to the handler of its operation.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use http::Method;
use percent_encoding::percent_decode_str;
use skep_access::kubernetes::authorize;
use skep_kube::serving::metrics;
use skep_kube::serving::query::Query;
use skep_kube::serving::shape::Shape;
use skep_kube::serving::target::{Operation, Target, unknown_path, wrong_method};
use skep_kubeapi::{Status, discovery};
use tokio_util::sync::CancellationToken;

use super::answer::Result;
use super::client::Client;
use super::face::Face;
use super::{containers, reads, watches, writes};
use crate::extract::{Params, header};

/// Cancels `probation` if the request has a valid token.
pub(super) async fn answer(
    face: Arc<Face>,
    request: Request,
    peer: IpAddr,
    probation: &CancellationToken,
) -> Result<Response> {
    let view = face.view()?;
    let path = percent_decode_str(request.uri().path()).decode_utf8_lossy().into_owned();
    // Load balancers ask for these without a token.
    match path.as_str() {
        "/readyz" if face.node().managers().leader.is_none() => {
            return Err(Status::new(503, "ServiceUnavailable", "the swarm has no leader"));
        }
        "/healthz" | "/livez" | "/readyz" => return Ok("ok".into_response()),
        _ => {}
    }
    let client = Client::identify(&face, &view, request.headers(), peer)?;
    probation.cancel();
    let query = Query(Params::of(request.uri()).0);
    let Some(target) = Target::parse(request.method().as_str(), &path, &query)? else {
        return if request.method() == Method::GET { discover(&face, path).await } else { Err(wrong_method()) };
    };
    if request.headers().keys().any(|name| name.as_str().starts_with("impersonate-")) {
        let text = "skep does not impersonate: use a token from `skep kubeconfig --role` or `kubectl create token`";
        return Err(Status::new(403, "Forbidden", text));
    }
    authorize(&view, &client.user, &target.action()).map_err(|reason| {
        tracing::info!(reason = format!("{reason:.1000}"), "request refused");
        Status::forbidden(target.resource, &target.name, &reason)
    })?;
    let shape = Shape::negotiate(header(request.headers(), "accept"), &query);
    let is_metrics = target.resource.group == metrics::GROUP;
    let handled = match target.operation {
        Operation::Get | Operation::List if is_metrics => reads::usage(&face, target).boxed(),
        _ if is_metrics => return Err(wrong_method()),
        Operation::Get | Operation::List => reads::objects(&face, client, target, &query, shape?).boxed(),
        Operation::Watch => return watches::start(face, client, target, &query, shape?),
        Operation::Log | Operation::Connect => containers::reach(&face, client, target, &query, request).boxed(),
        Operation::Create | Operation::Update | Operation::Patch | Operation::Delete | Operation::DeleteCollection => {
            writes::serve(face.clone(), client, target, &query, request).boxed()
        }
    };
    handled.await
}

async fn discover(face: &Face, path: String) -> Result<Response> {
    let answer = move || {
        let (content_type, bytes) = discovery::answer(path.trim_end_matches('/')).ok_or_else(unknown_path)?;
        Ok(([("content-type", content_type)], bytes).into_response())
    };
    face.compute(answer).await
}

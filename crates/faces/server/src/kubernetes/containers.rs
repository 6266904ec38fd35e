//! The manager's side of logs, exec, attach and port-forward: it checks the request, and joins the client with the
//! container's host.

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::{FutureExt, StreamExt};
use http::{HeaderMap, StatusCode};
use skep_api::ErrorResponse;
use skep_kube::serving::containers::{check_access, errand};
use skep_kube::serving::query::Query;
use skep_kube::serving::target::{Operation, Target};
use skep_os::clock::now;

use super::answer::{Result, status_of};
use super::client::Client;
use super::face::Face;
use super::on_host;
use crate::error::ApiError;
use crate::remote;

const MAX_ERROR_BYTES: usize = 64 << 10;

pub(super) async fn reach(
    face: &Face,
    client: Client,
    target: Target,
    query: &Query,
    request: Request,
) -> Result<Response> {
    let (head, _) = request.into_parts();
    let view = face.view()?;
    let errand = errand(&view, &target, query, now())?;
    check_access(&view, &client.user, &target, &errand.task)?;
    if target.operation == Operation::Connect {
        client.audit(face, &format!("{} {}", head.method, head.uri.path())).await?;
    }
    let mut onward = on_host::request(&errand.container_id, &errand.order).map_err(status_of)?;
    onward.headers_mut().extend(handshake_of(&head.headers));
    *onward.extensions_mut() = head.extensions;

    let lapse = client.lapse(face, target.action()).shared();
    let host = remote::connect(&face.state, &errand.node_id).await.map_err(status_of)?;
    let response = remote::relay(&face.state, host, onward, lapse.clone().boxed()).await;
    let lost = |error| status_of(remote::connection_lost(&errand.node_id, &error));
    let (head, body) = response.map_err(lost)?.into_parts();
    match head.status {
        StatusCode::SWITCHING_PROTOCOLS => Ok((head.status, handshake_of(&head.headers)).into_response()),
        StatusCode::OK => {
            let log = Body::from_stream(body.into_data_stream().take_until(lapse));
            Ok(([("content-type", "text/plain")], log).into_response())
        }
        status => {
            let body = to_bytes(body, MAX_ERROR_BYTES).await.ok();
            let error = body.and_then(|body| serde_json::from_slice::<ErrorResponse>(&body).ok());
            let message = error.map_or_else(|| format!("the pod's host answered {status}"), |error| error.message);
            Err(status_of(ApiError::new(status, message)))
        }
    }
}

/// Only these headers pass in either direction. Above all, a worker never gets the client's token.
fn handshake_of(headers: &HeaderMap) -> HeaderMap {
    const NAMES: [&str; 6] = [
        "connection",
        "upgrade",
        "sec-websocket-accept",
        "sec-websocket-key",
        "sec-websocket-protocol",
        "x-stream-protocol-version",
    ];
    let passed = headers.iter().filter(|(name, _)| NAMES.contains(&name.as_str()));
    passed.map(|(name, value)| (name.clone(), value.clone())).collect()
}

//! Forwards an API request to another node if the request concerns a task's container on that node, or if its path
//! begins with `/skep/nodes/NODE`. The node answers as if it had been asked directly.
//!
//! A route's [`Forward`] says which requests go to another node, and which requests a node accepts from a manager.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, Request, Response, StatusCode};
use bytes::Bytes;
use futures_util::future::{BoxFuture, select};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use skep_api::ApiVersion;
use skep_api::container::CreatedExec;
use skep_model::NodeId;
use skep_os::locked;

use crate::auth::Caller;
use crate::error::{ApiError, Result};
use crate::extract::{set_object, set_path};
use crate::route::{Forward, Need, Route};
use crate::stack_images::ImageCaller;
use crate::state::ServerState;

/// An HTTP connection to a node's API.
pub(crate) type NodeApi = hyper::client::conn::http1::SendRequest<Body>;

fn connection_lost(node_id: &NodeId, error: &hyper::Error) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("lost the connection to node {node_id}: {error}"))
}

pub(crate) async fn connect(state: &ServerState, node_id: &NodeId) -> Result<NodeApi> {
    handshake(state.node().reach(node_id).await?).await.map_err(|error| connection_lost(node_id, &error))
}

/// Sends one request to a node on a new connection. Returns the response with any status, and has no time limit.
pub(crate) async fn request(state: &ServerState, node_id: &NodeId, request: Request<Body>) -> Result<Response<Body>> {
    let response = connect(state, node_id).await?.send_request(request).await;
    Ok(response.map_err(|error| connection_lost(node_id, &error))?.map(Body::new))
}

/// Builds a POST request with a JSON body, for another node.
pub(crate) fn json_post(path: &str, body: &impl Serialize) -> Result<Request<Body>> {
    let body = serde_json::to_vec(body).map_err(|error| ApiError::internal(error.to_string()))?;
    let head = Request::post(path).header("host", "skep").header("content-type", "application/json");
    head.body(Body::from(body)).map_err(|error| ApiError::internal(error.to_string()))
}

pub(crate) async fn handshake(connection: tokio::io::DuplexStream) -> hyper::Result<NodeApi> {
    let (sender, driver) = hyper::client::conn::http1::handshake(TokioIo::new(connection)).await?;
    tokio::spawn(async move {
        if let Err(error) = driver.with_upgrades().await {
            tracing::debug!(%error, "a connection to another node's API ended");
        }
    });
    Ok(sender)
}

/// The largest response is a full history of usage.
const MAX_RESPONSE_BYTES: usize = 32 << 20;
/// Time limit for a node's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

fn unavailable(what: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, what)
}

/// Sends a request and decodes the response.
pub(crate) async fn request_json<T: DeserializeOwned>(connection: NodeApi, request: Request<Body>) -> Result<T> {
    serde_json::from_slice(&request_bytes(connection, request).await?)
        .map_err(|error| unavailable(format!("its answer is invalid: {error}")))
}

/// Returns the function by which the crate `observer` calls other nodes.
pub(crate) fn calls(state: &ServerState) -> Arc<skep_observer::Call> {
    let state = state.clone();
    Arc::new(move |call| {
        let state = state.clone();
        Box::pin(async move { make_call(&state, call).await.map_err(|error| error.message) })
    })
}

async fn make_call(state: &ServerState, call: skep_observer::HostCall) -> Result<Bytes> {
    let head = if call.body.is_some() {
        Request::post(call.path).header("content-type", "application/json")
    } else {
        Request::get(call.path)
    };
    let request =
        head.body(Body::from(call.body.unwrap_or_default())).map_err(|error| ApiError::internal(error.to_string()))?;
    request_within(call.limit, connect(state, &call.node).await?, request).await
}

pub(crate) async fn request_bytes(connection: NodeApi, request: Request<Body>) -> Result<Bytes> {
    request_within(RESPONSE_TIMEOUT, connection, request).await
}

async fn request_within(limit: Duration, mut connection: NodeApi, request: Request<Body>) -> Result<Bytes> {
    let answered = async {
        let (parts, body) = connection.send_request(request).await.map_err(axum::Error::new)?.into_parts();
        Ok::<_, axum::Error>((parts.status, axum::body::to_bytes(Body::new(body), MAX_RESPONSE_BYTES).await?))
    };
    let answered = tokio::time::timeout(limit, answered).await.map_err(|_| unavailable("it did not answer in time"))?;
    match answered.map_err(|error| unavailable(format!("the connection was lost: {error}")))? {
        (status, body) if status.is_success() => Ok(body),
        (StatusCode::NOT_FOUND, _) => Err(unavailable(skep_observer::TOO_OLD)),
        (status, _) => Err(unavailable(format!("it answered {status}"))),
    }
}

/// The node that a request is for: an id or a hostname.
#[derive(Clone)]
pub(crate) struct OnNode(pub(crate) String);

/// Removes `/skep/nodes/NODE` from the path, and stores the node as a request extension.
pub(crate) fn strip_node(request: &mut Request<Body>) -> Result<()> {
    let uri = request.uri().clone();
    let prefixed = uri.path().strip_prefix("/skep/nodes/").and_then(|rest| Some(rest.split_at(rest.find('/')?)));
    let Some((node, path)) = prefixed else { return Ok(()) };
    request.extensions_mut().insert(OnNode(node.to_owned()));
    set_path(request, path)
}

/// Returns the node that must answer, unless it is this one. A container there gets its full id in the path.
pub(crate) fn destination(state: &ServerState, route: &Route, request: &mut Request<Body>) -> Result<Option<NodeId>> {
    let unless_own = |node_id: NodeId| (state.node().info().node_id.as_ref() != Some(&node_id)).then_some(node_id);
    if let Some(OnNode(reference)) = request.extensions().get() {
        return Ok(unless_own(state.node().node_inspect(reference)?.id));
    }
    let Some(object) = route.object(request.uri().path())? else { return Ok(None) };
    match route.forward {
        Forward::Never | Forward::ToNamedNode => Ok(None),
        Forward::ToContainer | Forward::ToContainerNotTask if state.engine().inspect(&object).is_ok() => Ok(None),
        Forward::ToContainer | Forward::ToContainerNotTask => {
            let also_tasks = route.forward == Forward::ToContainer;
            let Some(found) = state.node().remote_container(&object, also_tasks)? else { return Ok(None) };
            set_container(route, request, &found.container_id).map(|()| unless_own(found.node_id))
        }
        Forward::ToExec => Ok(recall_exec(state.execs(), &object)),
    }
}

/// Puts a container's id in the path. A node has reported the id, so it is checked.
pub(crate) fn set_container(route: &Route, request: &mut Request<Body>, id: &str) -> Result<()> {
    if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(ApiError::not_found(format!("No such container: {id}")));
    }
    set_object(route, request, id)
}

pub(crate) async fn send(
    state: &ServerState,
    route: &Route,
    mut request: Request<Body>,
    node_id: &NodeId,
) -> Result<Response<Body>> {
    if matches!(route.need, Need::AnyStack)
        && let Some(caller) = request.extensions().get::<Caller>()
    {
        ImageCaller::new(state, &caller.name, &caller.role).hand_over(&mut request)?;
    }
    let sender = connect(state, node_id).await?;
    let version = request.extensions().get::<ApiVersion>().copied();
    // The node may run the first release, which refuses newer versions.
    let version = version.map(|v| format!("/v{}", v.min(skep_api::version::UNVERSIONED))).unwrap_or_default();
    let path = format!("{version}{}", request.uri().path());
    set_path(&mut request, &path)?;
    let response = relay(state, sender, request, Box::pin(std::future::pending())).await;
    let mut response = response.map_err(|error| connection_lost(node_id, &error))?;
    *response.headers_mut() = trusted(response.headers());
    if route.creates_exec { remember_exec(response, state.execs(), node_id.clone()).await } else { Ok(response) }
}

/// A worker must not steer an admin's browser, as it could with a redirect or a cookie.
fn trusted(headers: &HeaderMap) -> HeaderMap {
    const NAMES: [&str; 7] = [
        "connection",
        "content-disposition",
        "content-length",
        "content-type",
        "sec-websocket-accept",
        "upgrade",
        "x-docker-container-path-stat",
    ];
    headers
        .iter()
        .filter(|(name, _)| NAMES.contains(&name.as_str()))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// Passes a request on. After an upgrade, the two connections stay joined until `end`.
pub(crate) async fn relay(
    state: &ServerState,
    mut sender: NodeApi,
    mut request: Request<Body>,
    end: BoxFuture<'static, ()>,
) -> hyper::Result<Response<Body>> {
    let client = request.extensions_mut().remove::<hyper::upgrade::OnUpgrade>();
    let mut response = sender.send_request(request).await?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS
        && let Some(client) = client
    {
        let node = hyper::upgrade::on(&mut response);
        let join = Box::pin(async move {
            if let (Ok(client), Ok(node)) = tokio::join!(client, node) {
                let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(node)).await;
            }
        });
        state.work().spawn(state.stop().clone().run_until_cancelled_owned(select(join, end)));
    }
    Ok(response.map(Body::new))
}

/// Size of each list of execs in [`ServerState`]. The oldest are dropped.
const MAX_REMEMBERED_EXECS: usize = 4096;

/// Stores the node or the owner of the exec that a response has created.
pub(crate) async fn remember_exec<T>(
    response: Response<Body>,
    execs: &Mutex<VecDeque<(String, T)>>,
    fact: T,
) -> Result<Response<Body>> {
    if response.status() != StatusCode::CREATED {
        return Ok(response);
    }
    let (parts, body) = response.into_parts();
    let body = axum::body::to_bytes(body, 1024)
        .await
        .map_err(|error| ApiError::internal(format!("cannot read the node's answer: {error}")))?;
    let CreatedExec { id, .. } = serde_json::from_slice(&body)
        .map_err(|error| ApiError::internal(format!("the node's answer names no exec: {error}")))?;
    let mut execs = locked(execs);
    if execs.len() >= MAX_REMEMBERED_EXECS {
        execs.pop_front();
    }
    execs.push_back((id, fact));
    Ok(Response::from_parts(parts, Body::from(body)))
}

pub(crate) fn recall_exec<T: Clone>(execs: &Mutex<VecDeque<(String, T)>>, id: &str) -> Option<T> {
    locked(execs).iter().find(|(known, _)| known == id).map(|(_, fact)| fact.clone())
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse;

    use super::*;

    #[test]
    fn a_node_cannot_redirect_the_client() {
        let response = [("location", "/swarm/leave"), ("set-cookie", "a=b"), ("content-type", "a/b")].into_response();
        assert_eq!(Vec::from_iter(trusted(response.headers()).keys()), ["content-type"]);
    }
}

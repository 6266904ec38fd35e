//! Authenticates and authorizes a request, and passes it to the handler of its operation.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::FutureExt;
use http::{HeaderMap, HeaderValue, Method};
use percent_encoding::percent_decode_str;
use skep_access::kubernetes::{authorize, authorize_url, role_for_values};
use skep_kube::serving::query::Query;
use skep_kube::serving::shape::Shape;
use skep_kube::serving::target::{Operation, Target, unknown_path, wrong_method};
use skep_kube::serving::{metrics, scrapes};
use skep_kubeapi::Status;
use tokio_util::sync::CancellationToken;

use super::answer::Result;
use super::channels::WEBSOCKET_PROTOCOL;
use super::client::Client;
use super::face::Face;
use super::outlet::Outlet;
use super::{containers, proxy, reads, watches, writes};
use crate::extract::{Params, header};
use crate::stream::upgrade::listed;

/// Cancels `probation` if the request has a valid token.
pub(super) async fn answer(
    face: Arc<Face>,
    mut request: Request,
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
    move_websocket_token(request.headers_mut());
    let client = Client::identify(&face, &view, request.headers(), peer)?;
    probation.cancel();
    if path == "/metrics" && request.method() == Method::GET {
        authorize_url(&view, &client.user, "get", &path).map_err(|why| Status::new(403, "Forbidden", why))?;
        let own = crate::metrics::text(face.state.clone(), false).await;
        return Ok(crate::metrics::response(scrapes::of_api(&own)));
    }
    let query = Query(Params::of(request.uri()).0);
    let Some(mut target) = Target::parse(&view, request.method().as_str(), &path, &query)? else {
        return if request.method() == Method::GET {
            discover(&face, path, header(request.headers(), "accept").to_owned()).await
        } else {
            Err(wrong_method())
        };
    };
    authorize(&view, &client.user, &target.action()).map_err(|reason| {
        tracing::info!(reason = format!("{reason:.1000}"), "request refused");
        Status::forbidden(target.resource, &target.name, &reason)
    })?;
    target.reader = role_for_values(&view, &client.user, &target.action());
    let shape = Shape::negotiate(header(request.headers(), "accept"), &query);
    if target.resource.is_review() && matches!(shape, Ok(Shape::Table(_))) {
        return Err(Status::new(406, "NotAcceptable", "a review cannot be shown as a table"));
    }
    let is_metrics = target.resource.group == metrics::GROUP;
    let outlet = Outlet::of(&face.state, target.operation, &mut request)?;
    let handled = match target.operation {
        Operation::Get | Operation::List if is_metrics => reads::usage(&face, target).boxed(),
        _ if is_metrics => return Err(wrong_method()),
        Operation::Get | Operation::List => reads::objects(&face, client, target, &query, shape?).boxed(),
        Operation::Watch => watches::start(face.clone(), client, target, &query, shape?).boxed(),
        Operation::Proxy(_) => proxy::serve(&face, client, target, request).boxed(),
        Operation::Log | Operation::Connect => containers::reach(&face, client, target, &query, request).boxed(),
        Operation::Create | Operation::Update | Operation::Patch | Operation::Delete | Operation::DeleteCollection => {
            writes::serve(face.clone(), client, target, &query, request).boxed()
        }
    };
    Ok(outlet.send(handled.await?))
}

/// A browser cannot set headers on a WebSocket, so it sends its token as a protocol. The protocols are passed on to
/// workers and pods, and the token must not be among them.
fn move_websocket_token(headers: &mut HeaderMap) {
    const PREFIX: &str = "base64url.bearer.authorization.k8s.io.";
    let (tokens, protocols): (Vec<_>, Vec<_>) =
        listed(headers, WEBSOCKET_PROTOCOL).into_iter().partition(|item| item.starts_with(PREFIX));
    let token = tokens.first().and_then(|item| URL_SAFE_NO_PAD.decode(&item[PREFIX.len()..]).ok());
    let protocols = HeaderValue::try_from(protocols.join(", ")).ok().filter(|list| !list.is_empty());
    headers.remove(WEBSOCKET_PROTOCOL);
    if let Some(protocols) = protocols {
        headers.insert(WEBSOCKET_PROTOCOL, protocols);
    }
    if let Some(token) = token
        && let Ok(credential) = HeaderValue::try_from([b"Bearer ", &token[..]].concat())
    {
        headers.entry("authorization").or_insert(credential);
    }
}

async fn discover(face: &Face, path: String, accept: String) -> Result<Response> {
    let view = face.view()?;
    let answer = move || {
        let (content_type, bytes) =
            skep_kube::discover(&view, path.trim_end_matches('/'), &accept).ok_or_else(unknown_path)?;
        Ok(([("content-type", content_type)], bytes).into_response())
    };
    face.compute(answer).await
}

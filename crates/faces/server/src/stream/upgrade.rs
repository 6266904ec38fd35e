//! Switches a connection from HTTP to a WebSocket or another protocol.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

pub(crate) use skep_client::websocket::PING_PERIOD;

use crate::error::{ApiError, Result};
use crate::extract::header;

/// RFC 6455, section 1.3.
const WEBSOCKET_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
pub(crate) const MAX_MESSAGE_BYTES: usize = 1 << 20;

pub(crate) type WebSocket = WebSocketStream<TokioIo<Upgraded>>;

/// Answers the requests inside a WebSocket as if they had come from the same client, each with its own credential.
#[derive(Clone)]
pub(crate) struct InnerRequests(pub(crate) Arc<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>);

/// Returns the connection that follows the response, and the response.
pub(crate) fn upgrade(request: &mut Request, protocol: &'static str) -> Result<(OnUpgrade, Response)> {
    if !header(request.headers(), "upgrade").eq_ignore_ascii_case(protocol) {
        return Err(ApiError::invalid(format!("the request needs the header `Upgrade: {protocol}`")));
    }
    Ok((
        hyper::upgrade::on(request),
        (StatusCode::SWITCHING_PROTOCOLS, [("connection", "Upgrade"), ("upgrade", protocol)]).into_response(),
    ))
}

pub(crate) fn to_websocket(request: &mut Request) -> Result<(OnUpgrade, Response)> {
    let (client, response) = upgrade(request, "websocket")?;
    let key = header(request.headers(), "sec-websocket-key").to_owned() + WEBSOCKET_GUID;
    let accept = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, key.as_bytes()));
    Ok((client, ([("sec-websocket-accept", accept)], response).into_response()))
}

/// Lists the items of all headers with this name.
pub(crate) fn listed<'a>(headers: &'a http::HeaderMap, name: &str) -> Vec<&'a str> {
    let lists = headers.get_all(name).iter().flat_map(|value| value.to_str());
    lists.flat_map(|list| list.split(',')).map(str::trim).filter(|item| !item.is_empty()).collect()
}

pub(crate) async fn websocket(client: Upgraded) -> WebSocket {
    websocket_with_limit(client, MAX_MESSAGE_BYTES).await
}

pub(crate) async fn websocket_with_limit(client: Upgraded, message_bytes: usize) -> WebSocket {
    let config = WebSocketConfig::default().max_message_size(Some(message_bytes)).max_frame_size(Some(message_bytes));
    WebSocketStream::from_raw_socket(TokioIo::new(client), Role::Server, Some(config)).await
}

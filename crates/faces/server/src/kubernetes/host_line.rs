//! Sends a request for logs, exec, attach or port-forward from the manager to the host that runs the container.

use axum::body::to_bytes;
use axum::response::Response;
use http::{HeaderMap, StatusCode};
use skep_api::ErrorResponse;
use skep_kube::serving::containers::ContainerRequest;

use super::on_host;
use crate::error::{ApiError, Result};
use crate::remote;
use crate::state::ServerState;

const MAX_ERROR_BYTES: usize = 64 << 10;

/// The response is a success, or a switch to the protocol that `handshake` asks for.
pub(super) async fn send(
    state: &ServerState,
    container_request: &ContainerRequest,
    handshake: HeaderMap,
) -> Result<Response> {
    let mut request = on_host::request(&container_request.container_id, &container_request.order)?;
    request.headers_mut().extend(handshake);
    let response = remote::request(state, &container_request.node_id, request).await?;
    let status = response.status();
    if matches!(status, StatusCode::OK | StatusCode::SWITCHING_PROTOCOLS) {
        return Ok(response);
    }
    let body = to_bytes(response.into_body(), MAX_ERROR_BYTES).await.ok();
    let message = match body.and_then(|body| serde_json::from_slice::<ErrorResponse>(&body).ok()) {
        Some(error) if error.message.contains(on_host::ORDER_HEADER) => {
            format!("the pod's host does not know this request: upgrade skep on node {}", container_request.node_id)
        }
        Some(error) => error.message,
        None => format!("the pod's host answered {status}"),
    };
    Err(ApiError::new(status, message))
}

//! Serves the Kubernetes API's logs, exec, attach and port-forward on the host that runs the container.
//!
//! This host speaks the client's protocol, so the manager between the client and this host only copies bytes.

mod forward;
mod log;
mod ports;
mod process;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use skep_kube::serving::containers::Order;

pub(super) use self::ports::TUNNEL;
use crate::error::{ApiError, Result};
use crate::extract::{Path, header};
use crate::state::ServerState;

pub(crate) const PATH: &str = "/skep/containers/{id}/kubernetes";
/// Has the [`Order`] as JSON in base64, because a request that switches its protocol has no body.
pub(super) const ORDER_HEADER: &str = "x-skep-order";

pub(super) fn request(container_id: &str, order: &Order) -> Result<Request> {
    let request = Request::post(PATH.replace("{id}", container_id)).header("host", "skep");
    let request = request.header(ORDER_HEADER, STANDARD.encode(json!(order).to_string())).body(Body::empty());
    request.map_err(|error| ApiError::internal(format!("cannot address the container: {error}")))
}

pub(crate) async fn serve(
    State(state): State<ServerState>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response> {
    let json = STANDARD.decode(header(request.headers(), ORDER_HEADER)).ok();
    let order = json.and_then(|json| serde_json::from_slice(&json).ok());
    let is_running = state.engine().inspect(&id)?.state.status.is_alive();
    match order.ok_or_else(|| ApiError::invalid(format!("the header {ORDER_HEADER} is missing or invalid")))? {
        Order::Log(order) => log::serve(&state, id, order).await,
        // Before the protocol is checked: kubectl repeats a refused request with SPDY, and shows the second error.
        _ if !is_running => Err(ApiError::invalid(process::NOT_RUNNING)),
        Order::Exec { command, streams } => process::serve(&state, id, Some(command), streams, request),
        Order::Attach(streams) => process::serve(&state, id, None, streams, request),
        Order::ForwardPorts(ports) if !forward::is_offered(&request) => ports::forward(&state, id, ports, request),
        Order::Forward | Order::ForwardPorts(_) => forward::serve(&state, id, request),
        Order::Dial(address) => ports::dial(&state, &id, address, request).await,
    }
}

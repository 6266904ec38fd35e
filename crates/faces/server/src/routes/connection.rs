//! The route `/skep/connection`, which serves the API inside a WebSocket. Requests such as exec need an HTTP upgrade,
//! and a CDN in front of the daemon allows upgrades only to WebSocket.

use std::convert::Infallible;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use hyper_util::rt::TokioIo;
use skep_client::websocket::{PATH, Role, inner_connection};

use crate::error::{ApiError, Result};
use crate::route::{Need, Route, doc, get};
use crate::state::ServerState;
use crate::stream::upgrade::{InnerRequests, to_websocket};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get(PATH, Need::Read, open).manual(
            doc("Opens a WebSocket whose messages are a connection to the dashboard's port. An empty one ends a direction.")
                .status(101),
        ),
    ]
}

async fn open(
    State(state): State<ServerState>,
    requests: Option<Extension<InnerRequests>>,
    mut request: Request,
) -> Result<Response> {
    let (client, response) = to_websocket(&mut request)?;
    let Extension(InnerRequests(answer)) =
        requests.ok_or_else(|| ApiError::invalid("only the dashboard's port has this route"))?;
    let service = hyper::service::service_fn(move |request: Request<hyper::body::Incoming>| {
        let response = answer(request.map(Body::new));
        async move { Ok::<_, Infallible>(response.await) }
    });
    state.work().spawn(state.stop().clone().run_until_cancelled_owned(async move {
        let connection = TokioIo::new(inner_connection(client.await.ok()?, Role::Server));
        hyper::server::conn::http1::Builder::new().serve_connection(connection, service).with_upgrades().await.ok()
    }));
    Ok(response)
}

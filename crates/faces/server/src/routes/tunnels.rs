//! Connections into a container that Docker's API lacks: a terminal for browsers, and port forwarding.

use std::time::Duration;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::{SinkExt, StreamExt};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use skep_engine::Engine;
use skep_engine::container::Attached;
use skep_model::error::sentence;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{Message, Role, WebSocketConfig};

use crate::error::{ApiError, Result};
use crate::extract::{Params, Path, header};
use crate::route::{Forward, Need, Route, doc, get, post};
use crate::state::ServerState;

/// RFC 6455, section 1.3.
const WEBSOCKET_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// Keeps proxies from closing a quiet terminal.
const PING_PERIOD: Duration = Duration::from_secs(25);

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/exec/{id}/terminal", Need::Exec, terminal)
            .forward(Forward::ToExec)
            .manual(doc("Starts an exec, with a WebSocket as its input and output.").status(101)),
        post("/skep/containers/{id}/forward", Need::Container, forward).forward(Forward::ToContainer).manual(
            doc("With `Upgrade: tcp`, connects to a port of a container.")
                .query("port", "The container's TCP port.")
                .status(101),
        ),
    ]
}

/// Returns the connection that follows the response, and the response.
fn upgrade(request: &mut Request, protocol: &'static str) -> Result<(OnUpgrade, Response)> {
    if !header(request.headers(), "upgrade").eq_ignore_ascii_case(protocol) {
        return Err(ApiError::invalid(format!("the request needs the header `Upgrade: {protocol}`")));
    }
    Ok((
        hyper::upgrade::on(request),
        (StatusCode::SWITCHING_PROTOCOLS, [("connection", "Upgrade"), ("upgrade", protocol)]).into_response(),
    ))
}

async fn forward(
    State(state): State<ServerState>,
    Path(id): Path<String>,
    query: Params,
    mut request: Request,
) -> Result<Response> {
    let (client, response) = upgrade(&mut request, "tcp")?;
    let port = query.number("port")?.ok_or_else(|| ApiError::invalid("the parameter port is missing"))?;
    let mut server = state.engine().dial(&id, port).await?;
    state.work().spawn(state.stop().clone().run_until_cancelled_owned(async move {
        tokio::io::copy_bidirectional(&mut TokioIo::new(client.await.ok()?), &mut server).await.ok()
    }));
    Ok(response)
}

/// Starts an exec. The messages of the WebSocket are its input and output.
async fn terminal(State(state): State<ServerState>, Path(id): Path<String>, mut request: Request) -> Result<Response> {
    let (client, response) = upgrade(&mut request, "websocket")?;
    state.engine().exec_to_start(&id)?;
    let (engine, stop) = (state.engine().clone(), state.stop().clone());
    state.work().spawn(async move {
        let Ok(client) = client.await else { return };
        stop.run_until_cancelled(converse(client, &engine, &id)).await;
        engine.exec_hang_up(&id);
    });
    let key = header(request.headers(), "sec-websocket-key").to_owned() + WEBSOCKET_GUID;
    let accept = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, key.as_bytes()));
    Ok(([("sec-websocket-accept", accept)], response).into_response())
}

async fn converse(client: Upgraded, engine: &Engine, exec_id: &str) -> Option<()> {
    let config = WebSocketConfig::default().max_message_size(Some(1 << 20));
    let (mut screen, mut keyboard) =
        WebSocketStream::from_raw_socket(TokioIo::new(client), Role::Server, Some(config)).await.split();
    let Attached { mut stdin, mut output, .. } = match engine.exec_start_attached(exec_id).await {
        Ok(attached) => attached,
        Err(error) => {
            screen.send(Message::binary(sentence(&error))).await.ok()?;
            return screen.close().await.ok();
        }
    };
    let copy_input = async {
        while let Some(Ok(message)) = keyboard.next().await {
            if let (Message::Binary(_) | Message::Text(_), Some(stdin)) = (&message, &mut stdin) {
                let _ = stdin.write_all(&message.into_data()).await;
            }
        }
    };
    let copy_output = async {
        loop {
            let message = match tokio::time::timeout(PING_PERIOD, output.next()).await {
                Ok(chunk) => Message::Binary(chunk?.ok()?.data),
                Err(_) => Message::Ping(Default::default()),
            };
            screen.send(message).await.ok()?;
        }
    };
    let _: Option<()> = tokio::select! {
        () = copy_input => None,
        ended = copy_output => ended,
    };
    screen.close().await.ok()
}

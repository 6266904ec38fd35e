//! API routes for two kinds of connection into a container that Docker's API lacks: a terminal for browsers, and port
//! forwarding.

use axum::extract::{Request, State};
use axum::response::Response;
use futures_util::{SinkExt, StreamExt};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use skep_engine::Engine;
use skep_engine::container::Attached;
use skep_model::error::sentence;
use tokio_tungstenite::tungstenite::protocol::Message;

use crate::error::{ApiError, Result};
use crate::extract::{Params, Path};
use crate::route::{Forward, Need, Route, doc, get, post};
use crate::state::ServerState;
use crate::stream::upgrade::{PING_PERIOD, to_websocket, upgrade, websocket};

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
    let (client, response) = to_websocket(&mut request)?;
    state.engine().exec_to_start(&id)?;
    let (engine, stop) = (state.engine().clone(), state.stop().clone());
    state.work().spawn(async move {
        let Ok(client) = client.await else { return };
        stop.run_until_cancelled(converse(client, &engine, &id)).await;
        engine.exec_hang_up(&id);
    });
    Ok(response)
}

async fn converse(client: Upgraded, engine: &Engine, exec_id: &str) -> Option<()> {
    let (mut screen, mut keyboard) = websocket(client).await.split();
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

//! Opens connections to a pod's ports on the pod's host, for the Kubernetes API's `proxy` subresource and for port
//! forwarding by Kubernetes' Python and JavaScript client libraries.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;

use axum::extract::Request;
use axum::response::Response;
use futures_util::FutureExt;
use futures_util::future::join_all;
use hyper_util::rt::TokioIo;
use skep_engine::Engine;
use skep_kube::serving::channels::{OF_PORTS, message};
use skep_model::error::sentence;
use tokio::sync::mpsc;

use super::forward::copy;
use crate::error::Result;
use crate::kubernetes::channels::{Accepted, Channels, MAX_INPUT_BYTES};
use crate::state::ServerState;
use crate::stream::upgrade::upgrade;

/// After the switch to this protocol, the manager's connection has the bytes of the container's.
pub(crate) const TUNNEL: &str = "tcp";

pub(super) async fn dial(
    state: &ServerState,
    id: &str,
    address: SocketAddrV4,
    mut request: Request,
) -> Result<Response> {
    let (manager, response) = upgrade(&mut request, TUNNEL)?;
    let mut server = state.engine().dial_own_address(id, address.into()).await?;
    let joined = async move {
        let (mut from_manager, mut to_manager) = tokio::io::split(TokioIo::new(manager.await.ok()?));
        let (mut from_server, mut to_server) = server.split();
        let inward = async {
            // A server may answer before it has read the whole request, and that answer must still go out.
            if tokio::io::copy(&mut from_manager, &mut to_server).await.is_err() {
                let _ = tokio::io::copy(&mut from_manager, &mut tokio::io::sink()).await;
            }
        };
        tokio::select! {
            () = inward => None,
            ended = tokio::io::copy(&mut from_server, &mut to_manager) => ended.ok().map(drop),
        }
    };
    state.work().spawn(state.stop().clone().run_until_cancelled_owned(joined.boxed()));
    Ok(response)
}

pub(super) fn forward(state: &ServerState, id: String, ports: Vec<u16>, mut request: Request) -> Result<Response> {
    let accepted = Accepted::websocket(&mut request, OF_PORTS, MAX_INPUT_BYTES)?;
    Ok(accepted.serve(state, |client| converse(state.engine().clone(), id, ports, client).boxed()))
}

/// Each port has a channel for data, and the next one for an error. Both begin with the port's number.
async fn converse(engine: Engine, id: String, ports: Vec<u16>, client: Channels) -> Option<()> {
    let Channels { mut incoming, outgoing } = client;
    let (engine, id, to_client) = (&engine, &id, &outgoing);
    let (mut inputs, mut connections) = (BTreeMap::new(), Vec::new());
    for (channel, port) in (0..u8::MAX).step_by(2).zip(ports) {
        for opened in [channel, channel + 1] {
            // A client may have sent its data and gone already.
            let _ = to_client.send(message(opened, &port.to_le_bytes())).await;
        }
        let (input, received) = mpsc::channel(1);
        inputs.insert(channel, input);
        connections.push(async move {
            match engine.dial(id, port).await {
                Ok(server) => copy(server, received, to_client, |bytes| message(channel, bytes)).await,
                Err(error) => to_client.send(message(channel + 1, sentence(&error).as_bytes())).await.ok(),
            }
        });
    }
    let inward = async move {
        while let Some(message) = incoming.recv().await {
            if let [channel, bytes @ ..] = &message[..]
                && let Some(input) = inputs.get(channel)
            {
                // The container may have closed the connection.
                let _ = input.send(bytes.to_vec()).await;
            }
        }
        drop(inputs);
        std::future::pending().await
    };
    tokio::select! {
        never = inward => never,
        _ = join_all(connections) => Some(()),
    }
}

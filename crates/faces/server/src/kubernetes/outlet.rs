//! Sends the response to a Kubernetes log or watch request through a WebSocket, if the client asks for a WebSocket.

use std::io;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use futures_util::{FutureExt, TryStreamExt};
use skep_kube::serving::channels::{Encoding, OF_LOGS, OF_WATCHES};
use skep_kube::serving::target::Operation;
use tokio::io::{AsyncBufReadExt, AsyncReadExt};
use tokio_util::io::StreamReader;

use super::answer::{Result, status_of};
use super::channels::{Accepted, Channels, wants};
use crate::state::ServerState;

/// The client has nothing to say.
const MAX_INPUT_BYTES: usize = 4 << 10;
const PIECE_BYTES: usize = 16 << 10;

pub(super) struct Outlet {
    state: ServerState,
    socket: Option<Accepted>,
}

impl Outlet {
    pub(super) fn of(state: &ServerState, operation: Operation, request: &mut Request) -> Result<Self> {
        let served = match operation {
            _ if !wants(request, "websocket") => None,
            Operation::Log => Some(OF_LOGS),
            Operation::Watch => Some(OF_WATCHES),
            _ => None,
        };
        let socket = served.map(|served| Accepted::websocket(request, served, MAX_INPUT_BYTES));
        Ok(Self { state: state.clone(), socket: socket.transpose().map_err(status_of)? })
    }

    pub(super) fn send(self, response: Response) -> Response {
        let Some(socket) = self.socket else { return response };
        let is_by_line = socket.protocol.encoding == Encoding::Text;
        socket.serve(&self.state, |client| copy(response.into_body(), is_by_line, client).boxed())
    }
}

async fn copy(body: Body, is_by_line: bool, mut client: Channels) -> Option<()> {
    let mut reader = StreamReader::new(body.into_data_stream().map_err(io::Error::other));
    let outward = async {
        loop {
            let mut message = Vec::with_capacity(PIECE_BYTES);
            let length = match is_by_line {
                true => reader.read_until(b'\n', &mut message).await,
                false => reader.read_buf(&mut message).await,
            };
            if length.ok()? == 0 {
                return Some(());
            }
            client.outgoing.send(message).await.ok()?;
        }
    };
    tokio::select! {
        ended = outward => ended,
        () = async { while client.incoming.recv().await.is_some() {} } => None,
    }
}

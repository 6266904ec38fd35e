//! Message channels between a streaming handler, such as exec, and its client. They run over WebSocket or SPDY, so the
//! handler need not know the protocol.

mod spdy;

use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use futures_util::future::{BoxFuture, Either, select};
use futures_util::{FutureExt, SinkExt, StreamExt};
use http::HeaderValue;
use skep_kube::serving::channels::{Encoding, OF_PROCESSES, Protocol};
use skep_kube::serving::containers::Streams;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Message};

use crate::error::{ApiError, Result};
use crate::extract::header;
use crate::state::ServerState;
use crate::stream::upgrade::{PING_PERIOD, WebSocket, listed, to_websocket, upgrade, websocket_with_limit};

pub(super) const SPDY: &str = "SPDY/3.1";
pub(super) const SPDY_PROTOCOL: &str = "x-stream-protocol-version";
pub(super) const WEBSOCKET_PROTOCOL: &str = "sec-websocket-protocol";
/// Python's client sends a whole file as one message.
pub(super) const MAX_INPUT_BYTES: usize = 32 << 20;
/// Time for either side to take the last messages after the other has ended.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);
const OUTPUT_QUEUE: usize = 4;

/// One end of the way between a handler and the carrier of its messages. Dropping it tells the other end.
pub(super) struct Channels {
    pub(super) incoming: mpsc::Receiver<Vec<u8>>,
    pub(super) outgoing: mpsc::Sender<Vec<u8>>,
}

type Carrier = BoxFuture<'static, Option<()>>;

/// A connection that switches its protocol with the response.
pub(super) struct Accepted {
    pub(super) protocol: Protocol,
    response: Response,
    /// The handler's end.
    channels: Channels,
    /// Completes when the client is ready.
    opening: BoxFuture<'static, Option<Carrier>>,
}

pub(super) fn wants(request: &Request, protocol: &str) -> bool {
    header(request.headers(), "upgrade").eq_ignore_ascii_case(protocol)
}

/// Returns the handler's end and the carrier's.
fn ends() -> (Channels, Channels) {
    let (to_handler, from_client) = mpsc::channel(1);
    let (to_client, from_handler) = mpsc::channel(OUTPUT_QUEUE);
    (Channels { incoming: from_client, outgoing: to_client }, Channels { incoming: from_handler, outgoing: to_handler })
}

/// Chooses among the protocols in the header `name`, and answers in the same header.
fn negotiate(request: &Request, response: &mut Response, name: &'static str, served: &[Protocol]) -> Result<Protocol> {
    let offered = listed(request.headers(), name);
    let protocol = Protocol::choose(served, &offered).map_err(ApiError::invalid)?;
    if !offered.is_empty() {
        response.headers_mut().insert(name, HeaderValue::from_static(protocol.name));
    }
    Ok(protocol)
}

impl Accepted {
    pub(super) fn websocket(request: &mut Request, served: &[Protocol], max_input_bytes: usize) -> Result<Self> {
        let (client, mut response) = to_websocket(request)?;
        let protocol = negotiate(request, &mut response, WEBSOCKET_PROTOCOL, served)?;
        let (channels, handler) = ends();
        let opening = async move {
            let socket = websocket_with_limit(client.await.ok()?, max_input_bytes).await;
            Some(carry(socket, protocol.encoding, handler).boxed())
        };
        Ok(Self { protocol, response, channels, opening: opening.boxed() })
    }

    pub(super) fn spdy(request: &mut Request, streams: Streams) -> Result<Self> {
        let (client, mut response) = upgrade(request, SPDY)?;
        let protocol = negotiate(request, &mut response, SPDY_PROTOCOL, OF_PROCESSES)?;
        let (channels, handler) = ends();
        let opening = async move {
            let connection = spdy::Connection::open(client.await.ok()?, protocol.channels(streams), handler).await?;
            Some(connection.carry().boxed())
        };
        Ok(Self { protocol, response, channels, opening: opening.boxed() })
    }

    /// Starts the handler once the client is ready. The connection closes when the handler ends.
    pub(super) fn serve(
        self,
        state: &ServerState,
        handler: impl FnOnce(Channels) -> BoxFuture<'static, Option<()>>,
    ) -> Response {
        let session = converse(self.opening, handler(self.channels)).boxed();
        state.work().spawn(state.stop().clone().run_until_cancelled_owned(session));
        self.response
    }
}

async fn converse(opening: BoxFuture<'static, Option<Carrier>>, handler: BoxFuture<'static, Option<()>>) -> Option<()> {
    match select(opening.await?, handler).await {
        Either::Left((_, handler)) => timeout(CLOSE_TIMEOUT, handler).await.ok()?,
        Either::Right((_, carrier)) => carrier.await,
    }
}

async fn carry(socket: WebSocket, encoding: Encoding, mut handler: Channels) -> Option<()> {
    let (mut to_client, mut from_client) = socket.split();
    let inward = async {
        loop {
            let message = from_client.next().await?.ok()?;
            if message.is_binary() || message.is_text() {
                // The handler may have ended.
                let _ = handler.outgoing.send(encoding.decode(message.into_data().into())?).await;
            }
        }
    };
    let outward = async {
        loop {
            let message = match timeout(PING_PERIOD, handler.incoming.recv()).await {
                Ok(Some(bytes)) => encoding.to_text(&bytes).map_or_else(|| Message::binary(bytes), Message::text),
                Ok(None) => break,
                Err(_) => Message::Ping(Default::default()),
            };
            to_client.send(message).await.ok()?;
        }
        to_client.send(Message::Close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() }))).await.ok()?;
        // Closing before the client does could reset the connection, and lose the last output.
        sleep(CLOSE_TIMEOUT).await;
        Some(())
    };
    tokio::select! {
        ended = inward => ended,
        ended = outward => ended,
    }
}

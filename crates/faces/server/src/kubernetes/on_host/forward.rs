//! Serves `kubectl port-forward` on the pod's host. The protocol is SPDY, by itself or inside a WebSocket. For each
//! connection the client opens a stream for errors, and then a stream for data with the same request id.

use std::collections::BTreeMap;
use std::future::ready;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, SinkExt, StreamExt, TryStreamExt};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use skep_engine::Engine;
use skep_kube::serving::spdy::{self, Frame, Session};
use skep_model::error::sentence;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::protocol::Message;
use tokio_util::io::ReaderStream;
use tokio_util::task::AbortOnDropHandle;

use crate::error::{ApiError, Result};
use crate::kubernetes::channels::{SPDY, SPDY_PROTOCOL, WEBSOCKET_PROTOCOL, wants};
use crate::state::ServerState;
use crate::stream::upgrade::{listed, to_websocket, upgrade, websocket};

const IN_WEBSOCKET: &str = "SPDY/3.1+portforward.k8s.io";
const MAX_CONNECTIONS: usize = 256;
const PIECE_BYTES: usize = 32 << 10;
/// Frames that wait for the client, and for each connection. A full queue slows the sender down.
const QUEUE: usize = 4;

type ToClient = mpsc::Sender<Vec<u8>>;

pub(super) fn is_offered(request: &Request) -> bool {
    wants(request, SPDY) || listed(request.headers(), WEBSOCKET_PROTOCOL).contains(&IN_WEBSOCKET)
}

pub(super) fn serve(state: &ServerState, container_id: String, mut request: Request) -> Result<Response> {
    if !is_offered(&request) {
        return Err(ApiError::invalid("port-forward needs SPDY, or a WebSocket and the parameter `ports`"));
    }
    let (to_client, frames) = mpsc::channel(QUEUE);
    let forwarder = Forwarder {
        engine: state.engine().clone(),
        container_id,
        to_client,
        session: Session::default(),
        error_streams: BTreeMap::new(),
        connections: BTreeMap::new(),
    };
    let (session, response) = match upgrade(&mut request, SPDY) {
        Ok((client, response)) => {
            let response = ([(SPDY_PROTOCOL, "portforward.k8s.io")], response).into_response();
            (directly(client, forwarder, frames).boxed(), response)
        }
        Err(_) => {
            let (client, response) = to_websocket(&mut request)?;
            let response = ([(WEBSOCKET_PROTOCOL, IN_WEBSOCKET)], response).into_response();
            (in_websocket(client, forwarder, frames).boxed(), response)
        }
    };
    state.work().spawn(state.stop().clone().run_until_cancelled_owned(session));
    Ok(response)
}

async fn directly(client: OnUpgrade, forwarder: Forwarder, mut frames: mpsc::Receiver<Vec<u8>>) -> Option<()> {
    let (reader, mut writer) = tokio::io::split(TokioIo::new(client.await.ok()?));
    let input = ReaderStream::with_capacity(reader, PIECE_BYTES).map(Result::ok);
    let output = async {
        loop {
            writer.write_all(&frames.recv().await?).await.ok()?;
        }
    };
    tokio::select! {
        ended = forwarder.run(input.boxed()) => ended,
        ended = output => ended,
    }
}

async fn in_websocket(client: OnUpgrade, forwarder: Forwarder, mut frames: mpsc::Receiver<Vec<u8>>) -> Option<()> {
    let (mut writer, reader) = websocket(client.await.ok()?).await.split();
    let input = reader.try_filter(|message| ready(message.is_binary())).map_ok(Message::into_data).map(Result::ok);
    let output = async {
        loop {
            writer.send(Message::binary(frames.recv().await?)).await.ok()?;
        }
    };
    tokio::select! {
        ended = forwarder.run(input.boxed()) => ended,
        ended = output => ended,
    }
}

struct Forwarder {
    engine: Engine,
    container_id: String,
    to_client: ToClient,
    session: Session,
    /// Those that wait for their data stream, by request id.
    error_streams: BTreeMap<String, u32>,
    /// By data stream.
    connections: BTreeMap<u32, Connection>,
}

struct Connection {
    /// `None` once the client has closed its direction.
    input: Option<mpsc::Sender<Vec<u8>>>,
    error_stream: u32,
    task: AbortOnDropHandle<Option<()>>,
}

impl Forwarder {
    /// Ends when the client goes or breaks the protocol. An item `None` is a failed read.
    async fn run(mut self, mut input: BoxStream<'static, Option<Bytes>>) -> Option<()> {
        loop {
            self.session.receive(&input.next().await??);
            while let Some(frame) = self.session.next_frame().ok()? {
                self.handle(frame).await?;
            }
        }
    }

    async fn handle(&mut self, frame: Frame) -> Option<()> {
        match frame {
            Frame::Open { stream, headers } => self.open(stream, &headers).await?,
            Frame::Data { stream, bytes, is_last } => {
                let Some(connection) = self.connections.get_mut(&stream) else { return Some(()) };
                if let Some(input) = &connection.input {
                    // The container may have closed the connection.
                    let _ = input.send(bytes).await;
                }
                connection.input.take_if(|_| is_last);
            }
            Frame::Reset { stream } => {
                self.error_streams.retain(|_, waiting| *waiting != stream);
                // The client still waits for the end of the error stream.
                if let Some(cut) = self.connections.remove(&stream).filter(|connection| !connection.task.is_finished())
                {
                    self.to_client.send(spdy::end(cut.error_stream)).await.ok()?;
                }
            }
            Frame::Ping { id } => self.to_client.send(spdy::ping(id)).await.ok()?,
            Frame::Other => {}
        }
        Some(())
    }

    async fn open(&mut self, stream: u32, headers: &BTreeMap<String, String>) -> Option<()> {
        let request_id = headers.get("requestid")?;
        let port: u16 = headers.get("port")?.parse().ok()?;
        let is_for_errors = headers.get("streamtype")? == "error";
        self.connections.retain(|_, connection| !connection.task.is_finished());
        if is_for_errors && self.connections.len() + self.error_streams.len() >= MAX_CONNECTIONS {
            return self.to_client.send(spdy::refuse(stream)).await.ok();
        }
        self.to_client.send(self.session.accept(stream).ok()?).await.ok()?;
        if is_for_errors {
            self.error_streams.insert(request_id.clone(), stream);
            return Some(());
        }
        let error_stream = self.error_streams.remove(request_id)?;
        let (input, received) = mpsc::channel(QUEUE);
        let (engine, container_id, to_client) =
            (self.engine.clone(), self.container_id.clone(), self.to_client.clone());
        let task = AbortOnDropHandle::new(tokio::spawn(async move {
            match engine.dial(&container_id, port).await {
                Ok(server) => copy(server, received, &to_client, |bytes| spdy::data(stream, bytes)).await?,
                Err(error) => to_client.send(spdy::data(error_stream, sentence(&error).as_bytes())).await.ok()?,
            }
            to_client.send([spdy::end(stream), spdy::end(error_stream)].concat()).await.ok()
        }));
        self.connections.insert(stream, Connection { input: Some(input), error_stream, task });
        Some(())
    }
}

/// Copies both directions until the container closes its own. Returns `None` if the client has gone.
pub(super) async fn copy(
    mut server: TcpStream,
    mut received: mpsc::Receiver<Vec<u8>>,
    to_client: &ToClient,
    frame: impl Fn(&[u8]) -> Vec<u8>,
) -> Option<()> {
    let (mut reader, mut writer) = server.split();
    let inward = async {
        while let Some(bytes) = received.recv().await {
            // After a failure the rest is dropped, and the container's answer still goes out.
            let _ = writer.write_all(&bytes).await;
        }
        let _ = writer.shutdown().await;
        std::future::pending().await
    };
    let outward = async {
        let mut buffer = vec![0; PIECE_BYTES];
        while let Ok(length @ 1..) = reader.read(&mut buffer).await {
            to_client.send(frame(&buffer[..length])).await.ok()?;
        }
        Some(())
    };
    tokio::select! {
        never = inward => never,
        ended = outward => ended,
    }
}

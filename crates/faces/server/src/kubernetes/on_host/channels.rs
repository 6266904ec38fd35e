//! exec and attach: a WebSocket on which the first byte of each message names its channel.

use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt, StreamExt};
use serde::Deserialize;
use serde_json::{Value, json};
use skep_engine::Engine;
use skep_engine::container::{AttachRequest, Attached, ExecConfig, OutputStream, StdStream, StdinWriter};
use skep_kube::serving::containers::Streams;
use skep_kubeapi::Status;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Message};

use crate::error::{ApiError, Result};
use crate::state::ServerState;
use crate::stream::upgrade::{PING_PERIOD, WebSocket, to_subprotocol, websocket};

pub(super) const NOT_RUNNING: &str = "the container is not running";
/// Version 5 adds [`CLOSE`].
const PROTOCOLS: [&str; 2] = ["v5.channel.k8s.io", "v4.channel.k8s.io"];
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
const RESIZE: u8 = 4;
const CLOSE: u8 = 255;
/// Time for a client to read the last output. Closing before it would reset the connection, and lose that output.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);

type ToClient = SplitSink<WebSocket, Message>;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TerminalSize {
    width: u16,
    height: u16,
}

struct Process {
    engine: Engine,
    container_id: String,
    streams: Streams,
    /// `None` for the container's own process.
    exec_id: Option<String>,
}

/// Runs `command`, or without one attaches to the container.
pub(super) fn serve(
    state: &ServerState,
    container_id: String,
    command: Option<Vec<String>>,
    streams: Streams,
    mut request: Request,
) -> Result<Response> {
    let (client, response) = to_subprotocol(&mut request, &PROTOCOLS)?;
    let process = Process { engine: state.engine().clone(), container_id, streams, exec_id: None };
    let session = Box::pin(async move { process.converse(websocket(client.await.ok()?).await, command).await });
    state.work().spawn(state.stop().clone().run_until_cancelled_owned(session));
    Ok(response)
}

impl Process {
    /// Returns `None` if the client has gone.
    async fn converse(mut self, socket: WebSocket, command: Option<Vec<String>>) -> Option<()> {
        let (mut to_client, mut from_client) = socket.split();
        // An empty message on the first open channel tells the client that the connection is up.
        let open =
            [(self.streams.stdout, STDOUT), (self.streams.stderr, STDERR)].into_iter().find(|(is_open, _)| *is_open);
        send(&mut to_client, open.map_or(STATUS, |(_, channel)| channel), b"").await?;
        let outcome = match self.start(command).await {
            Ok(Attached { stdin, output, .. }) => {
                tokio::select! {
                    () = self.copy_input(&mut from_client, stdin) => return None,
                    copied = self.copy_output(output, &mut to_client) => copied?,
                }
                self.exit_code()
            }
            Err(error) => Err(error),
        };
        send(&mut to_client, STATUS, last_status(outcome).to_string().as_bytes()).await?;
        to_client.send(Message::Close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() }))).await.ok()?;
        timeout(CLOSE_TIMEOUT, async { while let Some(Ok(_)) = from_client.next().await {} }).await.ok()
    }

    /// Takes all output, also if the client wants none: its end is that of the process.
    async fn start(&mut self, command: Option<Vec<String>>) -> Result<Attached> {
        let Streams { stdin, tty, .. } = self.streams;
        let Some(cmd) = command else {
            let request = AttachRequest { stdin, stdout: true, stderr: true, logs: false, stream: true };
            let attached = self.engine.attach(&self.container_id, request).await?;
            // The engine would wait for the next run of a container that has just ended.
            let is_running = self.engine.inspect(&self.container_id)?.state.status.is_alive();
            return if is_running { Ok(attached) } else { Err(ApiError::invalid(NOT_RUNNING)) };
        };
        let config = ExecConfig {
            cmd,
            tty,
            attach_stdin: stdin,
            attach_stdout: true,
            attach_stderr: true,
            ..ExecConfig::default()
        };
        let id = self.exec_id.insert(self.engine.exec_create(&self.container_id, config).await?.to_string());
        Ok(self.engine.exec_start_attached(id).await?)
    }

    async fn copy_input(&self, from_client: &mut SplitStream<WebSocket>, mut stdin: Option<StdinWriter>) {
        while let Some(Ok(message)) = from_client.next().await {
            if !message.is_binary() && !message.is_text() {
                continue;
            }
            match &message.into_data()[..] {
                [STDIN, input @ ..] => {
                    if let Some(writer) = &mut stdin
                        && writer.write_all(input).await.is_err()
                    {
                        stdin = None;
                    }
                }
                [CLOSE, STDIN] => {
                    if let Some(writer) = stdin.take() {
                        let _ = writer.close().await;
                    }
                }
                [RESIZE, size @ ..] => self.resize(size).await,
                _ => {}
            }
        }
    }

    async fn resize(&self, json: &[u8]) {
        let Ok(TerminalSize { width, height }) = serde_json::from_slice(json) else { return };
        // It fails only for a process that has ended.
        let _ = match &self.exec_id {
            Some(id) => self.engine.exec_resize(id, height, width).await,
            None => self.engine.resize(&self.container_id, height, width).await,
        };
    }

    async fn copy_output(&self, mut output: OutputStream, to_client: &mut ToClient) -> Option<()> {
        loop {
            match timeout(PING_PERIOD, output.next()).await {
                Ok(Some(chunk)) => {
                    let chunk = chunk.ok()?;
                    match chunk.stream {
                        StdStream::Stdout if self.streams.stdout => send(to_client, STDOUT, &chunk.data).await?,
                        StdStream::Stderr if self.streams.stderr => send(to_client, STDERR, &chunk.data).await?,
                        _ => {}
                    }
                }
                Ok(None) => return Some(()),
                Err(_) => to_client.send(Message::Ping(Default::default())).await.ok()?,
            }
        }
    }

    /// After an attach, clients read the exit code from the pod's status.
    fn exit_code(&self) -> Result<i64> {
        let Some(id) = &self.exec_id else { return Ok(0) };
        let code = self.engine.exec_inspect(id)?.exit_code;
        code.map(i64::from).ok_or_else(|| ApiError::internal("the command's exit code is not known"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(id) = self.exec_id.as_ref().filter(|_| self.streams.tty) {
            self.engine.exec_hang_up(id);
        }
    }
}

async fn send(to_client: &mut ToClient, channel: u8, bytes: &[u8]) -> Option<()> {
    to_client.send(Message::binary([&[channel], bytes].concat())).await.ok()
}

fn last_status(exit_code: Result<i64>) -> Value {
    match exit_code {
        Ok(0) => json!({"metadata": {}, "status": "Success"}),
        Ok(code) => json!({
            "metadata": {},
            "status": "Failure",
            "message": format!("command terminated with non-zero exit code: {code}"),
            "reason": "NonZeroExitCode",
            "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
        }),
        Err(error) => Status::internal(error.message).to_json(),
    }
}

//! Serves `kubectl exec` and `kubectl attach` on the pod's host: connects the standard streams of a process in the
//! container to the client.

use axum::extract::Request;
use axum::response::Response;
use futures_util::{FutureExt, StreamExt};
use serde::Deserialize;
use skep_engine::Engine;
use skep_engine::container::{AttachRequest, Attached, ExecConfig, OutputStream, StdStream, StdinWriter};
use skep_kube::serving::channels::{CLOSE, OF_PROCESSES, Protocol, RESIZE, STATUS, STDERR, STDIN, STDOUT, message};
use skep_kube::serving::containers::Streams;
use tokio::sync::mpsc;

use crate::error::{ApiError, Result};
use crate::kubernetes::channels::{Accepted, Channels, MAX_INPUT_BYTES, SPDY, wants};
use crate::state::ServerState;

pub(super) const NOT_RUNNING: &str = "the container is not running";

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
    let accepted = match wants(&request, SPDY) {
        true => Accepted::spdy(&mut request, streams)?,
        false => Accepted::websocket(&mut request, OF_PROCESSES, MAX_INPUT_BYTES)?,
    };
    let protocol = accepted.protocol;
    let process = Process { engine: state.engine().clone(), container_id, streams, exec_id: None };
    Ok(accepted.serve(state, |client| process.converse(client, protocol, command).boxed()))
}

impl Process {
    /// Returns `None` if the client has gone.
    async fn converse(mut self, mut client: Channels, protocol: Protocol, command: Option<Vec<String>>) -> Option<()> {
        // An empty message on the first open channel tells the client that the connection is up.
        let open =
            [(self.streams.stdout, STDOUT), (self.streams.stderr, STDERR)].into_iter().find(|(is_open, _)| *is_open);
        // A client may have sent its input and gone already. Its command still runs.
        let _ = client.outgoing.send(vec![open.map_or(STATUS, |(_, channel)| channel)]).await;
        let outcome = match self.start(command).await {
            Ok(Attached { stdin, output, .. }) => {
                tokio::select! {
                    detached = self.copy_input(&mut client.incoming, stdin) => detached.map(|()| Ok(0))?,
                    copied = self.copy_output(output, &client.outgoing) => copied.and_then(|()| self.exit_code()),
                }
            }
            Err(error) => Err(error),
        };
        if let Some(status) = protocol.last_status(outcome.map_err(|error| error.message)) {
            client.outgoing.send(message(STATUS, status.as_bytes())).await.ok()?;
        }
        Some(())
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

    /// Ends when the client detaches. Returns `None` if it has gone.
    async fn copy_input(
        &self,
        from_client: &mut mpsc::Receiver<Vec<u8>>,
        mut stdin: Option<StdinWriter>,
    ) -> Option<()> {
        loop {
            match &from_client.recv().await?[..] {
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
                        if self.keeps_stdin_open() {
                            return Some(());
                        }
                    }
                }
                [RESIZE, size @ ..] => self.resize(size).await,
                _ => {}
            }
        }
    }

    /// Whether the process never sees the end of this client's input. That end then detaches the client.
    fn keeps_stdin_open(&self) -> bool {
        self.exec_id.is_none()
            && self
                .engine
                .inspect(&self.container_id)
                .is_ok_and(|record| record.config.tty || !record.config.stdin_once)
    }

    async fn resize(&self, json: &[u8]) {
        let Ok(TerminalSize { width, height }) = serde_json::from_slice(json) else { return };
        // It fails only for a process that has ended.
        let _ = match &self.exec_id {
            Some(id) => self.engine.exec_resize(id, height, width).await,
            None => self.engine.resize(&self.container_id, height, width).await,
        };
    }

    async fn copy_output(&self, mut output: OutputStream, to_client: &mpsc::Sender<Vec<u8>>) -> Result<()> {
        while let Some(chunk) = output.next().await.transpose()? {
            let channel = match chunk.stream {
                StdStream::Stdout if self.streams.stdout => STDOUT,
                StdStream::Stderr if self.streams.stderr => STDERR,
                _ => continue,
            };
            // The process still gets the last input of a client that has gone.
            let _ = to_client.send(message(channel, &chunk.data)).await;
        }
        Ok(())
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

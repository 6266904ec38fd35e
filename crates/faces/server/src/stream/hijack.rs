//! Hijacked connections for attach and exec. After `101 UPGRADED` the connection no longer carries HTTP, but a
//! process's input and output.

use std::os::fd::OwnedFd;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http_body_util::BodyExt;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use skep_api::ApiVersion;
use skep_engine::container::{Attached, OutputStream, StdStream, StdinWriter};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::detach::{DetachKeys, ScannedInput};
use super::stdcopy::Framing;
use crate::inbound::Inbound;
use crate::listen::Connection;
use crate::state::ServerState;

/// Period of the check whether a client that ended its input is still connected.
const WATCH_PERIOD: Duration = Duration::from_secs(2);
/// Time for a client to read the head of the response before the output follows.
const HEAD_TIMEOUT: Duration = Duration::from_millis(100);
/// Time for a client to read the last output before the connection ends.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for a client to close its side after the output has ended. It may still be reading, as into a pager.
const CLOSE_TIMEOUT: Duration = Duration::from_hours(1);
/// Slows down an endless input, such as that of `yes`, once it has no reader.
const DISCARD_PAUSE: Duration = Duration::from_millis(10);

/// The connection of a request, taken before attaching to the process.
pub(crate) struct Hijack {
    upgrade: Option<OnUpgrade>,
    body: Body,
    marks_ends: bool,
}

impl Hijack {
    pub(crate) fn prepare(mut request: Request) -> Self {
        let asked = request.headers().contains_key(header::UPGRADE);
        let upgrade = if asked { Some(hyper::upgrade::on(&mut request)) } else { None };
        Self { upgrade, body: request.into_body(), marks_ends: false }
    }

    /// For a request whose body was already read (exec start has one).
    pub(crate) fn without_body(upgrade: Option<OnUpgrade>) -> Self {
        Self { upgrade, body: Body::empty(), marks_ends: false }
    }

    /// In Docker's protocol a lost connection looks like the end, so half of a dump would pass for the whole. With
    /// `marks_ends`, each piece of the input has its length in front, and both directions end with an empty piece.
    pub(crate) fn marking_ends(self, marks_ends: bool) -> Self {
        Self { marks_ends, ..self }
    }

    /// Sends the response, and then connects the client with `process`. Without an upgrade header, the output is the
    /// body of a 200 and the request's body is the input: that is as much of the protocol before API 1.20 as HTTP
    /// allows.
    pub(crate) async fn connect(
        self,
        process: impl Future<Output = Attached> + Send + 'static,
        (framing, keys): (Framing, Option<DetachKeys>),
        version: ApiVersion,
        state: &ServerState,
        on_detach: impl FnOnce() + Send + 'static,
    ) -> Response {
        let content_type = framing.content_type(version);
        let Some(upgrade) = self.upgrade else {
            let Attached { stdin, output, .. } = process.await;
            return plain(self.body, stdin, output, framing, content_type, state);
        };
        let stop = state.stop().clone();
        state.work().spawn(async move {
            let client = match upgrade.await.map(Upgraded::downcast::<TokioIo<Inbound<Connection>>>) {
                Ok(Ok(parts)) => Client::new(parts.io.into_inner().into_inner(), parts.read_buf, self.marks_ends),
                Ok(Err(_)) => return tracing::error!("a hijacked connection is not one of this server"),
                Err(error) => {
                    return tracing::debug!(%error, "client disconnected before the connection was hijacked");
                }
            };
            let Attached { stdin, output, .. } = process.await;
            // docker-py reads the head of the response through a buffer, and drops the output that came with it.
            has_read(client.socket.as_ref(), HEAD_TIMEOUT).await;
            if pump(client, stdin, output, framing, keys, &stop).await {
                on_detach();
            }
        });
        Response::builder()
            .status(StatusCode::SWITCHING_PROTOCOLS)
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, "tcp")
            .header(header::CONTENT_TYPE, content_type)
            .body(Body::empty())
            .expect("status and headers are constants")
    }
}

fn plain(
    body: Body,
    stdin: Option<StdinWriter>,
    output: OutputStream,
    framing: Framing,
    content_type: &'static str,
    state: &ServerState,
) -> Response {
    if let Some(stdin) = stdin {
        let stop = state.stop().clone();
        state.work().spawn(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = feed(body, stdin) => {}
            }
        });
    }
    super::lines::streamed(content_type, framed(output, framing), state.stop())
}

fn framed(output: OutputStream, framing: Framing) -> impl Stream<Item = Bytes> + Send {
    output.filter_map(move |chunk| {
        std::future::ready(match chunk {
            Ok(chunk) => Some(framing.wrap(chunk.stream, chunk.data)),
            Err(error) => {
                tracing::debug!(%error, "output ended early");
                None
            }
        })
    })
}

async fn feed(mut body: Body, mut stdin: StdinWriter) {
    while let Some(Ok(frame)) = body.frame().await {
        if let Ok(data) = frame.into_data()
            && stdin.write_all(&data).await.is_err()
        {
            return;
        }
    }
    let _ = stdin.close().await;
}

/// Reason for the end of the input.
#[derive(Debug, PartialEq, Eq)]
enum InputEnd {
    Gone,
    Detached,
}

/// A client's connection after the response.
struct Client<T> {
    io: T,
    /// Input that was read with the request.
    input: Bytes,
    /// The connection once more if it is a unix socket, to see what the client has read.
    socket: Option<OwnedFd>,
    marks_ends: bool,
}

impl Client<Connection> {
    fn new(connection: Connection, input: Bytes, marks_ends: bool) -> Self {
        Self { socket: connection.unix_socket(), io: connection, input, marks_ends }
    }
}

/// Waits until the client of a unix socket has read everything.
async fn has_read(socket: Option<&OwnedFd>, at_most: Duration) {
    let deadline = Instant::now() + at_most;
    while socket.is_some_and(|socket| skep_os::socket::unread_bytes(socket) > 0) && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Copies in both directions until the output ends or the client disconnects or detaches. Returns true if it detached.
async fn pump<T>(
    client: Client<T>,
    stdin: Option<StdinWriter>,
    mut output: OutputStream,
    framing: Framing,
    keys: Option<DetachKeys>,
    stop: &CancellationToken,
) -> bool
where
    T: AsyncRead + AsyncWrite + Send,
{
    let Client { io, input, socket, marks_ends } = client;
    let (reader, mut writer) = tokio::io::split(io);
    // The output is dropped only when the client has read it: the event `die` waits for that.
    let copy_output = async {
        copy_output(&mut output, &mut writer, framing).await;
        if marks_ends && !stop.is_cancelled() {
            let _ = writer.write_all(&super::stdcopy::frame(StdStream::Stdout, &[])).await;
        }
        has_read(socket.as_ref(), READ_TIMEOUT).await;
    };
    let mut reader = std::io::Cursor::new(input).chain(reader);
    let copy_input = async {
        match stdin {
            Some(stdin) if marks_ends => copy_pieces(&mut reader, stdin).await.unwrap_or(InputEnd::Gone),
            stdin => copy_input(&mut reader, stdin, keys).await,
        }
    };
    let early_end = tokio::select! {
        () = stop.cancelled() => Some(InputEnd::Gone),
        () = copy_output => None,
        end = copy_input => Some(end),
    };
    let _ = writer.shutdown().await;
    drop(output);
    let may_have_unread = socket.is_none_or(|socket| skep_os::socket::unread_bytes(socket) > 0);
    if early_end.is_none() && may_have_unread {
        stop.run_until_cancelled(discard_input(reader)).await;
    }
    early_end == Some(InputEnd::Detached)
}

/// A lingering close. Input for a closed connection would reset it, and TCP and every relay would then drop the output
/// that is still on its way.
async fn discard_input(mut reader: impl AsyncRead + Unpin) {
    let discard = async {
        let mut buffer = vec![0; 64 << 10];
        while matches!(reader.read(&mut buffer).await, Ok(1..)) {
            tokio::time::sleep(DISCARD_PAUSE).await;
        }
    };
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, discard).await;
}

/// Copies an input with marked ends. If that breaks off, the process never reads an end of its input.
async fn copy_pieces<R: AsyncRead + Unpin>(mut reader: R, mut stdin: StdinWriter) -> std::io::Result<InputEnd> {
    stdin.keep_open_on_drop();
    loop {
        let mut piece = vec![0; reader.read_u16().await?.into()];
        reader.read_exact(&mut piece).await?;
        if piece.is_empty() || stdin.write_all(&piece).await.is_err() {
            let _ = stdin.close().await;
            return Ok(copy_input(reader, None, None).await);
        }
    }
}

/// Copies the client's input to the process. When the input ends, the process's input is closed, and the client is
/// watched: one that only half-closed the connection still wants the output. One that has gone does not, and a quiet
/// process would never reveal it.
async fn copy_input<R: AsyncRead + Unpin>(
    mut reader: R,
    mut stdin: Option<StdinWriter>,
    mut keys: Option<DetachKeys>,
) -> InputEnd {
    let mut buffer = vec![0_u8; 32 * 1024];
    loop {
        let input = match reader.read(&mut buffer).await {
            Err(_) => return InputEnd::Gone,
            Ok(0) => {
                if let Some(stdin) = stdin.take() {
                    let _ = stdin.close().await;
                }
                tokio::time::sleep(WATCH_PERIOD).await;
                continue;
            }
            Ok(n) => &buffer[..n],
        };
        let passed = match &mut keys {
            None => ScannedInput { data: input.to_vec(), detach: false },
            Some(keys) => keys.scan(input),
        };
        // If the process does not read its input, it is dropped. Otherwise the client's writes would block.
        if let Some(writer) = &mut stdin
            && writer.write_all(&passed.data).await.is_err()
        {
            stdin = None;
        }
        if passed.detach {
            return InputEnd::Detached;
        }
    }
}

async fn copy_output<W: AsyncWrite + Unpin>(output: &mut OutputStream, writer: &mut W, framing: Framing) {
    while let Some(chunk) = output.next().await {
        let bytes = match chunk {
            Ok(chunk) => framing.wrap(chunk.stream, chunk.data),
            Err(error) if framing == Framing::Multiplexed => {
                super::stdcopy::frame(StdStream::Stderr, format!("error from daemon in stream: {error}\n").as_bytes())
            }
            Err(_) => return,
        };
        if writer.write_all(&bytes).await.is_err() || writer.flush().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use skep_engine::container::OutputChunk;

    use super::*;

    fn output(pieces: Vec<(StdStream, &'static [u8])>) -> OutputStream {
        let pieces =
            pieces.into_iter().map(|(stream, data)| Ok(OutputChunk { stream, data: Bytes::from_static(data) }));
        stream::iter(pieces).boxed()
    }

    fn client_of<T>(io: T) -> Client<T> {
        Client { io, input: Bytes::new(), socket: None, marks_ends: false }
    }

    async fn read_all(mut client: tokio::io::DuplexStream) -> Vec<u8> {
        let mut got = Vec::new();
        client.read_to_end(&mut got).await.unwrap();
        got
    }

    #[tokio::test]
    async fn output_is_framed_and_its_end_closes_the_connection() {
        let (client, server) = tokio::io::duplex(1024);
        let stop = CancellationToken::new();
        let pieces = output(vec![(StdStream::Stdout, b"out"), (StdStream::Stderr, b"err")]);
        let (got, detached) =
            tokio::join!(read_all(client), pump(client_of(server), None, pieces, Framing::Multiplexed, None, &stop));
        assert_eq!(got, b"\x01\0\0\0\0\0\0\x03out\x02\0\0\0\0\0\0\x03err");
        assert!(!detached);
    }

    #[tokio::test]
    async fn a_client_that_ends_its_input_still_gets_the_output() {
        let (mut client, server) = tokio::io::duplex(1024);
        let stop = CancellationToken::new();
        client.shutdown().await.unwrap();
        let pieces = output(vec![(StdStream::Stdout, b"late")]);
        let (got, _) = tokio::join!(read_all(client), pump(client_of(server), None, pieces, Framing::Raw, None, &stop));
        assert_eq!(got, b"late");
    }

    #[tokio::test]
    async fn a_disconnected_client_ends_a_quiet_stream() {
        let (client, server) = tokio::net::UnixStream::pair().unwrap();
        let quiet: OutputStream = stream::pending().boxed();
        let stop = CancellationToken::new();
        let pumped = tokio::spawn(async move {
            let connection = Connection::Unix(server);
            pump(client_of(connection), None, quiet, Framing::Raw, None, &stop).await
        });
        drop(client);
        let ended = tokio::time::timeout(Duration::from_secs(10), pumped).await;
        assert!(!ended.expect("ends by itself").unwrap());
    }

    #[tokio::test]
    async fn stopping_the_server_ends_a_quiet_stream() {
        let (client, server) = tokio::io::duplex(1024);
        let stop = CancellationToken::new();
        stop.cancel();
        let quiet: OutputStream = stream::pending().boxed();
        let (got, _) = tokio::join!(read_all(client), pump(client_of(server), None, quiet, Framing::Raw, None, &stop));
        assert!(got.is_empty());
    }
}

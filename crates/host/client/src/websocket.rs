//! Tunnels a connection to the daemon through a WebSocket. CDNs pass WebSockets but no other HTTP upgrade, such as the
//! upgrade that `docker exec` uses.
//!
//! The bytes travel as binary messages. An empty message ends one direction, because a CDN that sees the end of one
//! direction of TCP closes both.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::sync::Notify;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{Message, WebSocketConfig};

pub use tokio_tungstenite::tungstenite::protocol::Role;

/// Route at which a daemon serves its API inside a WebSocket.
pub const PATH: &str = "/skep/connection";
/// Keeps proxies from closing a quiet connection.
pub const PING_PERIOD: Duration = Duration::from_secs(25);
const MESSAGE_BYTES: usize = 64 << 10;

/// Returns the connection that is inside a WebSocket whose handshake is done.
pub fn inner_connection(socket: Upgraded, role: Role) -> DuplexStream {
    let (ours, theirs) = tokio::io::duplex(MESSAGE_BYTES);
    tokio::spawn(carry(TokioIo::new(socket), role, ours));
    theirs
}

async fn carry(socket: impl AsyncRead + AsyncWrite + Unpin, role: Role, inner: DuplexStream) {
    let limits = WebSocketConfig::default().max_message_size(Some(MESSAGE_BYTES)).max_frame_size(Some(MESSAGE_BYTES));
    let (mut outgoing, mut incoming) = WebSocketStream::from_raw_socket(socket, role, Some(limits)).await.split();
    let (mut reader, mut writer) = tokio::io::split(inner);
    let peer_has_ended = Notify::new();

    let receive = async {
        while let Some(Ok(message)) = incoming.next().await {
            match message {
                Message::Binary(bytes) if bytes.is_empty() => {
                    let _ = writer.shutdown().await;
                    peer_has_ended.notify_one();
                }
                // Without a reader the bytes are dropped. A close would lose what is still on its way to the peer.
                Message::Binary(bytes) => _ = writer.write_all(&bytes).await,
                _ => {}
            }
        }
    };
    let send = async {
        let mut buffer = vec![0; MESSAGE_BYTES];
        let mut has_ended = false;
        loop {
            let message = tokio::select! {
                read = reader.read(&mut buffer), if !has_ended => {
                    let length = read.unwrap_or(0);
                    has_ended = length == 0;
                    Message::Binary(Bytes::copy_from_slice(&buffer[..length]))
                }
                () = peer_has_ended.notified(), if has_ended => break,
                () = tokio::time::sleep(PING_PERIOD) => Message::Ping(Bytes::new()),
            };
            if outgoing.send(message).await.is_err() {
                break;
            }
        }
        let _ = outgoing.close().await;
        // The messages that have arrived are still passed on.
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = receive => {}
        () = send => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_end_of_one_direction_leaves_the_other_open() {
        let (client_socket, server_socket) = tokio::io::duplex(1000);
        let [(mut client, client_task), (mut server, server_task)] =
            [(client_socket, Role::Client), (server_socket, Role::Server)].map(|(socket, role)| {
                let (ours, theirs) = tokio::io::duplex(1000);
                (theirs, tokio::spawn(carry(socket, role, ours)))
            });
        let input = Vec::from_iter((0..300_000_u32).map(|number| number.to_le_bytes()[1]));
        let echo_after_the_end = async move {
            let mut received = Vec::new();
            server.read_to_end(&mut received).await.unwrap();
            server.write_all(&received).await.unwrap();
        };
        let mut output = Vec::new();
        let talk = async {
            client.write_all(&input).await.unwrap();
            client.shutdown().await.unwrap();
            client.read_to_end(&mut output).await.unwrap();
        };
        tokio::join!(echo_after_the_end, talk);
        assert!(output == input);
        tokio::try_join!(client_task, server_task).unwrap();
    }
}

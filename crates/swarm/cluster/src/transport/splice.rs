//! Tunnels a byte stream through a streaming RPC. An empty message closes one direction, so that a connection can be
//! half closed.

use std::fmt::{Display, Formatter};

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio_stream::{Stream, StreamExt};

use super::proto::Envelope;

/// Header that lets a node connect to a follower without the leader in between:
///
/// 1. The follower sends its [`Direct`] in this header of `Control.Reach`.
/// 2. The node sets the header, with any value, on `Dispatcher.Reached`.
/// 3. The leader refuses that call and returns the [`Direct`], which the node then calls.
pub const DIRECT_HEADER: &str = "skep-direct";

/// Address that a node calls instead of the leader, and the ticket that it presents there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Direct {
    pub address: String,
    pub ticket: u64,
}

impl Display for Direct {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.address, self.ticket)
    }
}

impl Direct {
    pub fn of(header: &str) -> Option<Self> {
        let (address, ticket) = header.split_once(' ')?;
        Some(Self { address: address.to_owned(), ticket: ticket.parse().ok()? })
    }
}

const PIECE: usize = 32 * 1024;
/// Envelopes in flight per direction. A slow reader slows the writer down instead of using memory.
pub const IN_FLIGHT: usize = 16;

/// Copies both directions until they have ended, or the call has.
pub async fn splice(
    connection: DuplexStream,
    mut incoming: impl Stream<Item = Envelope> + Unpin,
    outgoing: mpsc::Sender<Envelope>,
) {
    let (mut reader, mut writer) = tokio::io::split(connection);
    let (closed, is_closed) = tokio::sync::oneshot::channel::<()>();
    let out = async move {
        let mut buffer = vec![0; PIECE];
        loop {
            let length = reader.read(&mut buffer).await.unwrap_or(0);
            let piece = Envelope { body: Bytes::copy_from_slice(&buffer[..length]) };
            if outgoing.send(piece).await.is_err() || length == 0 {
                break;
            }
        }
        // Dropping `outgoing` ends the call, and with it the other direction.
        let _ = is_closed.await;
    };
    // A broken call ends both directions, an empty envelope only one.
    let (broken, is_broken) = tokio::sync::oneshot::channel::<()>();
    let into = async {
        while let Some(Envelope { body }) = incoming.next().await {
            if body.is_empty() {
                let _ = writer.shutdown().await;
                drop(closed);
                // After an empty envelope, only the end of the call can follow.
                while incoming.next().await.is_some() {}
                break;
            }
            if writer.write_all(&body).await.is_err() {
                break;
            }
        }
        let _ = writer.shutdown().await;
        drop(broken);
    };
    tokio::join!(into, async {
        tokio::select! { () = out => {}, _ = is_broken => {} }
    });
}

#[cfg(test)]
mod tests {
    use tokio_stream::wrappers::ReceiverStream;

    use super::*;

    #[tokio::test]
    async fn a_tunnel_can_be_half_closed_and_ends_when_both_sides_have_closed() {
        let [(mut client, near), (mut server, far)] = [(); 2].map(|()| tokio::io::duplex(64));
        let [(to_far, from_near), (to_near, from_far)] = [(); 2].map(|()| mpsc::channel(IN_FLIGHT));
        let talk = async move {
            let mut heard = String::new();
            client.shutdown().await.unwrap();
            server.read_to_string(&mut heard).await.unwrap();
            server.write_all(b"answer").await.unwrap();
            drop(server);
            client.read_to_string(&mut heard).await.unwrap();
            heard
        };
        let ends =
            (splice(near, ReceiverStream::new(from_far), to_far), splice(far, ReceiverStream::new(from_near), to_near));
        let all =
            tokio::time::timeout(std::time::Duration::from_secs(10), async { tokio::join!(talk, ends.0, ends.1).0 });
        assert_eq!(all.await.unwrap(), "answer");
    }
}

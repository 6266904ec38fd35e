//! Carries a byte stream in the envelopes of a call. An empty envelope closes its direction, so that half a connection
//! can be closed.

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
    let out = async {
        let mut buffer = vec![0; PIECE];
        loop {
            let length = reader.read(&mut buffer).await.unwrap_or(0);
            let piece = Envelope { body: Bytes::copy_from_slice(&buffer[..length]) };
            if outgoing.send(piece).await.is_err() || length == 0 {
                return;
            }
        }
    };
    // A broken call ends both directions, an empty envelope only one.
    let (broken, is_broken) = tokio::sync::oneshot::channel::<()>();
    let into = async {
        while let Some(Envelope { body }) = incoming.next().await {
            if body.is_empty() {
                let _ = writer.shutdown().await;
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

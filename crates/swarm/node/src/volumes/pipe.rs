//! Adapts a streaming RPC to a blocking byte stream. The crate `skep-mirror` needs such a stream to copy a volume's
//! files between hosts.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use skep_cluster::transport::proto::Envelope;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::failed_call::cause;

/// Size limit of an envelope that is sent.
const PIECE_BYTES: usize = 512 << 10;
/// Envelopes that wait to be sent. Received ones wait in the HTTP/2 window.
pub(super) const IN_FLIGHT: usize = 4;

/// Must be used on a thread outside the runtime. Dropping it ends the call.
pub(super) struct Pipe {
    incoming: BoxStream<'static, Result<Envelope, Status>>,
    unread: Bytes,
    outgoing: mpsc::Sender<Envelope>,
    /// Fails every read and write, also one that waits for a peer that does nothing.
    cancel: CancellationToken,
    runtime: Handle,
}

impl Pipe {
    pub(super) fn new(
        incoming: BoxStream<'static, Result<Envelope, Status>>,
        outgoing: mpsc::Sender<Envelope>,
        cancel: CancellationToken,
    ) -> Self {
        Self { incoming, unread: Bytes::new(), outgoing, cancel, runtime: Handle::current() }
    }

    /// Returns both ends of a stream within this daemon. Each token ends one of them.
    pub(super) fn pair(near: CancellationToken, far: CancellationToken) -> (Self, Self) {
        let [(to_far, from_near), (to_near, from_far)] = [(); 2].map(|()| mpsc::channel(IN_FLIGHT));
        let end =
            |incoming, outgoing, cancel| Self::new(ReceiverStream::new(incoming).map(Ok).boxed(), outgoing, cancel);
        (end(from_far, to_far, near), end(from_near, to_near, far))
    }
}

/// Blocks until `work` is done or the copy is cancelled.
pub(super) fn wait<T>(runtime: &Handle, cancel: &CancellationToken, work: impl Future<Output = T>) -> io::Result<T> {
    runtime.block_on(async {
        tokio::select! {
            biased;
            () = cancel.cancelled() => Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the copy has ended")),
            done = work => Ok(done),
        }
    })
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            match wait(&self.runtime, &self.cancel, self.incoming.next())? {
                Some(envelope) => self.unread = envelope.map_err(|status| io::Error::other(cause(&status)))?.body,
                None => return Ok(0),
            }
        }
        let length = buffer.len().min(self.unread.len());
        self.unread.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE_BYTES)];
        let sending = self.outgoing.send(Envelope { body: Bytes::copy_from_slice(piece) });
        wait(&self.runtime, &self.cancel, sending)?.map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(cancel: &CancellationToken) -> (Pipe, Pipe) {
        Pipe::pair(cancel.clone(), cancel.clone())
    }

    #[tokio::test]
    async fn bytes_arrive_in_order_until_the_other_end_is_dropped() {
        let (mut near, mut far) = pair(&CancellationToken::new());
        let sent: Vec<u8> = (0..PIECE_BYTES * 5 + 3).map(|index| (index % 251) as u8).collect();
        let expected = sent.clone();
        let writing = skep_os::blocking(move || near.write_all(&sent).unwrap());
        let reading = skep_os::blocking(move || {
            let mut received = Vec::new();
            far.read_to_end(&mut received).unwrap();
            received
        });
        assert!(tokio::join!(writing, reading).1 == expected);
    }

    #[tokio::test]
    async fn cancelling_frees_a_writer_whose_peer_does_not_read() {
        let cancel = CancellationToken::new();
        let (mut near, _far) = pair(&cancel);
        let queue = near.outgoing.clone();
        let writing = tokio::task::spawn_blocking(move || near.write_all(&vec![0; PIECE_BYTES * (IN_FLIGHT + 1)]));
        while queue.capacity() > 0 {
            tokio::task::yield_now().await;
        }
        cancel.cancel();
        assert_eq!(writing.await.unwrap().unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    }
}

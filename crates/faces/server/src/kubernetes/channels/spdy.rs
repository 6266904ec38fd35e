//! Carries the stdin, stdout and other channels of `kubectl exec` and `kubectl attach` over a SPDY connection, with one
//! SPDY stream for each channel.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use skep_kube::serving::channels::{CLOSE, STREAM_TYPES, message};
use skep_kube::serving::spdy::{self, Frame, Session};
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::io::ReaderStream;

use super::{CLOSE_TIMEOUT, Channels};
use crate::stream::upgrade::PING_PERIOD;

/// Time that a client has to open its streams.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
const PIECE_BYTES: usize = 32 << 10;
/// The pings of a server have even ids, and those of a client odd ones.
const OWN_PING: u32 = 2;

pub(super) struct Connection {
    input: Input,
    to_client: WriteHalf<TokioIo<Upgraded>>,
    from_handler: mpsc::Receiver<Vec<u8>>,
}

struct Input {
    from_client: ReaderStream<ReadHalf<TokioIo<Upgraded>>>,
    to_handler: mpsc::Sender<Vec<u8>>,
    session: Session,
    /// By channel.
    streams: BTreeMap<u8, u32>,
}

impl Connection {
    /// Waits until the client has a stream for each of the `wanted` channels.
    pub(super) async fn open(client: Upgraded, wanted: Vec<u8>, handler: Channels) -> Option<Self> {
        let (from_client, mut to_client) = tokio::io::split(TokioIo::new(client));
        let mut input = Input {
            from_client: ReaderStream::with_capacity(from_client, PIECE_BYTES),
            to_handler: handler.outgoing,
            session: Session::default(),
            streams: BTreeMap::new(),
        };
        let opened = async {
            while !wanted.iter().all(|channel| input.streams.contains_key(channel)) {
                to_client.write_all(&input.next_reply().await?).await.ok()?;
            }
            Some(())
        };
        timeout(OPEN_TIMEOUT, opened).await.ok()??;
        Some(Self { input, to_client, from_handler: handler.incoming })
    }

    pub(super) async fn carry(self) -> Option<()> {
        let Self { mut input, mut to_client, mut from_handler } = self;
        let streams = input.streams.clone();
        let (reply, mut replies) = mpsc::channel(1);
        let inward = async {
            loop {
                // Nobody takes replies after the last output.
                let _ = reply.send(input.next_reply().await?).await;
            }
        };
        let outward = async {
            loop {
                let frame = tokio::select! {
                    frame = replies.recv() => frame?,
                    () = sleep(PING_PERIOD) => spdy::ping(OWN_PING),
                    message = from_handler.recv() => {
                        let Some([channel, bytes @ ..]) = message.as_deref() else { break };
                        match streams.get(channel) {
                            Some(stream) if !bytes.is_empty() => spdy::data(*stream, bytes),
                            _ => continue,
                        }
                    }
                };
                to_client.write_all(&frame).await.ok()?;
            }
            replies.close();
            to_client.write_all(&Vec::from_iter(streams.values().copied().flat_map(spdy::end))).await.ok()?;
            sleep(CLOSE_TIMEOUT).await;
            Some(())
        };
        tokio::select! {
            ended = inward => ended,
            ended = outward => ended,
        }
    }
}

impl Input {
    /// Passes data on until a frame needs a reply. Returns `None` if the client has gone or broken the protocol.
    async fn next_reply(&mut self) -> Option<Vec<u8>> {
        loop {
            match self.session.next_frame().ok()? {
                None => self.session.receive(&self.from_client.next().await?.ok()?),
                Some(Frame::Open { stream, headers }) => {
                    let asked = headers.get("streamtype")?;
                    let (_, channel) = STREAM_TYPES.into_iter().find(|(name, _)| name == asked)?;
                    self.streams.insert(channel, stream);
                    return self.session.accept(stream).ok();
                }
                Some(Frame::Data { stream, bytes, is_last }) => self.pass_on(stream, &bytes, is_last).await,
                Some(Frame::Reset { stream }) => self.pass_on(stream, &[], true).await,
                Some(Frame::Ping { id }) if id != OWN_PING => return Some(spdy::ping(id)),
                Some(Frame::Ping { .. } | Frame::Other) => {}
            }
        }
    }

    /// Drops the data if the handler has ended.
    async fn pass_on(&mut self, stream: u32, bytes: &[u8], is_last: bool) {
        let Some((&channel, _)) = self.streams.iter().find(|(_, known)| **known == stream) else { return };
        if !bytes.is_empty() {
            let _ = self.to_handler.send(message(channel, bytes)).await;
        }
        if is_last {
            let _ = self.to_handler.send(vec![CLOSE, channel]).await;
        }
    }
}

//! The control connection between the host with a volume's standby copy (an asynchronous replica) and the host with the
//! volume itself. The connection lasts for one update of the standby copy.
//!
//! Both ends send heartbeats. A host that loses power closes no connection, and the transport would need 15 seconds to
//! notice.

use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use skep_cluster::transport::proto::Envelope;
use skep_cluster::transport::{pack, unpack};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::Status;

const HEARTBEAT_PERIOD: Duration = Duration::from_millis(400);
/// Time without a heartbeat after which an update fails.
pub(super) const SILENCE: Duration = Duration::from_secs(5);
/// The same on the home while its writers are frozen.
pub(super) const SILENCE_IN_FREEZE: Duration = Duration::from_secs(2);

/// Dropping it ends the call.
pub(super) struct Outgoing(mpsc::UnboundedSender<Envelope>);

pub(super) struct Incoming(pub(super) BoxStream<'static, Result<Envelope, Status>>);

/// Returns the sender, and the stream for the transport. An empty envelope is a heartbeat.
pub(super) fn outgoing() -> (Outgoing, impl Stream<Item = Envelope> + Send + 'static) {
    let (sender, messages) = mpsc::unbounded_channel();
    let stream = futures_util::stream::unfold(messages, |mut messages| async move {
        let next = timeout(HEARTBEAT_PERIOD, messages.recv()).await.unwrap_or_else(|_| Some(Envelope::default()));
        next.map(|envelope| (envelope, messages))
    });
    (Outgoing(sender), stream)
}

impl Outgoing {
    /// [`Incoming::receive`] reports a call that has ended.
    pub(super) fn send(&self, message: &impl Serialize) {
        let _ = self.0.send(pack(message));
    }
}

impl Incoming {
    /// Waits for a message for as long as heartbeats come. Cancel-safe.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self, silence: Duration) -> Result<T, Status> {
        loop {
            let next = timeout(silence, self.0.next()).await.map_err(|_| Status::unavailable("it does not answer"))?;
            let envelope = next.ok_or_else(|| Status::unavailable("it closed the connection"))??;
            if !envelope.body.is_empty() {
                return unpack(&envelope);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_peer_may_take_long_but_may_not_fall_silent() {
        let (sender, stream) = outgoing();
        let until_power_cut = stream.take_until(sleep(SILENCE * 20)).chain(futures_util::stream::pending());
        let mut incoming = Incoming(until_power_cut.map(Ok).boxed());
        let began = Instant::now();
        let answer_late = async {
            sleep(SILENCE * 10).await;
            sender.send(&7_u8);
        };
        assert_eq!(tokio::join!(incoming.receive::<u8>(SILENCE), answer_late).0.unwrap(), 7);
        assert_eq!(incoming.receive::<u8>(SILENCE).await.unwrap_err().message(), "it does not answer");
        assert!(began.elapsed() <= SILENCE * 21);
    }
}

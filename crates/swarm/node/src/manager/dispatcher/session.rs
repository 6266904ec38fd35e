//! The leader's end of its session with one node. It holds the stream of messages to the node.
//!
//! It also remembers what the node was last sent: the root CA's certificate, the public key of the CA that signs node
//! certificates, and the key that encrypts gossip. The signing CA is the root CA itself, except while the root CA is
//! being rotated.

use skep_cluster::message::{Down, Trust, Welcome};
use skep_cluster::transport::pack;
use skep_cluster::transport::proto::Envelope;
use skep_model::SessionId;
use skep_model::nodes::cluster::GossipKey;
use tokio::sync::mpsc;
use tonic::Status;

use super::DownStream;

/// Limit of messages in flight to one node. A node that does not read them gets its whole assignment set once it does.
const DOWN_IN_FLIGHT: usize = 256;

pub(super) struct Session {
    pub(super) id: SessionId,
    down: mpsc::Sender<Result<Envelope, Status>>,
    /// Number of the gossip key that was sent last.
    gossip_key: Option<u32>,
    /// The root and issuer that the node has, or that were sent last.
    trust: Trust,
}

impl Session {
    /// Opens the session with a welcome message.
    pub(super) fn open(welcome: Welcome, trust: Trust) -> (Self, DownStream) {
        let (down, stream) = mpsc::channel(DOWN_IN_FLIGHT);
        let session = Self { id: welcome.session_id.clone(), down, gossip_key: None, trust };
        session.send(&Down::Welcome(welcome));
        (session, stream)
    }

    /// Sends the root, issuer and gossip key that the node lacks. Returns false if the node does not read.
    pub(super) fn introduce(&mut self, trust: Option<&Trust>, key: Option<&GossipKey>) -> bool {
        if let Some(trust) = trust.filter(|trust| self.trust != **trust) {
            if !self.send(&Down::Trust(trust.clone())) {
                return false;
            }
            self.trust = trust.clone();
        }
        if let Some(key) = key.filter(|key| self.gossip_key != Some(key.number)) {
            if !self.send(&Down::Gossip(key.clone())) {
                return false;
            }
            self.gossip_key = Some(key.number);
        }
        true
    }

    /// Returns false if the node has stopped reading or its session has ended.
    pub(super) fn send(&self, message: &Down) -> bool {
        self.down.try_send(Ok(pack(message))).is_ok()
    }
}

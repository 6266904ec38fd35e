//! The encryption state between this host and one peer on one overlay network. Each direction has its own lock, since
//! one thread sends and another receives.

use std::net::Ipv4Addr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use skep_model::networking::network::NetworkKeys;
use skep_os::locked;

use super::open::Receiver;
use super::seal::{Direction, Sender};
use super::wire::AssociationId;

/// Limit for hellos to a peer in one period, however often it asks or does not answer.
const HELLOS: u32 = 8;
const HELLOS_PERIOD: Duration = Duration::from_millis(50);

pub(super) struct Channel {
    pub(super) peer: Ipv4Addr,
    pub(super) sender: Mutex<Sender>,
    pub(super) receiver: Mutex<Receiver>,
    /// Start of the present period, and the hellos sent in it.
    hellos_sent: Mutex<(Instant, u32)>,
}

impl Channel {
    /// Each channel has a new association, so that a host that returns to a network never uses a key and counter again.
    pub(super) fn new(vni: u32, own: Ipv4Addr, peer: Ipv4Addr) -> Self {
        let association: AssociationId = rand::random();
        Self {
            peer,
            sender: Mutex::new(Sender::new(Direction { vni, from: own, to: peer }, association)),
            receiver: Mutex::new(Receiver::new(Direction { vni, from: peer, to: own }, association)),
            hellos_sent: Mutex::new((Instant::now(), 0)),
        }
    }

    pub(super) fn use_keys(&self, keys: &NetworkKeys) {
        // The receiver is first: the peer may answer a new key's first datagram with the same key.
        locked(&self.receiver).use_keys(keys);
        locked(&self.sender).use_keys(keys);
    }

    /// Starts a new association in both directions. `receiver` is this channel's own, which the caller has locked.
    pub(super) fn renew(&self, receiver: &mut Receiver) {
        let association: AssociationId = rand::random();
        receiver.renew(association);
        locked(&self.sender).renew(association);
    }

    /// Returns whether a hello may be sent now, and counts it as sent.
    pub(super) fn may_send_hello(&self) -> bool {
        let mut hellos_sent = locked(&self.hellos_sent);
        let now = Instant::now();
        if now.duration_since(hellos_sent.0) >= HELLOS_PERIOD {
            *hellos_sent = (now, 0);
        }
        hellos_sent.1 += 1;
        hellos_sent.1 <= HELLOS
    }
}

//! Tests of which datagrams the encrypted tunnel accepts and which it drops, such as forged or replayed datagrams.

use std::net::Ipv4Addr;

use skep_model::Timestamp;
use skep_model::containers::secret::SecretBytes;
use skep_model::networking::network::{NetworkKey, NetworkKeys};

use super::open::{Content, Dropped, Receiver};
use super::seal::{Direction, Sender};
use super::wire::{AssociationId, HEADER, OVERHEAD, name_of};

const SIZE: usize = 1472;

fn secret(byte: u8) -> SecretBytes {
    SecretBytes(vec![byte; 32])
}

fn keys() -> NetworkKeys {
    NetworkKeys::new(secret(1), secret(2), Timestamp::ZERO)
}

struct Side {
    association: AssociationId,
    sender: Sender,
    receiver: Receiver,
}

const A: Ipv4Addr = Ipv4Addr::new(192, 168, 0, 1);
const B: Ipv4Addr = Ipv4Addr::new(192, 168, 0, 2);

fn side(vni: u32, own: Ipv4Addr, peer: Ipv4Addr, association: u8) -> Side {
    let association = [association; 16];
    let mut sender = Sender::new(Direction { vni, from: own, to: peer }, association);
    let mut receiver = Receiver::new(Direction { vni, from: peer, to: own }, association);
    sender.use_keys(&keys());
    receiver.use_keys(&keys());
    Side { association, sender, receiver }
}

impl Side {
    fn send_hello(&mut self, to: u64) -> Vec<u8> {
        let mut out = Vec::new();
        assert!(self.sender.send_hello(to, &mut out));
        out
    }

    fn seal(&mut self, message: &[u8]) -> Vec<Vec<u8>> {
        let mut out = Vec::new();
        assert!(self.sender.seal(message, SIZE, &mut out));
        out.chunks(SIZE).map(<[u8]>::to_vec).collect()
    }

    fn renew(&mut self) {
        self.association = self.association.map(|byte| byte + 100);
        self.sender.renew(self.association);
        self.receiver.renew(self.association);
    }

    /// Receives a datagram, and lets both sides exchange the hellos that follow. Returns the message, if there is one.
    fn exchange(&mut self, datagram: &[u8], from: &mut Side) -> Result<Option<Vec<u8>>, Dropped> {
        let answer = match self.receiver.open(&mut datagram.to_vec())? {
            Content::Message(message) => return Ok(Some(message.to_vec())),
            Content::Nothing => return Ok(None),
            Content::NewPeer(peer, message) => {
                assert_eq!(message, None);
                self.sender.set_peer(peer);
                self.send_hello(name_of(&peer))
            }
            Content::WrongAssociation(peer) => self.send_hello(name_of(&peer)),
            Content::PeerRestarted(peer) => {
                self.renew();
                self.send_hello(name_of(&peer))
            }
        };
        from.exchange(&answer, self)
    }

    fn take(&mut self, datagram: &[u8]) -> Result<Option<Vec<u8>>, Dropped> {
        match self.receiver.open(&mut datagram.to_vec())? {
            Content::Message(message) => Ok(Some(message.to_vec())),
            _ => Ok(None),
        }
    }
}

fn pair() -> (Side, Side) {
    let (mut a, mut b) = (side(4097, A, B, 10), side(4097, B, A, 20));
    let hello = a.send_hello(0);
    assert_eq!(b.exchange(&hello, &mut a), Ok(None));
    assert!(a.sender.knows_peer() && b.sender.knows_peer());
    (a, b)
}

#[test]
fn frames_of_any_size_arrive_unchanged_and_travel_encrypted() {
    let (mut a, mut b) = pair();
    for length in [24, SIZE - OVERHEAD, SIZE - OVERHEAD + 1, 9000, 65_559] {
        let message: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
        let datagrams = a.seal(&message);
        assert!(datagrams[..datagrams.len() - 1].iter().all(|d| d.len() == SIZE));
        for sealed in &datagrams {
            assert!(!sealed.windows(16).any(|part| part == &message[..16]), "in the clear");
        }
        let (last, before) = datagrams.split_last().unwrap();
        for datagram in before {
            assert_eq!(b.take(datagram), Ok(None));
        }
        assert_eq!(b.take(last), Ok(Some(message)));
    }
}

#[test]
fn fragments_arrive_in_any_order_and_a_lost_one_costs_only_its_message() {
    let (mut a, mut b) = pair();
    let message: Vec<u8> = (0..20_000).map(|at| (at % 241) as u8).collect();
    let (first, second) = (a.seal(&message), a.seal(&message));
    for datagram in first[1..].iter().rev().chain(&second[..second.len() - 1]) {
        assert_eq!(b.take(datagram), Ok(None));
    }
    assert_eq!(b.take(second.last().unwrap()), Ok(Some(message.clone())));
    assert_eq!(b.take(&first[0]), Ok(Some(message)));
}

#[test]
fn forged_changed_and_truncated_datagrams_are_dropped() {
    let (mut a, mut b) = pair();
    let sealed = a.seal(&[7; 100]).remove(0);
    for at in 0..sealed.len() {
        let mut bent = sealed.clone();
        bent[at] ^= 1;
        assert!(b.take(&bent).is_err(), "byte {at}");
    }
    for length in 0..sealed.len() {
        assert!(b.take(&sealed[..length]).is_err(), "{length} bytes");
    }
    let mut other = keys();
    other.keys[0].secret = secret(9);
    let mut forger = side(4097, A, B, 10);
    forger.sender.use_keys(&other);
    forger.sender.set_peer(b.association);
    assert_eq!(b.take(&forger.seal(&[7; 100])[0]), Err(Dropped::Forged));
    assert_eq!(b.take(&sealed).unwrap().unwrap(), [7; 100], "none of it did harm");
}

#[test]
fn datagrams_of_another_network_or_host_are_dropped() {
    let (mut a, mut b) = pair();
    let sealed = a.seal(&[7; 100]).remove(0);
    let mut elsewhere = side(4098, B, A, 20);
    assert_eq!(elsewhere.take(&sealed), Err(Dropped::Network));
    // With only the network's number changed: the number is authenticated.
    let mut renumbered = sealed.clone();
    renumbered[3] = 2;
    assert_eq!(elsewhere.take(&renumbered), Err(Dropped::Forged));
    // Sent back to its sender, or on to the receiver in another host's name.
    assert_eq!(a.take(&sealed), Err(Dropped::Forged));
    assert_eq!(side(4097, B, Ipv4Addr::new(192, 168, 0, 3), 20).take(&sealed), Err(Dropped::Forged));
    assert!(b.take(&sealed).is_ok());
}

#[test]
fn replayed_datagrams_are_dropped() {
    let (mut a, mut b) = pair();
    let sealed: Vec<_> = (0..100u8).map(|n| a.seal(&[n; 50]).remove(0)).collect();
    for n in [1u8, 0, 70, 7, 69, 99] {
        let datagram = &sealed[usize::from(n)];
        assert_eq!(b.take(datagram), Ok(Some(vec![n; 50])));
        assert_eq!(b.take(datagram), Err(Dropped::Replayed), "{n} again");
    }
}

#[test]
fn datagrams_recorded_before_a_restart_are_dropped_after_it() {
    let (mut a, b) = pair();
    let recorded = a.seal(&[7; 50]).remove(0);
    let recorded_hello = a.send_hello(name_of(&b.association));

    // The receiver restarts. It has a new association, and accepts nothing that was meant for the earlier one.
    let mut b = side(4097, B, A, 21);
    assert_eq!(b.receiver.open(&mut recorded.clone()), Ok(Content::WrongAssociation(a.association)));
    assert_eq!(b.receiver.open(&mut recorded_hello.clone()), Ok(Content::WrongAssociation(a.association)));
    assert!(!b.sender.knows_peer());
    // The sender's next datagram makes them exchange hellos again.
    let lost = a.seal(&[8; 50]).remove(0);
    assert_eq!(b.exchange(&lost, &mut a), Ok(None));
    let next = a.seal(&[9; 50]).remove(0);
    assert_eq!(b.take(&next), Ok(Some(vec![9; 50])));

    // The sender restarts. Datagrams of its earlier association are void, although they name one that the receiver had.
    let unheard = [a.seal(&[1; 50]).remove(0), a.send_hello(name_of(&b.association))];
    let mut a = side(4097, A, B, 11);
    let hello = a.send_hello(0);
    assert_eq!(b.exchange(&hello, &mut a), Ok(None));
    for datagram in &unheard {
        assert!(matches!(b.receiver.open(&mut datagram.clone()), Ok(Content::WrongAssociation(_))));
    }
    let next = a.seal(&[2; 50]).remove(0);
    assert_eq!(b.take(&next), Ok(Some(vec![2; 50])));
    assert!(a.take(&b.seal(&[3; 50])[0]).unwrap().is_some());
}

#[test]
fn delayed_datagrams_do_no_lasting_harm() {
    let (_, mut b) = pair();
    // An association of the sender that knows the receiver, but from which the receiver has got nothing yet.
    let mut between = side(4097, A, B, 12);
    between.sender.set_peer(b.association);
    let held_back = [between.seal(&[1; 50]).remove(0), between.send_hello(name_of(&b.association))];
    let mut a = side(4097, A, B, 13);
    for datagram in held_back {
        assert_eq!(b.exchange(&datagram, &mut a), Ok(None), "not taken");
        let hello = a.send_hello(0);
        assert_eq!(b.exchange(&hello, &mut a), Ok(None));
        let next = a.seal(&[2; 50]).remove(0);
        assert_eq!(b.take(&next), Ok(Some(vec![2; 50])));
        let back = b.seal(&[3; 50]).remove(0);
        assert_eq!(a.take(&back), Ok(Some(vec![3; 50])));
    }
}

#[test]
fn keys_rotate_without_loss_and_old_keys_are_refused() {
    let (mut a, mut b) = pair();
    let of_the_first = a.seal(&[1; 50]).remove(0);
    let mut rotating = keys();
    for generation in 2..=5u8 {
        rotating.rotate(secret(generation + 1), Timestamp::ZERO);
        assert_eq!(rotating.current, u32::from(generation));
        assert!(rotating.keys.len() == 3);
        // The sender gets the new key first, then the receiver.
        a.sender.use_keys(&rotating);
        let early = a.seal(&[generation; 50]).remove(0);
        assert_eq!(early[4..8], u32::from(generation).to_be_bytes());
        assert_eq!(b.take(&early), Ok(Some(vec![generation; 50])));
        // The other way round: the receiver already accepts the key.
        b.sender.use_keys(&rotating);
        b.receiver.use_keys(&rotating);
        a.receiver.use_keys(&rotating);
        assert!(a.take(&b.seal(&[3; 50])[0]).unwrap().is_some());
    }
    assert_eq!(b.take(&of_the_first), Err(Dropped::Key));
    let mut future = NetworkKeys { keys: vec![NetworkKey { generation: 9, secret: secret(9) }], ..keys() };
    future.current = 9;
    a.sender.use_keys(&future);
    assert_eq!(b.take(&a.seal(&[1; 50])[0]), Err(Dropped::Key));
}

#[test]
fn without_a_key_or_a_known_receiver_nothing_is_sent() {
    let mut out = Vec::new();
    let mut stranger = side(4097, A, B, 10);
    assert!(!stranger.sender.seal(&[1; 50], SIZE, &mut out));
    let (mut a, _) = pair();
    a.sender.use_keys(&NetworkKeys::default());
    assert!(!a.sender.seal(&[1; 50], SIZE, &mut out) && !a.sender.send_hello(0, &mut out));
    // A message of too many fragments is not sent either.
    let (mut a, _) = pair();
    assert!(!a.sender.seal(&vec![1; 256 * (SIZE - OVERHEAD)], SIZE, &mut out));
    assert_eq!(out, [0; 0]);
}

#[test]
fn no_counter_is_used_twice() {
    let (mut a, _) = pair();
    let mut counts = std::collections::BTreeSet::new();
    let mut rotating = keys();
    for round in 0..10 {
        let sealed = a.seal(&[1; 5000]);
        let hello = a.send_hello(0);
        for datagram in sealed.iter().chain([&hello]) {
            assert!(counts.insert(datagram[HEADER - 8..HEADER].to_vec()), "round {round}");
        }
        rotating.rotate(secret(round), Timestamp::ZERO);
        a.sender.use_keys(&rotating);
    }
}

//! Encrypts the tunnel's datagrams to one peer on one network.
//!
//! Datagrams are sealed with AES-256-GCM. Each *association*, which is one session of a sender, has a key of its own,
//! so its counter is a nonce that never repeats. A restarted daemon, or a host that returns to a network, starts a new
//! association and with it gets a new key.

use std::net::Ipv4Addr;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use skep_model::networking::anywhere::HostNumber;
use skep_model::networking::network::{NetworkKey, NetworkKeys};

use super::label::{Cargo, LABEL, Label};
use super::wire::{AssociationId, HEADER, Header, Kind, OVERHEAD, POSITION, TAG, name_of};

const SALT: &[u8] = b"skep overlay v1";

/// Direction between two hosts on one network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Direction {
    pub(super) vni: u32,
    pub(super) from: Ipv4Addr,
    pub(super) to: Ipv4Addr,
}

impl Direction {
    /// Datagrams have a label if the hosts are known by their addresses on the hosts' network.
    fn label(self) -> Option<Label> {
        Some(Label { cargo: Cargo::Network, from: HostNumber::of(self.from)?, to: HostNumber::of(self.to)? })
    }
}

/// Key of an association: HKDF-SHA256 of the network's key, the direction, and the sender's association.
pub(super) fn derive(key: &NetworkKey, direction: Direction, association: &AssociationId) -> Option<LessSafeKey> {
    let (vni, from, to) = (direction.vni.to_be_bytes(), direction.from.octets(), direction.to.octets());
    let info = [&vni[..], &from, &to, association];
    let secret = Salt::new(HKDF_SHA256, SALT).extract(&key.secret.0);
    let expanded = secret.expand(&info, &AES_256_GCM).ok()?;
    Some(LessSafeKey::new(UnboundKey::from(expanded)))
}

pub(super) fn nonce(counter: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[NONCE_LEN - 8..].copy_from_slice(&counter.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}

pub(super) struct Sender {
    direction: Direction,
    association: AssociationId,
    /// The receiver's association, once it is known.
    peer: Option<AssociationId>,
    key: Option<(NetworkKey, LessSafeKey)>,
    counter: u64,
    label: Option<[u8; LABEL]>,
}

impl Sender {
    /// `association` is random, and no other sender has it.
    pub(super) fn new(direction: Direction, association: AssociationId) -> Self {
        Self { direction, association, peer: None, key: None, counter: 0, label: direction.label().map(Label::bytes) }
    }

    /// Seals with the current key from now on.
    pub(super) fn use_keys(&mut self, keys: &NetworkKeys) {
        let key = keys.keys.iter().find(|key| key.generation == keys.current);
        if key != self.key.as_ref().map(|(key, _)| key) {
            self.key = key.and_then(|key| Some((key.clone(), derive(key, self.direction, &self.association)?)));
        }
    }

    /// Starts a new association, which has no peer yet.
    pub(super) fn renew(&mut self, association: AssociationId) {
        let key = self
            .key
            .take()
            .and_then(|(key, _)| derive(&key, self.direction, &association).map(|derived| (key, derived)));
        *self = Self { key, ..Self::new(self.direction, association) };
    }

    pub(super) fn set_peer(&mut self, peer: AssociationId) {
        self.peer = Some(peer);
    }

    pub(super) fn knows_peer(&self) -> bool {
        self.peer.is_some()
    }

    /// Appends the message as datagrams of `size` bytes; the last one may be shorter. Without a key or a known
    /// receiver, appends nothing and returns false: a message has no other way to leave.
    pub(super) fn seal(&mut self, message: &[u8], size: usize, out: &mut Vec<u8>) -> bool {
        let room = size - OVERHEAD - self.label.map_or(0, |label| label.len());
        let (Some(peer), Ok(fragments)) = (self.peer, u8::try_from(message.len().div_ceil(room))) else { return false };
        let start = out.len();
        for (number, fragment) in (0..fragments).zip(message.chunks(room)) {
            if !self.append(Kind::Fragment, name_of(&peer), [number, fragments], fragment, out) {
                out.truncate(start);
                return false;
            }
        }
        true
    }

    /// Appends a hello, which tells the receiver this association. `to` names the receiver's own, or is 0 if it is
    /// unknown.
    pub(super) fn send_hello(&mut self, to: u64, out: &mut Vec<u8>) -> bool {
        self.append(Kind::Hello, to, [0, 1], &[], out)
    }

    fn append(&mut self, kind: Kind, to: u64, position: [u8; POSITION], fragment: &[u8], out: &mut Vec<u8>) -> bool {
        let Some((NetworkKey { generation, .. }, key)) = &self.key else { return false };
        let vni = self.direction.vni;
        let from = self.association;
        let counter = self.counter;
        let header = Header { kind, vni, generation: *generation, from, to, counter }.bytes();
        self.counter += 1;
        let start = out.len();
        out.reserve(LABEL + HEADER + POSITION + fragment.len() + TAG);
        if let Some(label) = &self.label {
            out.extend_from_slice(label);
        }
        out.extend_from_slice(&header);
        let body = out.len();
        out.extend_from_slice(&position);
        out.extend_from_slice(fragment);
        match key.seal_in_place_separate_tag(nonce(counter), Aad::from(header), &mut out[body..]) {
            Ok(tag) => {
                out.extend_from_slice(tag.as_ref());
                true
            }
            Err(_) => {
                out.truncate(start);
                false
            }
        }
    }
}

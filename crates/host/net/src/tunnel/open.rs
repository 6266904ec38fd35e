//! Decrypts and authenticates the tunnel's datagrams from one peer on one network. An *association* is one side's
//! session, with a random id and a key of its own.
//!
//! A datagram is accepted only once, and only if the peer encrypted it for this host's current association. When the
//! peer starts a new association, this host starts a new one too. So datagrams that were recorded or delayed during an
//! earlier association are never accepted. If the peer addresses an earlier association, this host answers with an
//! encrypted datagram that names the current association.

use std::collections::{BTreeMap, VecDeque};

use aws_lc_rs::aead::{Aad, LessSafeKey};
use skep_model::networking::network::{NetworkKey, NetworkKeys};

use super::seal::{Direction, derive, nonce};
use super::window::Window;
use super::wire::{AssociationId, HEADER, Header, Kind, POSITION, name_of};

/// Reassembly buffers for fragmented messages.
const MAX_REASSEMBLIES: usize = 32;

/// Why a datagram was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dropped {
    Malformed,
    /// It belongs to another network.
    Network,
    /// It is sealed with a key that is not accepted any more, or not yet.
    Key,
    /// It was not sealed with the key that it names, or was changed afterwards.
    Forged,
    Replayed,
}

/// Content of an authentic datagram.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Content<'a> {
    Message(&'a [u8]),
    /// A fragment of an incomplete message, or a hello that says nothing new.
    Nothing,
    /// The first datagram from this association of the peer, which already knows this side's. It may have a message.
    NewPeer(AssociationId, Option<&'a [u8]>),
    /// The peer addresses another association than this side's present one, and must be told. It may be a replayed
    /// datagram.
    WrongAssociation(AssociationId),
    /// The peer has started a new association, so this side must start one, too.
    PeerRestarted(AssociationId),
}

struct PeerKey {
    of: NetworkKey,
    key: LessSafeKey,
    window: Window,
}

pub(super) struct Receiver {
    direction: Direction,
    association: AssociationId,
    keys: NetworkKeys,
    peer: Option<AssociationId>,
    /// Keys of the peer's association, one for each network key that the peer has used.
    peer_keys: Vec<PeerKey>,
    reassemblies: VecDeque<Reassembly>,
    complete: Vec<u8>,
}

/// A message with missing fragments.
struct Reassembly {
    /// Counter of the first fragment.
    first: u64,
    fragments: u8,
    next: u8,
    bytes: Vec<u8>,
    early: BTreeMap<u8, Vec<u8>>,
}

impl Receiver {
    /// `association` is random, and the same as in the sender of this channel.
    pub(super) fn new(direction: Direction, association: AssociationId) -> Self {
        Self {
            direction,
            association,
            keys: NetworkKeys::default(),
            peer: None,
            peer_keys: Vec::new(),
            reassemblies: VecDeque::new(),
            complete: Vec::new(),
        }
    }

    pub(super) fn use_keys(&mut self, keys: &NetworkKeys) {
        self.keys = keys.clone();
        self.peer_keys.retain(|peer_key| keys.keys.contains(&peer_key.of));
    }

    /// Starts a new association, which has no peer yet.
    pub(super) fn renew(&mut self, association: AssociationId) {
        *self = Self { keys: std::mem::take(&mut self.keys), ..Self::new(self.direction, association) };
    }

    /// Opens a datagram in place.
    pub(super) fn open<'a>(&'a mut self, datagram: &'a mut [u8]) -> Result<Content<'a>, Dropped> {
        let header = Header::read(datagram).ok_or(Dropped::Malformed)?;
        if header.vni != self.direction.vni {
            return Err(Dropped::Network);
        }
        let known = self.peer == Some(header.from);
        let peer_key = self.peer_keys.iter().position(|peer_key| known && peer_key.of.generation == header.generation);
        let mut fresh = None;
        let key = match peer_key.map(|at| &self.peer_keys[at]) {
            Some(peer_key) if !peer_key.window.is_new(header.counter) => return Err(Dropped::Replayed),
            Some(peer_key) => &peer_key.key,
            None => {
                let of = self.keys.keys.iter().find(|key| key.generation == header.generation).ok_or(Dropped::Key)?;
                let key = derive(of, self.direction, &header.from).ok_or(Dropped::Key)?;
                &fresh.insert(PeerKey { of: of.clone(), key, window: Window::default() }).key
            }
        };
        let (front, sealed) = datagram.split_at_mut(HEADER);
        let front: &[u8] = front;
        let plain = key.open_in_place(nonce(header.counter), Aad::from(front), sealed).map_err(|_| Dropped::Forged)?;

        if header.to != name_of(&self.association) {
            return Ok(Content::WrongAssociation(header.from));
        }
        if *self.peer.get_or_insert(header.from) != header.from {
            return Ok(Content::PeerRestarted(header.from));
        }
        // Stored only now that the datagram is known to be the peer's, so that nobody else can fill the list.
        let peer_key = peer_key.unwrap_or(self.peer_keys.len());
        self.peer_keys.extend(fresh);
        let peer_key = self.peer_keys.get_mut(peer_key).ok_or(Dropped::Key)?;
        peer_key.window.mark(header.counter);

        let (position, fragment) = plain.split_first_chunk::<POSITION>().ok_or(Dropped::Malformed)?;
        let message = match header.kind {
            Kind::Hello => None,
            Kind::Fragment => match *position {
                [0, 1] => Some(fragment),
                [number, fragments] => add_fragment(
                    &mut self.reassemblies,
                    &mut self.complete,
                    header.counter,
                    number,
                    fragments,
                    fragment,
                )?,
            },
        };
        Ok(match (known, message) {
            (false, message) => Content::NewPeer(header.from, message),
            (true, Some(message)) => Content::Message(message),
            (true, None) => Content::Nothing,
        })
    }
}

/// Adds a fragment; returns the message if it is complete.
fn add_fragment<'a>(
    reassemblies: &mut VecDeque<Reassembly>,
    complete: &'a mut Vec<u8>,
    counter: u64,
    number: u8,
    fragments: u8,
    fragment: &[u8],
) -> Result<Option<&'a [u8]>, Dropped> {
    let first = counter.checked_sub(u64::from(number)).filter(|_| number < fragments).ok_or(Dropped::Malformed)?;
    let at = match reassemblies.iter().position(|message| message.first == first && message.fragments == fragments) {
        Some(at) => at,
        None => {
            if reassemblies.len() >= MAX_REASSEMBLIES {
                reassemblies.pop_front();
            }
            let bytes = Vec::with_capacity(usize::from(fragments) * fragment.len());
            reassemblies.push_back(Reassembly { first, fragments, next: 0, bytes, early: BTreeMap::new() });
            reassemblies.len() - 1
        }
    };
    let message = &mut reassemblies[at];
    if number != message.next {
        message.early.insert(number, fragment.to_vec());
        return Ok(None);
    }
    message.bytes.extend_from_slice(fragment);
    message.next += 1;
    while let Some(fragment) = message.early.remove(&message.next) {
        message.bytes.extend_from_slice(&fragment);
        message.next += 1;
    }
    if message.next < fragments {
        return Ok(None);
    }
    *complete = reassemblies.remove(at).map(|message| message.bytes).unwrap_or_default();
    Ok(Some(complete))
}

//! Encrypts and decrypts the pings with which hosts test the network paths between them.
//!
//! A ping begins with the header that names its sender and receiver (see `label`). Then come the key's generation
//! number, 16 random bytes, the encrypted message and its authentication tag. The random bytes give each message a key
//! of its own, so a ping needs no handshake. The crate `skep_paths` makes replayed pings harmless.

use aws_lc_rs::aead::{Aad, LessSafeKey};
use skep_model::networking::network::NetworkKeys;
use skep_paths::Message;

use super::label::{LABEL, Label};
use super::seal::{Direction, derive, nonce};
use super::wire::{AssociationId, TAG};

/// Keeps these keys apart from those of all networks, whose ids have 24 bits.
const NO_NETWORK: u32 = u32::MAX;

fn key(keys: &NetworkKeys, generation: u32, label: Label, salt: &AssociationId) -> Option<LessSafeKey> {
    let direction = Direction { vni: NO_NETWORK, from: label.from.address(), to: label.to.address() };
    derive(keys.keys.iter().find(|key| key.generation == generation)?, direction, salt)
}

/// Returns a datagram of at least `size` bytes, or `None` without a key.
pub(super) fn seal(keys: &NetworkKeys, label: Label, message: &Message, size: usize) -> Option<Vec<u8>> {
    let salt: AssociationId = rand::random();
    let mut datagram = [&label.bytes()[..], &keys.current.to_be_bytes(), &salt].concat();
    let mut body = message.to_bytes();
    body.resize(body.len().max(size.saturating_sub(datagram.len() + TAG)), 0);
    key(keys, keys.current, label, &salt)?.seal_in_place_append_tag(nonce(0), Aad::empty(), &mut body).ok()?;
    datagram.extend(body);
    Some(datagram)
}

pub(super) fn open(keys: &NetworkKeys, datagram: &mut [u8]) -> Option<Message> {
    let label = Label::read(datagram)?;
    let (generation, rest) = datagram[LABEL..].split_first_chunk_mut()?;
    let (salt, sealed) = rest.split_first_chunk_mut()?;
    let key = key(keys, u32::from_be_bytes(*generation), label, salt)?;
    Message::read(key.open_in_place(nonce(0), Aad::empty(), sealed).ok()?)
}

#[cfg(test)]
mod tests {
    use skep_model::Timestamp;
    use skep_model::containers::secret::SecretBytes;
    use skep_model::networking::anywhere::HostNumber;

    use super::super::label::Cargo;
    use super::*;

    #[test]
    fn a_ping_opens_only_whole_and_with_the_swarms_key() {
        let keys = |byte| NetworkKeys::new(SecretBytes(vec![byte; 32]), SecretBytes(vec![9; 32]), Timestamp::ZERO);
        let label = Label { cargo: Cargo::Ping, from: HostNumber(1), to: HostNumber(300) };
        let message = Message::Pong { number: 7, seen: None };
        assert_eq!(seal(&NetworkKeys::default(), label, &message, 0), None);
        let sealed = seal(&keys(1), label, &message, 100).unwrap();
        assert_eq!((sealed.len(), open(&keys(1), &mut sealed.clone())), (100, Some(message)));
        assert_eq!(open(&keys(2), &mut sealed.clone()), None);
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 4;
            assert_eq!([open(&keys(1), &mut changed), open(&keys(1), &mut sealed[..at].to_vec())], [None, None]);
        }
    }
}

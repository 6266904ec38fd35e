//! Encryption of datagrams between members, with protection against replays.
//!
//! The format is `version || key number || nonce || ciphertext || tag`, with AES-256-GCM-SIV and random nonces. A
//! repeated nonce reveals only whether two datagrams are equal. The plain text begins with a random number that
//! identifies the sending process, and with a counter. The receiver uses these two numbers to detect a replayed
//! datagram.

use std::collections::BTreeMap;
use std::time::Duration;

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use skep_model::nodes::cluster::GossipKey;
use tokio::time::Instant;

const VERSION: u8 = 1;
const HEAD: usize = 1 + 4;
const TAG: usize = 16;
const STAMP: usize = 8 + 8;
/// Bytes that sealing adds to a datagram.
pub(super) const OVERHEAD: usize = HEAD + NONCE_LEN + STAMP + TAG;
/// Time for which the previous key stays valid, because not all members learn of the next one at the same instant.
const BEFORE: Duration = Duration::from_secs(5);
/// Limit of remembered sender processes; a swarm has fewer nodes.
const LIVES: usize = 4096;

struct Key {
    number: u32,
    aead: LessSafeKey,
    until: Option<Instant>,
}

/// The keys in use, and the datagrams seen under them.
pub(super) struct Ring {
    /// The last one seals.
    keys: Vec<Key>,
    life: u64,
    count: u64,
    seen: BTreeMap<u64, Window>,
}

impl Default for Ring {
    fn default() -> Self {
        Self { keys: Vec::new(), life: rand::random(), count: 0, seen: BTreeMap::new() }
    }
}

/// The highest counter seen of one sender, and a bit for each of the 64 up to it.
#[derive(Default)]
struct Window {
    highest: u64,
    bits: u64,
}

impl Window {
    fn is_new(&mut self, count: u64) -> bool {
        if count > self.highest {
            let ahead = count - self.highest;
            self.bits = if ahead < 64 { (self.bits << ahead) | 1 } else { 1 };
            self.highest = count;
            return true;
        }
        let behind = self.highest - count;
        let bit = 1u64.checked_shl(u32::try_from(behind).unwrap_or(u32::MAX)).unwrap_or(0);
        let new = bit != 0 && self.bits & bit == 0;
        self.bits |= bit;
        new
    }
}

fn head(number: u32) -> [u8; HEAD] {
    let mut head = [VERSION; HEAD];
    head[1..].copy_from_slice(&number.to_be_bytes());
    head
}

impl Ring {
    /// Seals with this key from now on. The previous one stays valid for [`BEFORE`].
    pub(super) fn put(&mut self, key: &GossipKey, now: Instant) {
        let Ok(unbound) = UnboundKey::new(&AES_256_GCM_SIV, &key.secret.0) else { return };
        self.keys.retain(|k| k.number != key.number && k.until.is_none_or(|until| until > now));
        for old in &mut self.keys {
            old.until.get_or_insert(now + BEFORE);
        }
        self.keys.push(Key { number: key.number, aead: LessSafeKey::new(unbound), until: None });
    }

    /// Returns `None` while there is no key.
    pub(super) fn seal(&mut self, plain: &[u8]) -> Option<Vec<u8>> {
        let key = self.keys.last()?;
        self.count += 1;
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut body = Vec::with_capacity(STAMP + plain.len() + TAG);
        body.extend_from_slice(&self.life.to_be_bytes());
        body.extend_from_slice(&self.count.to_be_bytes());
        body.extend_from_slice(plain);
        let head = head(key.number);
        key.aead.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(head), &mut body).ok()?;
        Some([&head[..], &nonce[..], &body[..]].concat())
    }

    /// Returns the plain text if a member sealed it and it was not received before.
    pub(super) fn open<'a>(&mut self, datagram: &'a mut [u8], now: Instant) -> Option<&'a [u8]> {
        let (front, body) = datagram.split_at_mut_checked(HEAD + NONCE_LEN)?;
        let (front, nonce) = front.split_at(HEAD);
        let key = self.keys.iter().find(|k| head(k.number) == *front && k.until.is_none_or(|until| until > now))?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let plain = key.aead.open_in_place(nonce, Aad::from(front), body).ok()?;
        let (stamp, plain) = plain.split_at_checked(STAMP)?;
        let (life, count) = stamp.split_at(8);
        let number = |bytes: &[u8]| bytes.try_into().map(u64::from_be_bytes).ok();
        let (life, count) = (number(life)?, number(count)?);
        if self.seen.len() >= LIVES && !self.seen.contains_key(&life) {
            self.seen.clear();
        }
        self.seen.entry(life).or_default().is_new(count).then_some(plain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::new_key;

    fn ring(keys: &[&GossipKey]) -> Ring {
        let mut ring = Ring::default();
        keys.iter().for_each(|key| ring.put(key, Instant::now()));
        ring
    }

    fn open(ring: &mut Ring, datagram: &[u8]) -> Option<Vec<u8>> {
        ring.open(&mut datagram.to_vec(), Instant::now()).map(<[u8]>::to_vec)
    }

    #[test]
    fn only_who_has_the_key_reads_and_makes_datagrams() {
        let (ours, theirs) = (new_key(), new_key());
        let sealed = ring(&[&ours]).seal(b"hello from node7").unwrap();
        assert!(!sealed.windows(5).any(|w| w == b"hello"));
        assert_eq!(open(&mut ring(&[&theirs]), &sealed), None);
        let imitated = GossipKey { number: ours.number, ..theirs };
        let forged = ring(&[&imitated]).seal(b"node7 is dead").unwrap();
        assert_eq!(open(&mut ring(&[&ours]), &forged), None);
        for at in 0..sealed.len() {
            let mut bent = sealed.clone();
            bent[at] ^= 1;
            assert_eq!(open(&mut ring(&[&ours]), &bent), None, "byte {at}");
            assert_eq!(open(&mut ring(&[&ours]), &sealed[..at]), None);
        }
        assert_eq!(open(&mut ring(&[&ours]), &sealed).unwrap(), b"hello from node7");
    }

    #[test]
    fn a_recorded_datagram_is_not_taken_again() {
        let key = new_key();
        let (mut from, mut to) = (ring(&[&key]), ring(&[&key]));
        let sealed: Vec<_> = (0..100u8).map(|n| from.seal(&[n]).unwrap()).collect();
        // Any order is accepted, unless a datagram is too old to be checked.
        for n in [1u8, 0, 70, 7, 69, 99] {
            let datagram = &sealed[usize::from(n)];
            assert_eq!(open(&mut to, datagram).unwrap(), [n]);
            assert_eq!(open(&mut to, datagram), None, "{n} again");
        }
        assert_eq!(open(&mut to, &sealed[2]), None, "too old");
    }

    #[test]
    fn the_key_of_a_removed_node_is_worth_nothing_soon() {
        let (old, new) = (new_key(), new_key());
        let mut removed = ring(&[&old]);
        let mut member = ring(&[&old, &new]);
        let in_time = removed.seal(b"it may not know yet").unwrap();
        assert!(open(&mut member, &in_time).is_some());
        let mut late = removed.seal(b"too late").unwrap();
        assert!(member.open(&mut late, Instant::now() + BEFORE).is_none());
        assert!(open(&mut removed, &member.seal(b"ours").unwrap()).is_none());
    }
}

//! Wire format of the encrypted tunnel's datagrams. An *association* is one host's session with a peer, with a random
//! id and its own key. Numbers are big-endian.
//!
//! ```text
//!   0        version (high four bits), kind (low four)
//!   1..4     VNI of the network
//!   4..8     generation of the network's key
//!   8..24    the sender's association
//!   24..32   first eight bytes of the receiver's association; 0 if the sender does not know it
//!   32..40   counter: every datagram of an association has its own
//!   40..     sealed: position (2 bytes), then a fragment of a message; tag (16 bytes)
//! ```
//!
//! Everything before the sealed part is authenticated with it. A message is what a TAP device reads and writes: a
//! virtio-net header (little-endian) and an Ethernet frame, which may be as large as the kernel's segmentation makes
//! it. The fragments of a message have consecutive counters. The position has a fragment's number, and the number of
//! all fragments.

pub(super) const HEADER: usize = 40;
pub(super) const POSITION: usize = 2;
pub(super) const TAG: usize = 16;
/// Bytes that sealing adds to a fragment.
pub(super) const OVERHEAD: usize = HEADER + POSITION + TAG;

const VERSION: u8 = 1;

/// Association: what one host has for one peer on one network, with a key and a counter. Its id is random and never
/// used again.
pub(super) type AssociationId = [u8; 16];

/// Short form of an association's id, by which its peer addresses it.
pub(super) fn name_of(association: &AssociationId) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| association[at]))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Fragment of a message.
    Fragment,
    /// Tells the sender's association to a peer that does not know it.
    Hello,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) kind: Kind,
    pub(super) vni: u32,
    pub(super) generation: u32,
    pub(super) from: AssociationId,
    pub(super) to: u64,
    pub(super) counter: u64,
}

impl Header {
    pub(super) fn bytes(&self) -> [u8; HEADER] {
        let mut bytes = [0; HEADER];
        bytes[0..4].copy_from_slice(&self.vni.to_be_bytes());
        bytes[0] = VERSION << 4 | self.kind as u8;
        bytes[4..8].copy_from_slice(&self.generation.to_be_bytes());
        bytes[8..24].copy_from_slice(&self.from);
        bytes[24..32].copy_from_slice(&self.to.to_be_bytes());
        bytes[32..40].copy_from_slice(&self.counter.to_be_bytes());
        bytes
    }

    /// Returns `None` if the datagram has another format or is too short.
    pub(super) fn read(datagram: &[u8]) -> Option<Self> {
        let bytes: &[u8; HEADER] = datagram.first_chunk().filter(|_| datagram.len() >= OVERHEAD)?;
        let kind = match bytes[0] {
            byte if byte == VERSION << 4 | Kind::Fragment as u8 => Kind::Fragment,
            byte if byte == VERSION << 4 | Kind::Hello as u8 => Kind::Hello,
            _ => return None,
        };
        let number = |at: usize| u64::from_be_bytes(std::array::from_fn(|i| bytes[at + i]));
        Some(Self {
            kind,
            vni: u32::from_be_bytes([0, bytes[1], bytes[2], bytes[3]]),
            generation: u32::from_be_bytes(std::array::from_fn(|i| bytes[4 + i])),
            from: std::array::from_fn(|i| bytes[8 + i]),
            to: number(24),
            counter: number(32),
        })
    }
}

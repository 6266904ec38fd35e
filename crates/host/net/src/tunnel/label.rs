//! The *label*: a header before every tunnel datagram when the setting `network.anywhere` is on. It names the sending
//! and the receiving host, because behind NAT an address does not identify a host.
//!
//! ```text
//!   0      version 2 (high four bits), cargo (low four)
//!   1..3   number of the sender
//!   3..5   number of the receiver
//! ```
//!
//! The cargo field says what follows the label, such as a network's datagram or a ping. A host that relays a datagram
//! for two other hosts reads only the label. The encryption key is derived from both host numbers, so a datagram with a
//! changed number cannot be decrypted.

use skep_model::networking::anywhere::HostNumber;

pub(super) const LABEL: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cargo {
    /// A datagram of a network; see `wire`.
    Network = 0x20,
    /// See `ping`.
    Ping = 0x21,
    /// Nothing follows. This host's daemon announces its end of a TLS connection to the sender.
    TlsEnd = 0x22,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Label {
    pub(super) cargo: Cargo,
    pub(super) from: HostNumber,
    pub(super) to: HostNumber,
}

impl Label {
    pub(super) fn bytes(self) -> [u8; LABEL] {
        let [from, to] = [self.from, self.to].map(|host| host.0.to_be_bytes());
        [self.cargo as u8, from[0], from[1], to[0], to[1]]
    }

    pub(super) fn read(datagram: &[u8]) -> Option<Self> {
        let bytes: &[u8; LABEL] = datagram.first_chunk()?;
        let cargo = [Cargo::Network, Cargo::Ping, Cargo::TlsEnd].into_iter().find(|cargo| *cargo as u8 == bytes[0])?;
        let host = |at: usize| HostNumber(u16::from_be_bytes([bytes[at], bytes[at + 1]]));
        Some(Self { cargo, from: host(1), to: host(3) })
    }
}

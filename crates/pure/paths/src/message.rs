//! The wire format of the pings that test a network path between two hosts, and of the answers to these pings. Numbers
//! are big-endian.
//!
//! ```text
//!   byte 0   flags
//!   1..9     id of the ping, which the answer repeats
//!   9..11    id of the host that relays the ping, or 0 if no host does
//!   11       how many addresses follow
//!   12..     IPv4 addresses with their ports, 6 bytes each; then any padding
//! ```
//!
//! A ping lists the sender's public addresses. The answer to a direct ping has the address that the ping came from.

use std::net::SocketAddrV4;

use skep_model::networking::anywhere::HostNumber;

/// Limit of the addresses in a message. A swarm has up to seven managers, and each may see another one.
pub(crate) const MAX_ADDRESSES: usize = 7;

const IS_PONG: u8 = 1;
const IS_RELAYED: u8 = 2;
const INVITES: u8 = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    Ping {
        number: u64,
        relay: Option<HostNumber>,
        /// Asks the receiver to try all its candidates now, so that both routers open at the same time.
        invites: bool,
        /// The sender's addresses as managers see them.
        public: Vec<SocketAddrV4>,
    },
    Pong {
        number: u64,
        /// Source address of a ping that came directly by UDP.
        seen: Option<SocketAddrV4>,
    },
}

impl Message {
    pub fn to_bytes(&self) -> Vec<u8> {
        let flag = |flag: u8, is_set: bool| if is_set { flag } else { 0 };
        let (flags, number, relay, addresses) = match self {
            Self::Ping { number, relay, invites, public } => {
                (flag(IS_RELAYED, relay.is_some()) | flag(INVITES, *invites), number, *relay, public.as_slice())
            }
            Self::Pong { number, seen } => (IS_PONG, number, None, seen.as_slice()),
        };
        let addresses = &addresses[..addresses.len().min(MAX_ADDRESSES)];
        let mut bytes = vec![flags];
        bytes.extend(number.to_be_bytes());
        bytes.extend(relay.map_or(0, |relay| relay.0).to_be_bytes());
        bytes.push(addresses.len() as u8);
        for address in addresses {
            bytes.extend(address.ip().octets());
            bytes.extend(address.port().to_be_bytes());
        }
        bytes
    }

    /// Returns `None` for a malformed message.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let (flags, rest) = bytes.split_first()?;
        let (number, rest) = rest.split_first_chunk()?;
        let (relay, rest) = rest.split_first_chunk()?;
        let (count, rest) = rest.split_first()?;
        let listed = rest.as_chunks::<6>().0.get(..usize::from(*count)).filter(|all| all.len() <= MAX_ADDRESSES)?;
        let mut addresses = listed
            .iter()
            .map(|&[a, b, c, d, high, low]| SocketAddrV4::new([a, b, c, d].into(), u16::from_be_bytes([high, low])));
        let number = u64::from_be_bytes(*number);
        if flags & IS_PONG != 0 {
            return Some(Self::Pong { number, seen: addresses.next() });
        }
        let relay = (flags & IS_RELAYED != 0).then_some(HostNumber(u16::from_be_bytes(*relay)));
        Some(Self::Ping { number, relay, invites: flags & INVITES != 0, public: addresses.collect() })
    }
}

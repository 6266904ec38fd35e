//! A range of IPv4 addresses, as in network policies and Services.

use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressRange {
    pub first: Ipv4Addr,
    pub last: Ipv4Addr,
}

impl AddressRange {
    pub const ALL: Self = Self { first: Ipv4Addr::UNSPECIFIED, last: Ipv4Addr::BROADCAST };

    pub fn contains(self, address: Ipv4Addr) -> bool {
        (self.first..=self.last).contains(&address)
    }

    /// The parts that lie before and after `hole`.
    pub fn without(self, hole: Self) -> impl Iterator<Item = Self> {
        let before = hole.first.to_bits().checked_sub(1).map(|last| Self { last: self.last.min(last.into()), ..self });
        let after =
            hole.last.to_bits().checked_add(1).map(|first| Self { first: self.first.max(first.into()), ..self });
        before.into_iter().chain(after).filter(|part| part.first <= part.last)
    }
}

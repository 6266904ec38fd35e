//! nf_tables without the `nft` program: rulesets as values, their encoding, and a socket in a given network namespace.
//!
//! ```text
//! Table (value) --encode::difference(old, new)--> Batch (bytes) --NftSocket::send--> kernel, all or nothing
//! ```
//!
//! skep's own tables are written whole. In a table that skep shares with other programs, the rules are read ([`read`])
//! and changed one by one ([`edit`]).
//!
//! This module decides how a ruleset is encoded, and must not know what the ruleset is for. Read [`expr`] for the
//! expressions of a rule, then [`encode`] for the order of a transaction.

pub mod address;
pub mod condition;
pub mod edit;
pub mod encode;
pub mod expr;
pub(crate) mod queue;
pub mod read;
mod replace;
pub mod socket;
#[cfg(test)]
mod tests;
mod user_data;
pub(crate) mod watch;
pub(crate) mod wire;

use std::sync::Arc;

use imbl::OrdMap;
use smallvec::SmallVec;

pub use address::Address;
pub use encode::{Batch, difference, removal};
pub use expr::{Expr, Rule, Verdict};
pub(crate) use replace::{fresh_name, remove_others};
pub use socket::{NftError, NftSocket};

/// A register: there are sixteen, of 4 bytes each. A longer value also takes the following ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reg(pub u8);

/// Position of a new rule in its chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    First,
    Last,
    /// After the rule with this handle.
    After(u64),
}

/// Packets that a table sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Family {
    /// Both IP versions.
    Inet = 1,
    Ip = 2,
    /// Frames of one device, below IP.
    Netdev = 5,
    Ip6 = 10,
}

impl Family {
    /// Name of the family in `nft`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Inet => "inet",
            Self::Ip => "ip",
            Self::Netdev => "netdev",
            Self::Ip6 => "ip6",
        }
    }
}

/// Who may change a table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ownership {
    /// Anybody with `CAP_NET_ADMIN` in the namespace.
    #[default]
    Shared,
    /// Only the socket that created the table, which stays when that socket closes (flags `owner,persist`). For tables
    /// in containers, whose root user may have `CAP_NET_ADMIN`.
    Ours,
}

/// A key or a value of a set. The longest of ours fits without an allocation.
pub type Bytes = SmallVec<[u8; 24]>;

/// A whole table. A copy costs next to nothing, and comparisons skip what it shares with the original.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    pub family: Family,
    pub name: String,
    pub ownership: Ownership,
    pub sets: OrdMap<String, Set>,
    pub chains: OrdMap<String, Arc<Chain>>,
}

impl Table {
    pub fn new(family: Family, name: impl Into<String>, ownership: Ownership) -> Self {
        Self { family, name: name.into(), ownership, sets: OrdMap::new(), chains: OrdMap::new() }
    }

    /// Removes the sets and chains whose names begin with `prefix`.
    pub(crate) fn remove_prefixed(&mut self, prefix: &str) {
        let Self { sets, chains, .. } = self.clone();
        for (name, _) in sets.range(prefix.to_owned()..).take_while(|(name, _)| name.starts_with(prefix)) {
            self.sets.remove(name);
        }
        for (name, _) in chains.range(prefix.to_owned()..).take_while(|(name, _)| name.starts_with(prefix)) {
            self.chains.remove(name);
        }
    }

    pub fn chain(&mut self, name: impl Into<String>, chain: Chain) {
        self.chains.insert(name.into(), Arc::new(chain));
    }
}

/// A list of rules. With a hook, the kernel runs it on packets; without one, it is a target of jumps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chain {
    pub hook: Option<Hook>,
    pub rules: Vec<Rule>,
}

impl Chain {
    pub fn regular(rules: Vec<Rule>) -> Self {
        Self { hook: None, rules }
    }

    pub fn base(hook: Hook, rules: Vec<Rule>) -> Self {
        Self { hook: Some(hook), rules }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChainType {
    Filter,
    Nat,
    Route,
}

/// Points of a packet's path where chains can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookPoint {
    Prerouting,
    Input,
    Forward,
    Output,
    Postrouting,
    /// For one device (family netdev).
    Ingress,
    /// For one device (family netdev).
    Egress,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hook {
    pub chain_type: ChainType,
    pub point: HookPoint,
    pub priority: i32,
    /// For [`HookPoint::Ingress`] and [`HookPoint::Egress`].
    pub device: Option<String>,
}

impl Hook {
    pub fn new(chain_type: ChainType, point: HookPoint, priority: i32) -> Self {
        Self { chain_type, point, priority, device: None }
    }

    pub fn ingress(device: impl Into<String>) -> Self {
        Self { chain_type: ChainType::Filter, point: HookPoint::Ingress, priority: 0, device: Some(device.into()) }
    }

    pub fn egress(device: impl Into<String>) -> Self {
        Self { chain_type: ChainType::Filter, point: HookPoint::Egress, priority: 0, device: Some(device.into()) }
    }
}

/// Length of a value, and the type that `nft list` shows (numbered as in nftables' `datatypes.h`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataType {
    pub id: u32,
    pub length: u32,
    /// Stored in the CPU's byte order instead of the network's.
    pub host_order: bool,
}

impl DataType {
    pub const INTEGER: Self = Self { id: 4, length: 4, host_order: true };
    pub const IPV4: Self = Self { id: 7, length: 4, host_order: false };
    pub const IPV6: Self = Self { id: 8, length: 16, host_order: false };
    pub const ETHER: Self = Self { id: 9, length: 6, host_order: false };
    pub const PORT: Self = Self { id: 13, length: 2, host_order: false };
    pub const MARK: Self = Self { id: 19, length: 4, host_order: true };
    /// `ipv4_addr . inet_service`, each padded to four bytes.
    pub const IPV4_PORT: Self = Self { id: (7 << 6) | 13, length: 8, host_order: false };
    /// `ipv4_addr . inet_proto`, each padded to four bytes.
    pub const IPV4_PROTOCOL: Self = Self { id: (7 << 6) | 12, length: 8, host_order: false };
    /// `ipv6_addr . inet_service`, the port padded to four bytes.
    pub const IPV6_PORT: Self = Self { id: (8 << 6) | 13, length: 20, host_order: false };
    /// `ipv6_addr . inet_proto`, the protocol padded to four bytes.
    pub const IPV6_PROTOCOL: Self = Self { id: (8 << 6) | 12, length: 20, host_order: false };
    /// Goto or jump (`NFT_DATA_VERDICT`).
    pub const VERDICT: Self = Self { id: 0xffff_ff00, length: 0, host_order: false };

    /// `self . next`, for types that fill their registers.
    pub const fn followed_by(self, next: Self) -> Self {
        Self { id: (self.id << 6) | next.id, length: self.length + next.length, host_order: false }
    }

    /// The first register after a value that begins in register 0.
    pub const fn next_register(self) -> Reg {
        Reg(self.length.div_ceil(4) as u8)
    }
}

/// A set, or with `data` a map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Set {
    pub key: DataType,
    pub data: Option<DataType>,
    /// For a set that rules fill ([`Expr::Add`]): limit for its elements, which are not in `elements`.
    pub dynamic: Option<u32>,
    /// For such a set: the time for which an element stays after its last [`Expr::Update`].
    pub timeout_seconds: Option<u32>,
    /// Limit for the elements of any other set. With one the kernel fills it faster, since it never resizes it.
    pub capacity: Option<u32>,
    pub elements: OrdMap<Bytes, Element>,
    /// More elements, for a map from [`DataType::INTEGER`]: ranges of numbers by their first one. They do not overlap.
    pub numbered: OrdMap<u32, Numbered>,
}

impl Set {
    pub fn map(key: DataType, data: DataType) -> Self {
        Self { data: Some(data), ..Self::plain(key) }
    }

    fn len(&self) -> usize {
        self.elements.len() + self.numbered.values().map(|numbered| numbered.count as usize).sum::<usize>()
    }

    fn contains(&self, key: &[u8]) -> bool {
        let run = || {
            let number = u32::from_ne_bytes(key.try_into().ok()?);
            let (first, numbered) = self.numbered.get_prev(&number)?;
            (number - first < numbered.count).then_some(())
        };
        self.elements.contains_key(key) || run().is_some()
    }

    pub fn plain(key: DataType) -> Self {
        Self {
            key,
            data: None,
            dynamic: None,
            timeout_seconds: None,
            capacity: None,
            elements: OrdMap::new(),
            numbered: OrdMap::new(),
        }
    }
}

/// A range of numbers that are mapped to `values` (at least one) in turn, over and over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Numbered {
    pub count: u32,
    pub values: Vec<Bytes>,
}

impl Numbered {
    /// Value of a number, counted from the first of the range.
    pub(crate) fn value(&self, number: u32) -> Option<&Bytes> {
        self.values.get((number as usize).checked_rem(self.values.len())?).filter(|_| number < self.count)
    }
}

/// Element of a set or map, without its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Element {
    /// In a set: an element has nothing but its key.
    Present,
    Value(Bytes),
    Verdict(Verdict),
}

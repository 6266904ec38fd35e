//! nftables expressions as Rust values, and builders for the common matches of our rules, such as `ip saddr ADDRESS`.

use std::net::Ipv4Addr;
use std::ops::Range;

use super::{Address, Bytes, DataType, Element, Reg, Set};

/// Decision about a packet, or the chain that it goes to next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Accept,
    Drop,
    Return,
    Jump(String),
    Goto(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum PayloadBase {
    Link = 0,
    Network = 1,
    Transport = 2,
}

/// `NFT_META_*`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum MetaKey {
    /// EtherType of the frame.
    Protocol = 1,
    Mark = 3,
    InputIndex = 4,
    OutputIndex = 5,
    InputName = 6,
    OutputName = 7,
    /// `NFPROTO_IPV4` or `NFPROTO_IPV6`.
    NfProto = 15,
    L4Proto = 16,
}

impl MetaKey {
    pub(super) fn from_number(number: u32) -> Option<Self> {
        use MetaKey::{InputIndex, InputName, L4Proto, Mark, NfProto, OutputIndex, OutputName, Protocol};
        let all = [Protocol, Mark, InputIndex, OutputIndex, InputName, OutputName, NfProto, L4Proto];
        all.into_iter().find(|key| *key as u32 == number)
    }
}

/// `NFT_CT_*`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum CtKey {
    State = 0,
    Direction = 1,
    Status = 2,
    Mark = 3,
    ProtoDst = 12,
    /// Conntrack zone: 16 bits, loaded into the lower half of the first register.
    Zone = 17,
}

impl CtKey {
    pub(super) fn from_number(number: u32) -> Option<Self> {
        let all = [Self::State, Self::Direction, Self::Status, Self::Mark, Self::ProtoDst, Self::Zone];
        all.into_iter().find(|key| *key as u32 == number)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Compare {
    Equal = 0,
    NotEqual = 1,
    Less = 2,
    LessOrEqual = 3,
    Greater = 4,
    GreaterOrEqual = 5,
}

impl Compare {
    pub(super) fn from_number(number: u32) -> Option<Self> {
        use Compare::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual, NotEqual};
        let all = [Equal, NotEqual, Less, LessOrEqual, Greater, GreaterOrEqual];
        all.into_iter().find(|compare| *compare as u32 == number)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectWith {
    TcpReset,
    IcmpPortUnreachable,
}

/// Address whose type `fib` returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum FibOf {
    Source = 1,
    Destination = 2,
}

/// Checksum of a header that covers the written bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checksum {
    /// Counted from the same base as the bytes.
    pub offset: u32,
    /// The checksums of TCP and UDP cover the bytes, too.
    pub transport: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetRef {
    /// A set of the same table.
    Named(String),
    /// A constant set that belongs to its rule.
    Anonymous(Box<Set>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expr {
    Payload {
        base: PayloadBase,
        offset: u32,
        length: u32,
        to: Reg,
    },
    /// Writes packet bytes, and corrects the checksum that covers them.
    PayloadSet {
        base: PayloadBase,
        offset: u32,
        length: u32,
        from: Reg,
        checksum: Option<Checksum>,
    },
    Meta {
        key: MetaKey,
        to: Reg,
    },
    MetaSet {
        key: MetaKey,
        from: Reg,
    },
    /// `original` reads the first direction's tuple, for keys that have one per direction.
    Ct {
        key: CtKey,
        original: bool,
        to: Reg,
    },
    CtSet {
        key: CtKey,
        original: bool,
        from: Reg,
    },
    /// The address type (`RTN_LOCAL` …) of an address.
    FibType {
        of: FibOf,
        to: Reg,
    },
    Bitwise {
        from: Reg,
        to: Reg,
        mask: Vec<u8>,
        xor: Vec<u8>,
    },
    Cmp {
        from: Reg,
        compare: Compare,
        value: Vec<u8>,
    },
    Immediate {
        to: Reg,
        value: Vec<u8>,
    },
    Verdict(Verdict),
    /// In a plain set, without `to`: goes on if the set has the value. In a map, with `to`: loads the value's entry. In
    /// a map of verdicts, with `vmap`: follows the verdict.
    Lookup {
        set: SetRef,
        from: Reg,
        to: Option<Reg>,
        vmap: bool,
    },
    /// Adds the value to a dynamic set.
    Add {
        set: String,
        from: Reg,
    },
    /// Adds the value to a dynamic set, or starts its timeout again.
    Update {
        set: String,
        from: Reg,
    },
    /// `dnat to` an address and port in registers.
    Nat {
        address: Option<Reg>,
        port: Option<Reg>,
    },
    /// `snat to` an IPv4 address in a register.
    SourceNat(Reg),
    Masquerade,
    /// `masquerade random`: every connection gets a random source port.
    MasqueradeRandom,
    /// `numgen inc mod n offset m`: a counter for each rule, in CPU byte order.
    NumgenInc {
        numbers: Range<u32>,
        to: Reg,
    },
    /// `numgen random mod n offset m`: a random number for each packet, in CPU byte order.
    NumgenRandom {
        numbers: Range<u32>,
        to: Reg,
    },
    /// `jhash … mod n seed s offset m`: a hash of `length` bytes, in CPU byte order.
    Hash {
        from: Reg,
        length: u32,
        numbers: Range<u32>,
        seed: u32,
        to: Reg,
    },
    Reject(RejectWith),
    /// Keeps the packet out of connection tracking. Works only at priorities before it.
    Notrack,
    Counter,
    /// `queue to <number>`: the packet waits for the verdict of a program.
    Queue(QueueModule, u16),
}

/// Kernel modules that let a rule queue packets. A kernel may have either.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueModule {
    /// `nft_queue`
    Native,
    /// `xt_NFQUEUE`, through `nft_compat`
    Iptables,
}

/// Method of choosing a backend for a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Choice {
    /// Each connection takes the next one.
    RoundRobin,
    Random,
    /// By a hash of the client's address.
    Source,
}

/// Expressions, run in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rule(pub Vec<Expr>);

const R: Reg = Reg(0);
/// Hash seed, the same on every host, so that a client gets the same backend through any of them.
const SEED: u32 = 0x736b_6570;
/// `RTN_LOCAL`.
const LOCAL: u32 = 2;
/// `IPS_DST_NAT`.
const DST_NAT: u32 = 32;
/// `NF_CT_STATE_BIT(IP_CT_NEW)`.
const STATE_NEW: u32 = 8;
const STATE_INVALID: u32 = 1;

/// Interface name, padded as the kernel compares it.
fn name_bytes(name: &str) -> Vec<u8> {
    let mut bytes = name.as_bytes().to_vec();
    bytes.resize(16, 0);
    bytes
}

impl Rule {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn with(mut self, expressions: impl IntoIterator<Item = Expr>) -> Self {
        self.0.extend(expressions);
        self
    }

    fn equals(self, load: Expr, value: Vec<u8>) -> Self {
        self.with([load, Expr::Cmp { from: R, compare: Compare::Equal, value }])
    }

    /// `meta l4proto <number>`
    pub fn l4proto(self, number: u8) -> Self {
        self.equals(Expr::Meta { key: MetaKey::L4Proto, to: R }, vec![number])
    }

    /// `iifname "<name>"`
    pub fn input(self, name: &str) -> Self {
        self.equals(Expr::Meta { key: MetaKey::InputName, to: R }, name_bytes(name))
    }

    /// `oifname "<name>"`
    pub fn output(self, name: &str) -> Self {
        self.equals(Expr::Meta { key: MetaKey::OutputName, to: R }, name_bytes(name))
    }

    /// `ip saddr <address>`
    pub fn source(self, address: Ipv4Addr) -> Self {
        self.equals(saddr(), address.octets().to_vec())
    }

    /// `ip saddr != <subnet>`
    pub fn source_outside(self, subnet: ipnet::Ipv4Net) -> Self {
        self.with([
            saddr(),
            Expr::Bitwise { from: R, to: R, mask: subnet.netmask().octets().to_vec(), xor: vec![0; 4] },
            Expr::Cmp { from: R, compare: Compare::NotEqual, value: subnet.network().octets().to_vec() },
        ])
    }

    /// `ip daddr <subnet>`, or `ip daddr != <subnet>`
    pub fn destination_subnet(self, compare: Compare, subnet: ipnet::Ipv4Net) -> Self {
        self.with([
            daddr(),
            Expr::Bitwise { from: R, to: R, mask: subnet.netmask().octets().to_vec(), xor: vec![0; 4] },
            Expr::Cmp { from: R, compare, value: subnet.network().octets().to_vec() },
        ])
    }

    /// `ip daddr <address>`
    pub fn destination(self, address: Ipv4Addr) -> Self {
        self.equals(daddr(), address.octets().to_vec())
    }

    /// `th dport <port>`
    pub fn destination_port(self, port: u16) -> Self {
        self.equals(dport(), port.to_be_bytes().to_vec())
    }

    /// `fib saddr|daddr type local`
    pub fn local(self, of: FibOf) -> Self {
        self.equals(Expr::FibType { of, to: R }, LOCAL.to_ne_bytes().to_vec())
    }

    /// `ct status dnat`
    pub fn was_dnat(self) -> Self {
        self.ct_bit(CtKey::Status, DST_NAT)
    }

    /// `ct state new`
    pub fn state_new(self) -> Self {
        self.ct_bit(CtKey::State, STATE_NEW)
    }

    /// `ct state invalid,new`
    pub fn state_new_or_invalid(self) -> Self {
        self.ct_bit(CtKey::State, STATE_NEW | STATE_INVALID)
    }

    fn ct_bit(self, key: CtKey, bit: u32) -> Self {
        self.with([
            Expr::Ct { key, original: false, to: R },
            Expr::Bitwise { from: R, to: R, mask: bit.to_ne_bytes().to_vec(), xor: vec![0; 4] },
            Expr::Cmp { from: R, compare: Compare::NotEqual, value: vec![0; 4] },
        ])
    }

    /// `ct direction reply`
    pub fn direction_reply(self) -> Self {
        self.equals(Expr::Ct { key: CtKey::Direction, original: false, to: R }, vec![1])
    }

    /// `ct direction original`
    pub fn direction_original(self) -> Self {
        self.equals(Expr::Ct { key: CtKey::Direction, original: false, to: R }, vec![0])
    }

    /// `ip daddr @<set>`
    pub fn destination_in<A: Address>(self, set: &str) -> Self {
        self.with([
            destination_address::<A>(),
            Expr::Lookup { set: SetRef::Named(set.to_owned()), from: R, to: None, vmap: false },
        ])
    }

    /// `add @<set> { ip daddr . meta l4proto }`
    pub fn add_destination_and_protocol<A: Address>(self, set: &str) -> Self {
        self.with([
            destination_address::<A>(),
            Expr::Meta { key: MetaKey::L4Proto, to: A::NEXT },
            Expr::Add { set: set.to_owned(), from: R },
        ])
    }

    /// `update @<set> { ip saddr }`
    pub fn remember_source(self, set: &str) -> Self {
        self.with([saddr(), Expr::Update { set: set.to_owned(), from: R }])
    }

    /// `numgen inc mod <count> 0`: one of so many packets that get here.
    pub fn one_in(self, count: u32) -> Self {
        self.equals(Expr::NumgenInc { numbers: 0..count, to: R }, vec![0; 4])
    }

    /// `ip saddr @<set>`
    pub fn source_in<A: Address>(self, set: &str) -> Self {
        self.with([
            source_address::<A>(),
            Expr::Lookup { set: SetRef::Named(set.to_owned()), from: R, to: None, vmap: false },
        ])
    }

    /// `ct original proto-dst @<set>`
    pub fn original_port_in(self, set: &str) -> Self {
        let load = Expr::Ct { key: CtKey::ProtoDst, original: true, to: R };
        self.with([load, Expr::Lookup { set: SetRef::Named(set.to_owned()), from: R, to: None, vmap: false }])
    }

    /// `th dport @<set>`
    pub fn destination_port_in(self, set: &str) -> Self {
        self.with([dport(), Expr::Lookup { set: SetRef::Named(set.to_owned()), from: R, to: None, vmap: false }])
    }

    /// `ip daddr vmap @<map>`
    pub fn destination_vmap<A: Address>(self, map: &str) -> Self {
        self.with([
            destination_address::<A>(),
            Expr::Lookup { set: SetRef::Named(map.to_owned()), from: R, to: None, vmap: true },
        ])
    }

    /// `ip daddr`, as the beginning of a key.
    pub fn load_destination<A: Address>(self) -> Self {
        self.with([destination_address::<A>()])
    }

    /// `ip daddr . th dport`, as the beginning of a key.
    pub fn load_destination_and_port(self) -> Self {
        self.with([daddr(), Expr::Payload { base: PayloadBase::Transport, offset: 2, length: 2, to: Reg(1) }])
    }

    /// `ip daddr . th dport vmap @<map>`
    pub fn destination_and_port_vmap(self, map: &str) -> Self {
        let lookup = Expr::Lookup { set: SetRef::Named(map.to_owned()), from: R, to: None, vmap: true };
        self.load_destination_and_port().with([lookup])
    }

    fn between(self, load: Expr, first: &[u8], last: &[u8]) -> Self {
        let bound = |compare, value: &[u8]| Expr::Cmp { from: R, compare, value: value.to_vec() };
        self.with([load, bound(Compare::GreaterOrEqual, first), bound(Compare::LessOrEqual, last)])
    }

    /// `ip saddr <first>-<last>`
    pub fn source_between(self, first: Ipv4Addr, last: Ipv4Addr) -> Self {
        self.between(saddr(), &first.octets(), &last.octets())
    }

    /// `ip daddr <first>-<last>`
    pub fn destination_between<A: Address>(self, first: A, last: A) -> Self {
        self.between(destination_address::<A>(), &first.bytes(), &last.bytes())
    }

    /// `tcp flags ack`: every segment but the one that opens a connection.
    pub fn tcp_acknowledges(self) -> Self {
        const FLAGS_OFFSET: u32 = 13;
        const ACK: u8 = 0x10;
        self.l4proto(libc::IPPROTO_TCP as u8).with([
            Expr::Payload { base: PayloadBase::Transport, offset: FLAGS_OFFSET, length: 1, to: R },
            Expr::Bitwise { from: R, to: R, mask: vec![ACK], xor: vec![0] },
            Expr::Cmp { from: R, compare: Compare::NotEqual, value: vec![0] },
        ])
    }

    /// `th dport <first>-<last>`
    pub fn destination_port_between(self, first: u16, last: u16) -> Self {
        self.between(dport(), &first.to_be_bytes(), &last.to_be_bytes())
    }

    /// `th dport vmap @<map>`
    pub fn destination_port_vmap(self, map: &str) -> Self {
        self.with([dport(), Expr::Lookup { set: SetRef::Named(map.to_owned()), from: R, to: None, vmap: true }])
    }

    /// `dnat to <address>`
    pub fn dnat<A: Address>(self, address: A) -> Self {
        self.with([
            Expr::Immediate { to: R, value: address.bytes().to_vec() },
            Expr::Nat { address: Some(R), port: None },
        ])
    }

    /// `snat to <address>`
    pub fn snat(self, address: Ipv4Addr) -> Self {
        self.with([Expr::Immediate { to: R, value: address.octets().to_vec() }, Expr::SourceNat(R)])
    }

    /// `dnat to <address>:<port>`
    pub fn dnat_port(self, address: Ipv4Addr, port: u16) -> Self {
        self.with([
            Expr::Immediate { to: R, value: address.octets().to_vec() },
            Expr::Immediate { to: Reg(1), value: port.to_be_bytes().to_vec() },
            Expr::Nat { address: Some(R), port: Some(Reg(1)) },
        ])
    }

    /// `dnat to numgen inc mod <count> offset <first> map @<map>`, or `dnat to jhash ip saddr mod …` for
    /// [`Choice::Source`].
    pub fn dnat_numbered<A: Address>(self, by: Choice, numbers: Range<u32>, map: &str) -> Self {
        self.choose::<A>(by, numbers, R).dnat_mapped(map, false)
    }

    /// Like [`Self::dnat_numbered`], for a map with addresses and ports.
    pub fn dnat_port_numbered(self, by: Choice, numbers: Range<u32>, map: &str) -> Self {
        self.choose::<Ipv4Addr>(by, numbers, R).dnat_mapped(map, true)
    }

    /// Loads one of the numbers. The registers before `to` keep their values.
    pub fn choose<A: Address>(self, by: Choice, numbers: Range<u32>, to: Reg) -> Self {
        match by {
            Choice::RoundRobin => self.with([Expr::NumgenInc { numbers, to }]),
            Choice::Random => self.with([Expr::NumgenRandom { numbers, to }]),
            Choice::Source => self.with([
                Expr::Payload { base: PayloadBase::Network, offset: A::SOURCE, length: A::LENGTH, to },
                Expr::Hash { from: to, length: A::LENGTH, numbers, seed: SEED, to },
            ]),
        }
    }

    /// `dnat to <the loaded key> map @<map>`
    pub fn dnat_mapped(self, map: &str, has_ports: bool) -> Self {
        self.with([
            Expr::Lookup { set: SetRef::Named(map.to_owned()), from: R, to: Some(R), vmap: false },
            Expr::Nat { address: Some(R), port: has_ports.then_some(Reg(1)) },
        ])
    }

    /// `masquerade`
    pub fn masquerade(self) -> Self {
        self.with([Expr::Masquerade])
    }

    /// `reject with tcp reset` or `with icmp port-unreachable`
    pub fn reject(self, with: RejectWith) -> Self {
        self.with([Expr::Reject(with)])
    }

    /// `notrack`
    pub fn notrack(self) -> Self {
        self.with([Expr::Notrack])
    }

    /// Matches this percentage of packets, chosen at random.
    pub fn percent(self, percent: u8) -> Self {
        let mut chosen = Set::plain(DataType::INTEGER);
        chosen
            .elements
            .extend((0..u32::from(percent)).map(|n| (Bytes::from_slice(&n.to_ne_bytes()), Element::Present)));
        self.with([
            Expr::NumgenRandom { numbers: 0..100, to: R },
            Expr::Lookup { set: SetRef::Anonymous(Box::new(chosen)), from: R, to: None, vmap: false },
        ])
    }

    pub fn verdict(self, verdict: Verdict) -> Self {
        self.with([Expr::Verdict(verdict)])
    }
}

fn saddr() -> Expr {
    Expr::Payload { base: PayloadBase::Network, offset: 12, length: 4, to: R }
}

fn daddr() -> Expr {
    Expr::Payload { base: PayloadBase::Network, offset: 16, length: 4, to: R }
}

/// `ip saddr`
fn source_address<A: Address>() -> Expr {
    Expr::Payload { base: PayloadBase::Network, offset: A::SOURCE, length: A::LENGTH, to: R }
}

/// `ip daddr`
fn destination_address<A: Address>() -> Expr {
    Expr::Payload { base: PayloadBase::Network, offset: A::SOURCE + A::LENGTH, length: A::LENGTH, to: R }
}

fn dport() -> Expr {
    Expr::Payload { base: PayloadBase::Transport, offset: 2, length: 2, to: R }
}

//! Predicts what a firewall ruleset does with a packet, without sending a packet.
//!
//! Rules are run as the kernel runs them, on a packet of which only some parts are known. A rule that tests an unknown
//! part may or may not match. A packet is reported as dropped only if that is certain: the dropping rule must surely
//! match, and every earlier accepting rule must surely not match. A dropping rule that only may match is not reported.
//! Such a rule drops just some of the packets, and this module assumes that the administrator wants that.

use std::net::Ipv4Addr;

use skep_model::services::service::Protocol;

use crate::nft::Reg;
use crate::nft::Verdict;
use crate::nft::condition::Condition;
use crate::nft::expr::{Compare, CtKey, Expr, MetaKey, PayloadBase, SetRef};
use crate::nft::read::{ElementInfo, ExprInfo, RuleInfo};

/// Limit for nested jumps, above the kernel's own.
const DEPTH: usize = 16;
/// `NF_CT_STATE_BIT(NEW)` and `(ESTABLISHED)`, `IPS_DST_NAT`, `NFPROTO_IPV4`.
const NEW: u32 = 8;
const ESTABLISHED: u32 = 2;
const TRANSLATED: u32 = 32;
const IPV4: u8 = 2;
const ETHERNET_IPV4: [u8; 2] = [8, 0];
const TCP: u8 = 6;
const UDP: u8 = 17;
/// `XT_CONNTRACK_STATE_DNAT`. iptables' other states have the bits of nftables'.
const STATE_TRANSLATED: u32 = 1 << 7;
/// A port that clients use, and that no rule is likely to name.
const CLIENT_PORT: u16 = 51_234;

/// A packet that this host forwards or receives.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Packet {
    pub(crate) input: (String, u32),
    pub(crate) output: (String, u32),
    pub(crate) source: Option<Ipv4Addr>,
    pub(crate) destination: Option<Ipv4Addr>,
    /// The destination port. `None` is any of TCP.
    pub(crate) port: Option<(Protocol, u16)>,
    /// The connection goes to a published port.
    pub(crate) translated: bool,
    /// The packet goes back to the client.
    pub(crate) reply: bool,
}

/// The rule or policy that drops a packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DroppedBy {
    pub(crate) chain: String,
    /// `None` for the chain's policy.
    pub(crate) handle: Option<u64>,
}

enum Outcome {
    Accepted,
    Dropped(DroppedBy),
    /// No rule decides.
    Through,
}

/// Whether a rule's conditions match.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Matches {
    Yes,
    No,
    Maybe,
}

/// Returns the elements of a set.
pub(crate) type Elements<'a> = &'a mut dyn FnMut(&str) -> Vec<ElementInfo>;

/// Returns what drops the packet in the base chain `chain` of a table with these rules, if something certainly does.
pub(crate) fn dropped(
    packet: &Packet,
    chain: &str,
    drops: bool,
    rules: &[RuleInfo],
    elements: Elements<'_>,
) -> Option<DroppedBy> {
    let mut run = Evaluation { packet, rules, elements, maybe_accepted: false };
    let dropped_by = match run.chain(chain, 0) {
        Outcome::Accepted => None,
        Outcome::Dropped(dropped_by) => Some(dropped_by),
        Outcome::Through => drops.then(|| DroppedBy { chain: chain.to_owned(), handle: None }),
    };
    dropped_by.filter(|_| !run.maybe_accepted)
}

struct Evaluation<'a> {
    packet: &'a Packet,
    rules: &'a [RuleInfo],
    elements: Elements<'a>,
    maybe_accepted: bool,
}

impl Evaluation<'_> {
    fn chain(&mut self, name: &str, depth: usize) -> Outcome {
        if depth > DEPTH {
            return Outcome::Through;
        }
        let mut may_have_left = false;
        for rule in self.rules.iter().filter(|rule| rule.chain == name) {
            let (holds, verdict) = self.rule(rule);
            let Some(verdict) = verdict.filter(|_| holds != Matches::No) else { continue };
            let leaves = matches!(verdict, Verdict::Goto(_) | Verdict::Return);
            let outcome = match verdict {
                Verdict::Accept => Outcome::Accepted,
                Verdict::Drop => Outcome::Dropped(DroppedBy { chain: name.to_owned(), handle: Some(rule.handle) }),
                Verdict::Return => Outcome::Through,
                Verdict::Jump(to) | Verdict::Goto(to) => self.chain(&to, depth + 1),
            };
            match (holds, outcome) {
                (Matches::Yes, Outcome::Through) if leaves => return Outcome::Through,
                (_, Outcome::Through) => may_have_left |= leaves,
                (Matches::Yes, Outcome::Dropped(_)) if may_have_left => return Outcome::Through,
                (Matches::Yes, decided) => return decided,
                (_, Outcome::Accepted) => self.maybe_accepted = true,
                (_, Outcome::Dropped(_)) => {}
            }
        }
        Outcome::Through
    }

    fn rule(&mut self, rule: &RuleInfo) -> (Matches, Option<Verdict>) {
        let mut registers = Registers([None; 64]);
        let mut holds = Matches::Yes;
        for step in &rule.expressions {
            let condition = match step {
                ExprInfo::Known(Expr::Verdict(verdict)) => return (holds, Some(verdict.clone())),
                ExprInfo::Known(Expr::Reject(_)) => return (holds, Some(Verdict::Drop)),
                ExprInfo::Known(Expr::Lookup { set: SetRef::Named(set), from, vmap: true, .. }) => {
                    return match self.verdict_of(set, *from, &registers) {
                        Some(verdict) => (holds, verdict),
                        None => (Matches::Maybe, Some(Verdict::Accept)),
                    };
                }
                ExprInfo::Known(Expr::Lookup { set: SetRef::Named(set), from, to, .. }) => {
                    let found = self.find(set, *from, &registers);
                    if let Some(to) = to {
                        registers.forget(*to);
                    }
                    found.map(|found| found.is_some())
                }
                ExprInfo::NotIn(Expr::Lookup { set: SetRef::Named(set), from, .. }) => {
                    self.find(set, *from, &registers).map(|found| found.is_none())
                }
                ExprInfo::Known(known) => self.step(known, &mut registers),
                ExprInfo::NotIn(_) => None,
                ExprInfo::Condition(condition) => self.holds(condition, &registers),
                ExprInfo::Other(name) => match name.as_str() {
                    "target REJECT" | "target DROP" | "reject" => return (holds, Some(Verdict::Drop)),
                    // Another program decides.
                    "queue" => return (Matches::Maybe, Some(Verdict::Accept)),
                    "log" | "last" | "objref" | "match comment" | "target LOG" | "target NFLOG" => Some(true),
                    _ => {
                        registers = Registers([None; 64]);
                        None
                    }
                },
            };
            match condition {
                Some(true) => {}
                Some(false) => return (Matches::No, None),
                None => holds = Matches::Maybe,
            }
        }
        (holds, None)
    }

    /// Runs one expression. Returns whether the rule goes on after it, or `None` if that is unknown.
    fn step(&self, expression: &Expr, registers: &mut Registers) -> Option<bool> {
        match expression {
            Expr::Meta { key, to } => registers.load(*to, self.meta(*key)),
            Expr::Ct { key, to, .. } => registers.load(*to, self.tracked(*key)),
            Expr::Payload { base, offset, length, to } => registers.load(*to, self.bytes(*base, *offset, *length)),
            Expr::Immediate { to, value } => registers.load(*to, Some(value.clone())),
            Expr::Bitwise { from, to, mask, xor } => {
                let value = registers.read(*from, mask.len()).map(|value| {
                    let masked = value.iter().zip(mask).zip(xor);
                    masked.map(|((value, mask), xor)| value & mask ^ xor).collect()
                });
                registers.load(*to, value);
            }
            Expr::Cmp { from, compare, value } => {
                let there = registers.read(*from, value.len())?;
                return Some(match compare {
                    Compare::Equal => there == *value,
                    Compare::NotEqual => there != *value,
                    Compare::Less => there < *value,
                    Compare::LessOrEqual => there <= *value,
                    Compare::Greater => there > *value,
                    Compare::GreaterOrEqual => there >= *value,
                });
            }
            _ => {}
        }
        Some(true)
    }

    fn holds(&self, condition: &Condition, registers: &Registers) -> Option<bool> {
        match condition {
            Condition::Range { from, range } => Some(range.contains(&registers.read(*from, range.start().len())?)),
            Condition::SourcePort(ranges) => {
                self.packet.port.map(|_| ranges.iter().any(|range| range.contains(&CLIENT_PORT)))
            }
            Condition::DestinationPort(ranges) => {
                self.packet.port.map(|(_, port)| ranges.iter().any(|range| range.contains(&port)))
            }
            Condition::State(states) => {
                let translation = if self.packet.translated { STATE_TRANSLATED } else { 0 };
                Some(u32::from(*states) & (self.state() | translation) != 0)
            }
            Condition::Not(condition) => self.holds(condition, registers).map(|holds| !holds),
            Condition::Unknown => None,
        }
    }

    fn state(&self) -> u32 {
        if self.packet.reply { ESTABLISHED } else { NEW }
    }

    fn protocol(&self) -> u8 {
        if matches!(self.packet.port, Some((Protocol::Udp, _))) { UDP } else { TCP }
    }

    fn meta(&self, key: MetaKey) -> Option<Vec<u8>> {
        let name = |name: &str| {
            let mut bytes = name.as_bytes().to_vec();
            bytes.resize(16, 0);
            bytes
        };
        Some(match key {
            MetaKey::InputIndex => self.packet.input.1.to_ne_bytes().to_vec(),
            MetaKey::OutputIndex => self.packet.output.1.to_ne_bytes().to_vec(),
            MetaKey::InputName => name(&self.packet.input.0),
            MetaKey::OutputName => name(&self.packet.output.0),
            MetaKey::Protocol => ETHERNET_IPV4.to_vec(),
            MetaKey::NfProto => vec![IPV4],
            MetaKey::L4Proto => vec![self.protocol()],
            MetaKey::Mark => return None,
        })
    }

    fn tracked(&self, key: CtKey) -> Option<Vec<u8>> {
        let number = |number: u32| Some(number.to_ne_bytes().to_vec());
        match key {
            CtKey::State => number(self.state()),
            CtKey::Status => number(if self.packet.translated { TRANSLATED } else { 0 }),
            CtKey::Direction => Some(vec![u8::from(self.packet.reply)]),
            CtKey::Mark | CtKey::ProtoDst | CtKey::Zone => None,
        }
    }

    fn bytes(&self, base: PayloadBase, offset: u32, length: u32) -> Option<Vec<u8>> {
        let field = match (base, offset) {
            (PayloadBase::Network, 9) => vec![self.protocol()],
            (PayloadBase::Network, 12) => self.packet.source?.octets().to_vec(),
            (PayloadBase::Network, 16) => self.packet.destination?.octets().to_vec(),
            (PayloadBase::Transport, 0) => [CLIENT_PORT, self.packet.port?.1].map(u16::to_be_bytes).concat(),
            (PayloadBase::Transport, 2) => self.packet.port?.1.to_be_bytes().to_vec(),
            _ => return None,
        };
        // A rule for a subnet of whole bytes compares only those bytes.
        field.get(..usize::try_from(length).ok()?).map(<[u8]>::to_vec)
    }

    /// Finds the element that matches the register. The outer `None` means that this is unknown.
    fn find(&mut self, set: &str, from: Reg, registers: &Registers) -> Option<Option<ElementInfo>> {
        let elements = (self.elements)(set);
        let Some(first) = elements.first() else { return Some(None) };
        let key = registers.read(from, first.key.len())?;
        let within = |element: &ElementInfo| {
            let Some(last) = &element.last else { return element.key == key };
            let fields = key.chunks(4).zip(element.key.chunks(4)).zip(last.chunks(4));
            fields.into_iter().all(|((key, first), last)| first <= key && key <= last)
        };
        if elements.iter().any(|element| element.ends) {
            let before = elements.into_iter().take_while(|element| element.key <= key).last();
            return Some(before.filter(|element| !element.ends));
        }
        Some(elements.into_iter().find(within))
    }

    /// Verdict in a map for the register. The outer `None` means that this is unknown, the inner one that no element
    /// matches.
    fn verdict_of(&mut self, map: &str, from: Reg, registers: &Registers) -> Option<Option<Verdict>> {
        self.find(map, from, registers).map(|found| found.and_then(|element| element.verdict))
    }
}

/// Sixteen registers of four bytes each; an unknown byte is `None`.
struct Registers([Option<u8>; 64]);

impl Registers {
    fn load(&mut self, to: Reg, value: Option<Vec<u8>>) {
        self.forget(to);
        let Some(mut value) = value else { return };
        value.resize(value.len().next_multiple_of(4), 0);
        for (place, byte) in self.0.iter_mut().skip(usize::from(to.0) * 4).zip(value) {
            *place = Some(byte);
        }
    }

    /// Clears sixteen bytes, the length of the longest value.
    fn forget(&mut self, from: Reg) {
        self.0.iter_mut().skip(usize::from(from.0) * 4).take(16).for_each(|place| *place = None);
    }

    fn read(&self, from: Reg, length: usize) -> Option<Vec<u8>> {
        let start = usize::from(from.0) * 4;
        self.0.get(start..start + length)?.iter().copied().collect()
    }
}

//! Decodes the conditions in other programs' nftables rules that skep reads but never writes: ranges, and iptables'
//! matches for ports and connection states.
//!
//! The data of a match is a C structure of the kernel, in the host's byte order.

use std::ops::RangeInclusive;

use super::Reg;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The register is in this range.
    Range {
        from: Reg,
        range: RangeInclusive<Vec<u8>>,
    },
    SourcePort(Vec<RangeInclusive<u16>>),
    DestinationPort(Vec<RangeInclusive<u16>>),
    /// The connection has one of these states, as bits of `xt_conntrack`.
    State(u16),
    Not(Box<Condition>),
    /// A part of a match that is not decoded.
    Unknown,
}

impl Condition {
    pub(super) fn inverted_if(self, is_inverted: bool) -> Self {
        if is_inverted { Self::Not(Box::new(self)) } else { self }
    }

    /// Returns the conditions of one of iptables' matches, all of which must hold, or `None` for an unknown match.
    pub(super) fn of_match(name: &str, revision: u32, data: &[u8]) -> Option<Vec<Self>> {
        match (name, revision) {
            ("tcp", 0) => {
                let [option, flags, _, inverted] = *data.get(8..)?.first_chunk()?;
                let rest = (option != 0 || flags != 0).then_some(Self::Unknown);
                Some(both_ports(data, inverted)?.into_iter().chain(rest).collect())
            }
            ("udp", 0) => Some(both_ports(data, *data.get(8)?)?.into()),
            ("multiport", 1) => Some(vec![port_list(data)?]),
            ("conntrack", 2 | 3) => Some(vec![state(data)?]),
            _ => None,
        }
    }
}

fn u16_at(data: &[u8], offset: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(*data.get(offset..)?.first_chunk()?))
}

/// `xt_tcp` and `xt_udp` begin with a range of source ports and one of destination ports.
fn both_ports(data: &[u8], inverted: u8) -> Option<[Condition; 2]> {
    let range = |offset| Some(vec![u16_at(data, offset)?..=u16_at(data, offset + 2)?]);
    Some([
        Condition::SourcePort(range(0)?).inverted_if(inverted & 1 != 0),
        Condition::DestinationPort(range(4)?).inverted_if(inverted & 2 != 0),
    ])
}

/// `xt_multiport_v1`: the side, a count, 15 ports, for each whether it begins a range, and whether all is inverted.
fn port_list(data: &[u8]) -> Option<Condition> {
    const PORTS: usize = 2;
    const BEGINS_RANGE: usize = 32;
    const INVERTED: usize = 47;
    let [side, count] = *data.first_chunk()?;
    let (mut ranges, mut first) = (Vec::new(), 0);
    while first < usize::from(count) {
        let last = first + usize::from(*data.get(BEGINS_RANGE + first)? != 0);
        ranges.push(u16_at(data, PORTS + 2 * first)?..=u16_at(data, PORTS + 2 * last)?);
        first = last + 1;
    }
    let condition = match side {
        0 => Condition::SourcePort(ranges),
        1 => Condition::DestinationPort(ranges),
        _ => return None,
    };
    Some(condition.inverted_if(*data.get(INVERTED)? != 0))
}

/// `xt_conntrack_mtinfo2` and its successor, if they ask for nothing but the state.
fn state(data: &[u8]) -> Option<Condition> {
    const ASKED: usize = 146;
    const INVERTED: usize = 148;
    const STATES: usize = 150;
    const FOR_STATE: u16 = 1;
    /// The rule was written as `-m state`.
    const ALIAS: u16 = 1 << 13;
    if u16_at(data, ASKED)? & !ALIAS != FOR_STATE {
        return None;
    }
    Some(Condition::State(u16_at(data, STATES)?).inverted_if(u16_at(data, INVERTED)? & FOR_STATE != 0))
}

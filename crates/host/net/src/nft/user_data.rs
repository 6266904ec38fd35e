//! Encodes the *user data* of an nftables set: type information that `nft list` needs to print the set in a form that
//! can be loaded again. The kernel stores these bytes without looking at them.
//!
//! The data is a series of fields, each with a type, a length and a value. Numbers are in the CPU's byte order. The
//! format follows libnftnl's `udata.h` and nftables' expressions.

use super::{DataType, Set};

const KEY_BYTE_ORDER: u8 = 0;
const DATA_BYTE_ORDER: u8 = 1;
const KEY_TYPEOF: u8 = 3;
const DATA_TYPEOF: u8 = 4;
/// Parts of an expression: its kind, and its own parts.
const KIND: u8 = 0;
const PARTS: u8 = 1;

/// `EXPR_*` of nftables.
const PAYLOAD: u32 = 7;
const CONCAT: u32 = 13;
const NUMGEN: u32 = 23;

/// Protocol and field, numbered as in nftables.
const IP_DADDR: [u32; 2] = [12, 12];
const IP6_DADDR: [u32; 2] = [13, 9];
const TH_DPORT: [u32; 2] = [11, 2];

/// Value of `NFTA_SET_USERDATA`.
pub(super) fn of(set: &Set) -> Vec<u8> {
    let order = |data: DataType| if data.host_order { 1 } else { 2 };
    let mut bytes = number(KEY_BYTE_ORDER, order(set.key));
    if let Some(data) = set.data {
        bytes.extend(number(DATA_BYTE_ORDER, order(data)));
        if set.key == DataType::INTEGER {
            // An integer has no type name, so the key is described as the result of `numgen`.
            let numgen = expression(NUMGEN, &numbers(&[0, u32::MAX, 0]));
            bytes.extend(part(KEY_TYPEOF, &numgen));
            bytes.extend(part(DATA_TYPEOF, &type_of(data)));
        }
    }
    bytes
}

fn type_of(data: DataType) -> Vec<u8> {
    let payload = |field: [u32; 2]| expression(PAYLOAD, &numbers(&field));
    match data {
        DataType::IPV6 => payload(IP6_DADDR),
        DataType::IPV4_PORT => expression(CONCAT, &[part(0, &payload(IP_DADDR)), part(1, &payload(TH_DPORT))].concat()),
        _ => payload(IP_DADDR),
    }
}

fn expression(kind: u32, parts: &[u8]) -> Vec<u8> {
    [number(KIND, kind), part(PARTS, parts)].concat()
}

fn part(kind: u8, value: &[u8]) -> Vec<u8> {
    [&[kind, value.len() as u8], value].concat()
}

fn number(kind: u8, value: u32) -> Vec<u8> {
    part(kind, &value.to_ne_bytes())
}

/// Parts 0, 1, …, with a number each.
fn numbers(values: &[u32]) -> Vec<u8> {
    (0..).zip(values).flat_map(|(kind, value)| number(kind, *value)).collect()
}

//! A partial implementation of HPACK, HTTP/2's header compression (RFC 7541). It does just enough to find a request's
//! path and to add a header.

use std::borrow::Cow;
use std::sync::LazyLock;

/// Length in bits of each byte's Huffman code (appendix B). The code is canonical, so the lengths define it.
const CODE_LENGTHS: [u8; 256] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28,
    28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12,
    10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6,
    5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22,
    22, 23, 22, 23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22, 21, 20,
    22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28,
    27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28,
    27, 27, 27, 27, 27, 26,
];
const LONGEST_CODE: u8 = 30;

/// For each length, the bytes whose codes have it, in the order of their codes.
static BYTES_BY_LENGTH: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
    let of_length = |length| (0..=u8::MAX).filter(|byte| CODE_LENGTHS[usize::from(*byte)] == length).collect();
    (0..=LONGEST_CODE).map(of_length).collect()
});

/// Index of the newest entry of the dynamic table.
pub(super) const FIRST_DYNAMIC: usize = 62;

pub(super) enum Field<'a> {
    Indexed(usize),
    Literal { name: Name<'a>, value: Text<'a>, is_inserted: bool },
    TableSize,
}

pub(super) enum Name<'a> {
    Indexed(usize),
    Literal(Text<'a>),
}

pub(super) struct Text<'a> {
    bytes: &'a [u8],
    is_compressed: bool,
}

impl Name<'_> {
    pub(super) fn is_path(&self) -> bool {
        match self {
            Self::Indexed(index) => matches!(index, 4 | 5),
            Self::Literal(name) => name.bytes.len() <= 5 && name.decode().is_some_and(|name| *name == *b":path"),
        }
    }
}

impl Text<'_> {
    /// Returns `None` if the Huffman code is invalid.
    pub(super) fn decode(&self) -> Option<Cow<'_, [u8]>> {
        if !self.is_compressed {
            return Some(self.bytes.into());
        }
        let bytes_by_length = &*BYTES_BY_LENGTH;
        let mut text = Vec::with_capacity(self.bytes.len() * 2);
        // The current code has `length` bits, and is the `rank`th of those that no shorter code begins.
        let (mut length, mut rank) = (0, 0);
        for bit in self.bytes.iter().flat_map(|byte| (0..8).rev().map(move |shift| byte >> shift & 1)) {
            length += 1;
            rank = rank * 2 + usize::from(bit);
            let candidates = bytes_by_length.get(length)?;
            match candidates.get(rank) {
                Some(byte) => {
                    text.push(*byte);
                    (length, rank) = (0, 0);
                }
                None => rank -= candidates.len(),
            }
        }
        (length < 8).then(|| text.into())
    }
}

/// Takes a field from a header block. Returns `None` if the field is incomplete.
pub(super) fn take_field<'a>(block: &mut &'a [u8]) -> Option<Field<'a>> {
    let (prefix_bits, is_inserted) = match block.first()? {
        0x80.. => return take_number(block, 7).map(Field::Indexed),
        0x40.. => (6, true),
        0x20.. => return take_number(block, 5).map(|_| Field::TableSize),
        _ => (4, false),
    };
    let name = match take_number(block, prefix_bits)? {
        0 => Name::Literal(take_text(block)?),
        index => Name::Indexed(index),
    };
    Some(Field::Literal { name, value: take_text(block)?, is_inserted })
}

fn take_number(block: &mut &[u8], prefix_bits: u8) -> Option<usize> {
    let full_prefix = (1 << prefix_bits) - 1;
    let mut number = usize::from(*block.split_off_first()?) & full_prefix;
    if number < full_prefix {
        return Some(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *block.split_off_first()?;
        number += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn take_text<'a>(block: &mut &'a [u8]) -> Option<Text<'a>> {
    let is_compressed = *block.first()? >= 0x80;
    let length = take_number(block, 7)?;
    Some(Text { bytes: block.split_off(..length)?, is_compressed })
}

/// Appends a field without compression.
pub(super) fn put_field(block: &mut Vec<u8>, name: &str, value: &[u8], is_inserted: bool) {
    block.push(if is_inserted { 0x40 } else { 0 });
    for text in [name.as_bytes(), value] {
        block.push(text.len().min(0x7f) as u8);
        if let Some(mut rest) = text.len().checked_sub(0x7f) {
            while rest >= 0x80 {
                block.push(rest as u8 | 0x80);
                rest >>= 7;
            }
            block.push(rest as u8);
        }
        block.extend_from_slice(text);
    }
}

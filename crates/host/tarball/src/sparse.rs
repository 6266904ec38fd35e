//! Reads the map of a sparse file in a tar, in any of GNU tar's four formats. The tar stores only the file's extents
//! that have data, and the map says where they belong.

use std::collections::VecDeque;
use std::io::{self, Read};

use tar::{GnuExtSparseHeader, GnuHeader, GnuSparseHeader};

use crate::member::{BLOCK_BYTES, decimal, invalid};
use crate::pax::Records;

/// Limits the memory that one member can take.
const MAX_EXTENTS: usize = 1 << 20;
/// Digits of the largest 64-bit number.
const MAX_DIGITS: usize = 20;

struct Extent {
    offset: u64,
    length: u64,
}

/// The places of a member's stored bytes in its file.
#[derive(Default)]
pub(crate) struct Map {
    extents: VecDeque<Extent>,
    pub(crate) size: u64,
}

/// A part of a file, with its length in bytes.
pub(crate) enum Run {
    Data(u64),
    Hole(u64),
    End,
}

impl Map {
    pub(crate) fn without_holes(size: u64) -> Self {
        Self { extents: [Extent { offset: 0, length: size }].into(), size }
    }

    /// Returns the part that begins at `position`, and forgets the extents before it.
    pub(crate) fn advance_to(&mut self, position: u64) -> Run {
        while self.extents.front().is_some_and(|extent| extent.offset + extent.length <= position) {
            self.extents.pop_front();
        }
        match self.extents.front() {
            Some(extent) if extent.offset <= position => Run::Data(extent.offset + extent.length - position),
            Some(extent) => Run::Hole(extent.offset - position),
            None if position < self.size => Run::Hole(self.size - position),
            None => Run::End,
        }
    }

    /// Reads the map of the old GNU format, which continues in blocks between the header and the content.
    pub(crate) fn from_gnu(header: &GnuHeader, input: &mut impl Read) -> io::Result<Self> {
        let mut map = Self { extents: VecDeque::new(), size: header.real_size()? };
        let mut add = |entries: &[GnuSparseHeader]| {
            let mut used = entries.iter().filter(|entry| !entry.is_empty());
            used.try_for_each(|entry| map.add(entry.offset()?, entry.length()?))
        };
        add(&header.sparse)?;
        let mut continues = header.is_extended();
        while continues {
            let mut block = GnuExtSparseHeader::new();
            input.read_exact(block.as_mut_bytes())?;
            add(block.sparse())?;
            continues = block.is_extended();
        }
        Ok(map)
    }

    /// Returns `None` if the records describe no sparse file. Format 1.0 has its map at the start of `content`.
    pub(crate) fn from_pax(records: &Records, content: &mut impl Read) -> io::Result<Option<Self>> {
        let Some(size) = records.number("GNU.sparse.realsize")?.or(records.number("GNU.sparse.size")?) else {
            return Ok(None);
        };
        let numbers = match (records.number("GNU.sparse.major")?, records.get("GNU.sparse.map")) {
            (Some(1), _) => read_numbers(content)?,
            (Some(major @ 2..), _) => return Err(invalid(format!("unknown format {major} of a sparse file"))),
            (_, Some(list)) => list.split(|&byte| byte == b',').map(decimal).collect::<io::Result<_>>()?,
            (_, None) => {
                let parts =
                    records.iter().filter(|(key, _)| ["GNU.sparse.offset", "GNU.sparse.numbytes"].contains(key));
                parts.map(|(_, value)| decimal(value)).collect::<io::Result<_>>()?
            }
        };
        let mut map = Self { extents: VecDeque::new(), size };
        for &[offset, length] in numbers.as_chunks().0 {
            map.add(offset, length)?;
        }
        Ok(Some(map))
    }

    pub(crate) fn stored_bytes(&self) -> u64 {
        self.extents.iter().map(|extent| extent.length).sum()
    }

    fn add(&mut self, offset: u64, length: u64) -> io::Result<()> {
        let previous_end = self.extents.back().map_or(0, |last| last.offset + last.length);
        if offset < previous_end || offset.checked_add(length).is_none_or(|end| end > self.size) {
            return Err(invalid("the extents of a sparse file overlap or exceed its size"));
        }
        if self.extents.len() == MAX_EXTENTS {
            return Err(too_many_extents());
        }
        self.extents.push_back(Extent { offset, length });
        Ok(())
    }
}

/// Reads lines with the number of extents, then each one's offset and length. They are padded to a whole block.
fn read_numbers(content: &mut impl Read) -> io::Result<Vec<u64>> {
    let mut block = [0; BLOCK_BYTES];
    let mut position = BLOCK_BYTES;
    let mut next_number = || {
        let mut digits = Vec::new();
        loop {
            if position == BLOCK_BYTES {
                content.read_exact(&mut block)?;
                position = 0;
            }
            let byte = block[position];
            position += 1;
            match byte {
                b'\n' => return decimal(&digits),
                _ if digits.len() == MAX_DIGITS => return Err(invalid("malformed map of a sparse file")),
                digit => digits.push(digit),
            }
        }
    };
    let count = next_number()?;
    if count > MAX_EXTENTS as u64 {
        return Err(too_many_extents());
    }
    (0..2 * count).map(|_| next_number()).collect()
}

fn too_many_extents() -> io::Error {
    invalid(format!("a sparse file has more than {MAX_EXTENTS} extents: pack it without --sparse"))
}

//! Writes a tar in GNU's format, with extended headers only for xattrs and precise times. The same members always
//! give the same bytes.
//!
//! Holes are written as zeros, because dockerd refuses a layer with GNU's sparse members.

use std::io::{self, Read, Write};

use rustix::fs::{Timespec, major, minor};
use tar::{EntryType, Header};

use crate::member::{BLOCK_BYTES, MAX_EXTENSION_BYTES, Member, invalid};
use crate::pax;

/// Length of a header's fields for the name and the link target.
const FIELD_BYTES: usize = 100;

/// Only [`Self::finish`] writes the end marker, so a tar that was given up does not look whole.
pub struct Writer<W: Write> {
    output: W,
    is_precise: bool,
}

impl<W: Write> Writer<W> {
    pub fn new(output: W) -> Self {
        Self { output, is_precise: false }
    }

    /// Returns a writer that keeps the nanoseconds of times since 1970.
    pub(crate) fn precise(output: W) -> Self {
        Self { output, is_precise: true }
    }

    /// A file that is being written may change its size, so `content` is cut or filled up to the member's size.
    pub fn append(&mut self, member: &Member, content: impl Read) -> io::Result<()> {
        let mut records = pax::encode(&member.xattrs);
        let Timespec { tv_sec, tv_nsec } = member.modified;
        if self.is_precise && tv_sec >= 0 && tv_nsec > 0 {
            records.extend(pax::record("mtime", format!("{tv_sec}.{tv_nsec:09}").as_bytes()));
        }
        if !records.is_empty() {
            self.extension(Header::new_ustar(), EntryType::XHeader, b"././@PaxHeader", &records)?;
        }
        for (kind, text) in [(EntryType::GNULongName, &member.name), (EntryType::GNULongLink, &member.target)] {
            if text.len() > FIELD_BYTES {
                self.extension(Header::new_gnu(), kind, b"././@LongLink", &[text.as_slice(), b"\0"].concat())?;
            }
        }
        let mut header = Header::new_gnu();
        header.set_entry_type(member.kind);
        fill(&mut header.as_old_mut().name, &member.name);
        fill(&mut header.as_old_mut().linkname, &member.target);
        header.set_mode(member.mode);
        header.set_uid(member.uid.into());
        header.set_gid(member.gid.into());
        header.set_size(member.size);
        match u64::try_from(member.modified.tv_sec) {
            Ok(seconds) => header.set_mtime(seconds),
            // A time before 1970 is binary, in two's complement.
            Err(_) => fill(&mut header.as_old_mut().mtime, &i128::from(member.modified.tv_sec).to_be_bytes()[4..]),
        }
        if matches!(member.kind, EntryType::Char | EntryType::Block | EntryType::Fifo) {
            header.set_device_major(major(member.device))?;
            header.set_device_minor(minor(member.device))?;
        }
        header.set_cksum();
        self.write(&header, content.chain(io::repeat(0)).take(member.size))
    }

    pub fn finish(mut self) -> io::Result<()> {
        self.output.write_all(&[0; 2 * BLOCK_BYTES])?;
        self.output.flush()
    }

    fn write(&mut self, header: &Header, mut content: impl Read) -> io::Result<()> {
        self.output.write_all(header.as_bytes())?;
        let length = io::copy(&mut content, &mut self.output)?;
        let padding = length.wrapping_neg() % BLOCK_BYTES as u64;
        self.output.write_all(&[0; BLOCK_BYTES][..padding as usize])
    }

    fn extension(&mut self, mut header: Header, kind: EntryType, name: &[u8], content: &[u8]) -> io::Result<()> {
        if content.len() as u64 > MAX_EXTENSION_BYTES {
            let text = format!("its extended attributes exceed {MAX_EXTENSION_BYTES} bytes: remove some of them");
            return Err(invalid(text));
        }
        header.set_entry_type(kind);
        fill(&mut header.as_old_mut().name, name);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header.set_size(content.len() as u64);
        header.set_cksum();
        self.write(&header, content)
    }
}

/// Copies as much of `bytes` as fits.
fn fill(field: &mut [u8], bytes: &[u8]) {
    let length = bytes.len().min(field.len());
    field[..length].copy_from_slice(&bytes[..length]);
}

//! Writes a tar in GNU's format, with extended headers only for xattrs. The same members always give the same bytes.
//!
//! Holes are written as zeros, because dockerd refuses a layer with GNU's sparse members.

use std::io::{self, Read, Write};

use rustix::fs::{major, minor};
use tar::{EntryType, Header};

use super::{MAX_EXTENSION_BYTES, Member, invalid, pax};

/// Length of a header's fields for the name and the link target.
const FIELD_BYTES: usize = 100;

pub(crate) struct Writer<W: Write>(tar::Builder<W>);

impl<W: Write> Writer<W> {
    pub(crate) fn new(output: W) -> Self {
        Self(tar::Builder::new(output))
    }

    /// A file that is being written may change its size, so `content` is cut or filled up to the member's size.
    pub(crate) fn append(&mut self, member: &Member, content: impl Read) -> io::Result<()> {
        if !member.xattrs.is_empty() {
            self.extension(Header::new_ustar(), EntryType::XHeader, b"././@PaxHeader", &pax::encode(&member.xattrs))?;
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
        self.0.append(&header, content.chain(io::repeat(0)).take(member.size))
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.0.finish()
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
        self.0.append(&header, content)
    }
}

/// Copies as much of `bytes` as fits.
fn fill(field: &mut [u8], bytes: &[u8]) {
    let length = bytes.len().min(field.len());
    field[..length].copy_from_slice(&bytes[..length]);
}

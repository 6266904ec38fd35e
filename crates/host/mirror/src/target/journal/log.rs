//! The log file of the journal that can undo an interrupted update of a copied folder. It has a header, and then
//! records that are read from the last to the first.
//!
//! The header has four fields of eight bytes: a magic word, the version, the update's number, and the length of the
//! part that is known to be on disk. Bytes beyond that length mean nothing, so a torn write needs no checksum. Each
//! record is MessagePack, followed by its length in four bytes. All numbers are big-endian.

use std::fs::File;
use std::os::unix::fs::FileExt;

use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;

use crate::error::{Context, Error, Result};
use crate::metadata::{Metadata, Xattrs};
use crate::protocol::{MAX_PATH_BYTES, Span, check_path};
use crate::tree::Tree;

pub(super) const NAME: &[u8] = b"log";
/// Names the file in errors, whose other paths are those of the copy.
const SHOWN: &[u8] = b"the journal's log";

const MAGIC: u64 = u64::from_be_bytes(*b"skepundo");
/// Raise it with any change of the header, of `Record`, or of a type in a record.
const VERSION: u64 = 1;
const HEADER_BYTES: u64 = 32;
const LENGTH_OFFSET: u64 = 24;
const TRAILER_BYTES: u64 = 4;
/// A record has at most one path and the extended attributes of one inode.
const MAX_RECORD_BYTES: u64 = 2 << 20;
const WRITE_BYTES: usize = 256 << 10;

/// A statement that was true of the copy when it was recorded. `inode` names an entry of the folder `kept`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Record<'a> {
    /// The path leads to nothing.
    Absent {
        #[serde(borrow)]
        path: &'a Bytes,
    },
    /// The path is a folder with this metadata. The record says nothing of its entries.
    Folder { path: &'a Bytes, metadata: Metadata, xattrs: Xattrs },
    /// The path is a name of the inode.
    Name { path: &'a Bytes, inode: u64 },
    /// The inode has this metadata and, if it is a regular file, this size.
    Inode { inode: u64, size: u64, metadata: Metadata, xattrs: Xattrs },
    /// The inode has these bytes.
    Data { inode: u64, offset: u64, bytes: &'a Bytes },
    /// The inode has no data in the span.
    Hole { inode: u64, span: Span },
}

impl<'a> Record<'a> {
    fn path(&self) -> &'a [u8] {
        match self {
            Record::Absent { path } | Record::Folder { path, .. } | Record::Name { path, .. } => path,
            Record::Inode { .. } | Record::Data { .. } | Record::Hole { .. } => b"",
        }
    }
}

pub(super) struct Writer {
    file: File,
    buffer: Vec<u8>,
    written: u64,
    synced: u64,
}

impl Writer {
    /// Creates the log, and syncs its header.
    pub(super) fn create(folder: &Tree, number: u64) -> Result<Writer> {
        let file = folder.create_file(NAME)?;
        let header = [MAGIC, VERSION, number, HEADER_BYTES].map(u64::to_be_bytes);
        file.write_all_at(header.as_flattened(), 0).context("write", SHOWN)?;
        file.sync_all().context("sync", SHOWN)?;
        Ok(Writer { file, buffer: Vec::new(), written: HEADER_BYTES, synced: HEADER_BYTES })
    }

    pub(super) fn append(&mut self, record: &Record<'_>) -> Result<()> {
        // A record that the reader refuses would block the rollback.
        if record.path().len() > MAX_PATH_BYTES {
            return Err(Error::limit(record.path(), MAX_PATH_BYTES, "bytes in a path"));
        }
        let start = self.buffer.len();
        rmp_serde::encode::write(&mut self.buffer, record).map_err(std::io::Error::other).context("encode", SHOWN)?;
        let length = (self.buffer.len() - start) as u32;
        self.buffer.extend_from_slice(&length.to_be_bytes());
        if self.buffer.len() >= WRITE_BYTES { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> Result<()> {
        self.file.write_all_at(&self.buffer, self.written).context("write", SHOWN)?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Makes all appended records count, even after a power failure.
    pub(super) fn sync(&mut self) -> Result<()> {
        if self.buffer.is_empty() && self.written == self.synced {
            return Ok(());
        }
        self.write()?;
        self.file.sync_data().context("sync", SHOWN)?;
        set_length(&self.file, self.written)?;
        self.synced = self.written;
        Ok(())
    }
}

fn set_length(file: &File, length: u64) -> Result<()> {
    file.write_all_at(&length.to_be_bytes(), LENGTH_OFFSET).context("write", SHOWN)?;
    file.sync_data().context("sync", SHOWN)
}

pub(super) struct Reader {
    file: File,
    pub(super) number: u64,
    file_bytes: u64,
    /// End of the last record that is left.
    end: u64,
    /// Start of the record that `last` has returned.
    start: u64,
    buffer: Vec<u8>,
}

impl Reader {
    /// Returns `None` if there is no log, or if nothing was written after its header, which may then be torn.
    pub(super) fn open(folder: &Tree) -> Result<Option<Reader>> {
        let Some((_, status)) = folder.pin(NAME)?.filter(|(_, status)| status.size > HEADER_BYTES) else {
            return Ok(None);
        };
        let file = folder.file(NAME, status.identity, OFlags::RDWR)?.ok_or(Error::DamagedJournal)?;
        let mut header = [[0; 8]; 4];
        file.read_exact_at(header.as_flattened_mut(), 0).context("read", SHOWN)?;
        let [magic, version, number, end] = header.map(u64::from_be_bytes);
        if magic == MAGIC && version != VERSION {
            return Err(Error::JournalVersion { found: version, known: VERSION });
        }
        if magic != MAGIC || !(HEADER_BYTES..=status.size).contains(&end) {
            return Err(Error::DamagedJournal);
        }
        Ok(Some(Reader { file, number, file_bytes: status.size, end, start: end, buffer: Vec::new() }))
    }

    /// Returns the last record that is left.
    pub(super) fn last(&mut self) -> Result<Option<Record<'_>>> {
        if self.end == HEADER_BYTES {
            return Ok(None);
        }
        let mut trailer = [0; TRAILER_BYTES as usize];
        self.file.read_exact_at(&mut trailer, self.end - TRAILER_BYTES).context("read", SHOWN)?;
        let length = u64::from(u32::from_be_bytes(trailer));
        if length > MAX_RECORD_BYTES || HEADER_BYTES + length + TRAILER_BYTES > self.end {
            return Err(Error::DamagedJournal);
        }
        self.start = self.end - TRAILER_BYTES - length;
        self.buffer.resize(length as usize, 0);
        self.file.read_exact_at(&mut self.buffer, self.start).context("read", SHOWN)?;
        let record: Record<'_> = rmp_serde::from_slice(&self.buffer).map_err(|_| Error::DamagedJournal)?;
        let has_valid_path = match record {
            Record::Absent { path } | Record::Name { path, .. } => check_path(path).is_ok(),
            _ => record.path().is_empty() || check_path(record.path()).is_ok(),
        };
        if has_valid_path { Ok(Some(record)) } else { Err(Error::DamagedJournal) }
    }

    /// Moves past the record that `last` has returned. The file keeps it until `shrink`.
    pub(super) fn pop(&mut self) {
        self.end = self.start;
    }

    pub(super) fn can_shrink(&self) -> bool {
        self.end < self.file_bytes
    }

    /// Frees the room of the popped records. Their effects must be on disk, since no later rollback repeats them.
    pub(super) fn shrink(&mut self) -> Result<()> {
        set_length(&self.file, self.end)?;
        self.file.set_len(self.end).context("set the size of", SHOWN)?;
        self.file_bytes = self.end;
        self.file.sync_all().context("sync", SHOWN)
    }
}

#[cfg(test)]
mod tests {
    use serde_bytes::ByteBuf;

    use super::*;
    use crate::metadata::Time;

    /// An upgraded daemon reads the journal that its predecessor left.
    #[test]
    fn the_records_of_version_1_keep_their_encoding() {
        let path = Bytes::new(b"p");
        let (modified, accessed) = (Time { seconds: 4, nanos: 5 }, Time { seconds: 6, nanos: 7 });
        let metadata = Metadata { mode: 1, uid: 2, gid: 3, modified, accessed };
        let xattrs = Xattrs(vec![(ByteBuf::from("n"), ByteBuf::from("v"))]);
        let cases: [(Record<'_>, &[u8]); 6] = [
            (Record::Absent { path }, b"\x81\xa6Absent\x91\xc4\x01p"),
            (
                Record::Folder { path, metadata, xattrs },
                b"\x81\xa6Folder\x93\xc4\x01p\x95\x01\x02\x03\x92\x04\x05\x92\x06\x07\x91\x92\xc4\x01n\xc4\x01v",
            ),
            (Record::Name { path, inode: 8 }, b"\x81\xa4Name\x92\xc4\x01p\x08"),
            (
                Record::Inode { inode: 8, size: 9, metadata, xattrs: Xattrs::default() },
                b"\x81\xa5Inode\x94\x08\x09\x95\x01\x02\x03\x92\x04\x05\x92\x06\x07\x90",
            ),
            (Record::Data { inode: 8, offset: 9, bytes: path }, b"\x81\xa4Data\x93\x08\x09\xc4\x01p"),
            (Record::Hole { inode: 8, span: Span { start: 1, end: 2 } }, b"\x81\xa4Hole\x92\x08\x92\x01\x02"),
        ];
        for (record, bytes) in cases {
            assert_eq!((VERSION, rmp_serde::to_vec(&record).unwrap().as_slice()), (1, bytes), "{record:?}");
        }
    }
}

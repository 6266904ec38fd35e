//! Reads and writes the content of a possibly sparse file, as blocks of data with holes between them.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use rustix::fs::{FallocateFlags, SeekFrom, fallocate, seek};
use rustix::io::Errno;
use sha2::{Digest, Sha256};

use crate::protocol::{BLOCK_BYTES, Span};

/// Containers choose the content, so the hash must resist collisions.
pub(crate) fn digest(bytes: &[u8]) -> [u8; 32] {
    Sha256::digest(bytes).into()
}

/// An open file that is read or written from front to back.
pub(crate) struct Content {
    pub(crate) file: File,
    /// The last extent of data that was found. Finding its end scans the file's map, so it is not repeated per block.
    extent: Span,
}

impl Content {
    pub(crate) fn new(file: File) -> Content {
        Content { file, extent: Span { start: 0, end: 0 } }
    }

    /// Returns the first stretch of data within `span`. The spans of successive calls must not start further back.
    pub(crate) fn first_data(&mut self, span: Span) -> io::Result<Option<Span>> {
        if span.length() == 0 {
            return Ok(None);
        }
        // A writer can punch a hole between the two seeks, which leaves the extent empty.
        while self.extent.end <= span.start || self.extent.length() == 0 {
            let found = seek(&self.file, SeekFrom::Data(span.start))
                .and_then(|start| Ok(Span { start, end: seek(&self.file, SeekFrom::Hole(start))? }));
            match found {
                Err(Errno::NXIO) => return Ok(None),
                found => self.extent = found?,
            }
        }
        let data = Span { start: self.extent.start.max(span.start), end: self.extent.end.min(span.end) };
        Ok((data.length() > 0).then_some(data))
    }

    /// Returns the first block within `span`: data that ends at the next multiple of the block size, or earlier.
    pub(crate) fn first_block(&mut self, span: Span) -> io::Result<Option<Span>> {
        let Some(data) = self.first_data(span)? else { return Ok(None) };
        let boundary = (data.start + 1).next_multiple_of(BLOCK_BYTES as u64);
        Ok(Some(Span { start: data.start, end: data.end.min(boundary) }))
    }

    /// Reads a block into the front of `buffer`. Returns `None` if the file has become too short for it.
    pub(crate) fn read<'b>(&self, block: Span, buffer: &'b mut [u8]) -> io::Result<Option<&'b [u8]>> {
        let bytes = &mut buffer[..block.length() as usize];
        match self.file.read_exact_at(bytes, block.start) {
            Ok(()) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Frees the data within `hole`, and leaves the file's size as it is.
    pub(crate) fn make_hole(&mut self, hole: Span) -> io::Result<()> {
        if self.first_data(hole)?.is_none() {
            return Ok(());
        }
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        match fallocate(&self.file, flags, hole.start, hole.length()) {
            Err(Errno::NOTSUP) => self.write_zeros(hole),
            punched => Ok(punched?),
        }
    }

    fn write_zeros(&mut self, mut rest: Span) -> io::Result<()> {
        let zeros = vec![0; BLOCK_BYTES];
        while let Some(block) = self.first_block(rest)? {
            self.file.write_all_at(&zeros[..block.length() as usize], block.start)?;
            rest.start = block.end;
        }
        Ok(())
    }
}

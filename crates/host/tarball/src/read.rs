//! Reads a tar by the rules of Go's reader, so that an archive has the same files here and in Docker.

use std::fs::File;
use std::io::{self, Read, Write as _};

use rustix::fs::{Timespec, makedev};
use tar::{EntryType, Header};

use crate::holes::SparseWriter;
use crate::member::{BLOCK_BYTES, MAX_EXTENSION_BYTES, Member, invalid};
use crate::pax::Records;
use crate::sparse::{Map, Run};

const COPY_BUFFER_BYTES: usize = 128 * 1024;
const CHECKSUM_FIELD: std::ops::Range<usize> = 148..156;

/// A truncated tar gives an error of the kind `UnexpectedEof`.
pub struct Reader<R> {
    /// Limited to the unread content of the current member.
    input: io::Take<R>,
    /// Number of bytes between the current member's content and the next header.
    padding: u64,
    map: Map,
    /// Position in the current member's file, holes included.
    position: u64,
    buffer: Vec<u8>,
    has_end_marker: bool,
}

#[derive(Debug)]
pub enum ExtractError {
    Read(io::Error),
    Write(io::Error),
}

/// Content of the headers that describe the member after them.
#[derive(Default)]
struct Extensions {
    records: Records,
    long_name: Option<Vec<u8>>,
    long_target: Option<Vec<u8>>,
}

impl<R: Read> Reader<R> {
    pub fn new(input: R) -> Self {
        Self {
            input: input.take(0),
            padding: 0,
            map: Map::default(),
            position: 0,
            buffer: vec![0; COPY_BUFFER_BYTES],
            has_end_marker: false,
        }
    }

    /// Skips the rest of the current member. Sparse and contiguous files have the kind `Regular`.
    pub fn next_member(&mut self) -> io::Result<Option<Member>> {
        let mut pending: Option<Extensions> = None;
        while let Some(header) = self.next_header()? {
            match header.entry_type() {
                EntryType::XGlobalHeader => self.begin_content(header.entry_size()?),
                EntryType::XHeader => {
                    pending.get_or_insert_default().records = Records::parse(&self.extension(&header)?)?;
                }
                EntryType::GNULongName => pending.get_or_insert_default().long_name = Some(self.long_text(&header)?),
                EntryType::GNULongLink => pending.get_or_insert_default().long_target = Some(self.long_text(&header)?),
                _ => return self.member(&header, pending.unwrap_or_default()).map(Some),
            }
        }
        if pending.is_some() { Err(truncated()) } else { Ok(None) }
    }

    /// Writes the content of the current member to an empty file. Returns the number of bytes that the tar had of it.
    pub fn extract(&mut self, file: File) -> Result<u64, ExtractError> {
        let stored_bytes = self.input.limit();
        let mut output = SparseWriter::new(file);
        loop {
            match self.map.advance_to(self.position) {
                Run::Data(length) => {
                    let chunk = at_most(length, &mut self.buffer);
                    self.input.read_exact(chunk).map_err(ExtractError::Read)?;
                    output.write_all(chunk).map_err(ExtractError::Write)?;
                    self.position += chunk.len() as u64;
                }
                Run::Hole(length) => {
                    self.position += length;
                    output.skip_to(self.position);
                }
                Run::End => return output.finish().map(|()| stored_bytes).map_err(ExtractError::Write),
            }
        }
    }

    /// Reads the rest of the input after the last member, and fails unless the tar was whole. One that is cut between
    /// two members lacks only its end marker, and a compressed one has its checksum at the very end.
    pub(crate) fn expect_end(mut self) -> io::Result<()> {
        if !self.has_end_marker {
            return Err(truncated());
        }
        loop {
            let length = self.input.get_mut().read(&mut self.buffer)?;
            if length == 0 {
                return Ok(());
            }
            if self.buffer[..length].iter().any(|&byte| byte != 0) {
                return Err(invalid("more data follows its end"));
            }
        }
    }

    /// Returns `None` at the end of the tar.
    fn next_header(&mut self) -> io::Result<Option<Header>> {
        io::copy(&mut self.input, &mut io::sink())?;
        if self.input.limit() > 0 {
            return Err(truncated());
        }
        let padding = std::mem::take(&mut self.padding);
        let mut bytes = Vec::with_capacity(2 * BLOCK_BYTES);
        self.input.get_mut().take(padding + BLOCK_BYTES as u64).read_to_end(&mut bytes)?;
        // The padding and the end marker may be missing: the docker CLI sends neither after a Dockerfile that it adds.
        let block = bytes.get(padding as usize..).unwrap_or_default();
        if block.iter().all(|&byte| byte == 0) {
            self.has_end_marker = block.len() == BLOCK_BYTES;
            return Ok(None);
        }
        if block.len() < BLOCK_BYTES {
            return Err(truncated());
        }
        let header = Header::from_byte_slice(block);
        if header.cksum().ok() != Some(checksum(block)) {
            return Err(invalid("archive header checksum mismatch"));
        }
        Ok(Some(header.clone()))
    }

    fn begin_content(&mut self, bytes: u64) {
        self.input.set_limit(bytes);
        self.padding = bytes.wrapping_neg() % BLOCK_BYTES as u64;
    }

    fn extension(&mut self, header: &Header) -> io::Result<Vec<u8>> {
        let size = header.entry_size()?;
        if size > MAX_EXTENSION_BYTES {
            return Err(invalid(format!("an extended header is larger than {MAX_EXTENSION_BYTES} bytes")));
        }
        self.begin_content(size);
        let mut bytes = vec![0; size as usize];
        self.input.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    fn long_text(&mut self, header: &Header) -> io::Result<Vec<u8>> {
        Ok(self.extension(header)?.into_iter().take_while(|&byte| byte != 0).collect())
    }

    fn member(&mut self, header: &Header, extensions: Extensions) -> io::Result<Member> {
        let Extensions { records, long_name, long_target } = extensions;
        self.map = self.read_map(header, &records)?;
        self.position = 0;
        let text = |key| records.get(key).map(<[u8]>::to_vec);
        let name = text("GNU.sparse.name").or(long_name).or(text("path"));
        let target = long_target.or(text("linkpath"));
        // Some programs leave fields blank. The kernel has no id with all bits set.
        let id = |key, field: io::Result<u64>| {
            let id = records.number(key).ok().flatten().or(field.ok());
            id.and_then(|id| u32::try_from(id).ok()).filter(|&id| id != u32::MAX).unwrap_or(0)
        };
        let device_number = |field: io::Result<Option<u32>>| field.ok().flatten().unwrap_or(0);
        let seconds = header.mtime().unwrap_or(0).cast_signed();
        Ok(Member {
            kind: match header.entry_type() {
                EntryType::GNUSparse | EntryType::Continuous => EntryType::Regular,
                kind => kind,
            },
            name: name.unwrap_or_else(|| header.path_bytes().into_owned()),
            target: target.unwrap_or_else(|| header.link_name_bytes().unwrap_or_default().into_owned()),
            mode: header.mode().unwrap_or(0o644) & 0o7777,
            uid: id("uid", header.uid()),
            gid: id("gid", header.gid()),
            modified: records.time("mtime").unwrap_or(Timespec { tv_sec: seconds, tv_nsec: 0 }),
            size: self.map.size,
            device: match header.entry_type() {
                EntryType::Char | EntryType::Block => {
                    makedev(device_number(header.device_major()), device_number(header.device_minor()))
                }
                _ => 0,
            },
            xattrs: records.xattrs(),
        })
    }

    /// Moves to the first byte of a member's data.
    fn read_map(&mut self, header: &Header, records: &Records) -> io::Result<Map> {
        use EntryType::{Block, Char, Directory, Fifo, Link, Symlink};
        // These have no content, whatever size their header states.
        if matches!(header.entry_type(), Link | Symlink | Char | Block | Directory | Fifo) {
            return Ok(Map::default());
        }
        let stored = records.number("size")?.map_or_else(|| header.entry_size(), Ok)?;
        self.begin_content(stored);
        let map = if header.entry_type().is_gnu_sparse() {
            let header = header.as_gnu().ok_or_else(|| invalid("a sparse file has no GNU header"))?;
            Map::from_gnu(header, self.input.get_mut())?
        } else {
            Map::from_pax(records, &mut self.input)?.unwrap_or_else(|| Map::without_holes(stored))
        };
        if map.stored_bytes() != self.input.limit() {
            return Err(invalid("the map of a sparse file does not match its content"));
        }
        Ok(map)
    }
}

/// Reads the content of the current member, with zeros for its holes.
impl<R: Read> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = match self.map.advance_to(self.position) {
            Run::Data(length) => {
                let chunk = at_most(length, buffer);
                self.input.read_exact(chunk)?;
                chunk.len()
            }
            Run::Hole(length) => {
                let chunk = at_most(length, buffer);
                chunk.fill(0);
                chunk.len()
            }
            Run::End => 0,
        };
        self.position += length as u64;
        Ok(length)
    }
}

fn at_most(length: u64, buffer: &mut [u8]) -> &mut [u8] {
    let length = length.min(buffer.len() as u64) as usize;
    &mut buffer[..length]
}

/// Returns the sum of a header's bytes, in which the checksum itself counts as spaces.
fn checksum(block: &[u8]) -> u32 {
    let sum = |bytes: &[u8]| bytes.iter().copied().map(u32::from).sum::<u32>();
    sum(block) - sum(&block[CHECKSUM_FIELD]) + sum(&[b' '; 8])
}

fn truncated() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "unexpected EOF")
}

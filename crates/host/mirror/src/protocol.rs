//! The messages between the source (sender) and the target (receiver) of a folder copy, and their limits.
//!
//! The target sends a request and the source answers with a series of replies. Only one side writes at a time, so a
//! blocking stream cannot deadlock.
//!
//! The folder is copied in passes, called *rounds*. A round starts with `Begin`, and the source then lists the folder's
//! entries in batches. Each batch costs at most three requests: `List`, `Hash` and `Read`.
//!
//! | request | replies |
//! |---|---|
//! | `Begin` | `Accepted` or `Refused` |
//! | `List` | a batch of `Folder`, `Entry` and `FolderEnd`, then `BatchEnd` |
//! | `Hash` | for each file: a `Digest` for each block that holds data, then `FileEnd`; or only `FileGone` |
//! | `Read` | as for `Hash`, but `Data` replaces `Digest`; a round's last `Read` also gets `Accepted` or `Refused` |
//!
//! `Failed` can replace any reply, and ends the connection. Parts of a file for which no block is sent are holes.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};
use serde_bytes::{ByteArray, ByteBuf, Bytes};

use crate::error::{Error, Result};
use crate::metadata::{Metadata, Xattrs};
use crate::round::RoundKind;

pub(crate) const VERSION: u32 = 1;

/// Size of the blocks that are compared and sent. Blocks are aligned, and a hole shortens them.
pub(crate) const BLOCK_BYTES: usize = 64 << 10;
/// Linux's `NAME_MAX`.
pub(crate) const MAX_NAME_BYTES: usize = 255;
/// Limit of a path below the root: four times `PATH_MAX`.
pub(crate) const MAX_PATH_BYTES: usize = 16 << 10;
/// Limit of a symbolic link's content on Linux.
const MAX_SYMLINK_BYTES: usize = 4095;
/// Limit of one folder's entries, whose names the target must remember to find the deleted ones.
pub(crate) const MAX_FOLDER_ENTRIES: usize = 5_000_000;
/// A batch ends when it has this many messages.
pub(crate) const BATCH_MESSAGES: usize = 2048;
/// A batch ends with the message that takes it to this size.
pub(crate) const BATCH_BYTES: u64 = 1 << 20;
/// Limit of the spans in a `Read`, beside one for each file. It keeps the request within a frame.
pub(crate) const MAX_SPANS: usize = 100_000;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Begin {
        version: u32,
        kind: RoundKind,
    },
    /// Asks for the next batch. After the last batch, a new walk starts at the root.
    List,
    /// Asks for the digests of files, given by their rising positions among the files of the batch.
    Hash(Vec<usize>),
    Read {
        files: Vec<Wanted>,
        /// The round's last request is always a `Read`, even of no files.
        ends_round: bool,
    },
}

/// Parts of a file that the target asks for, in rising order.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Wanted {
    /// Position among the files of the batch.
    pub(crate) file: usize,
    pub(crate) spans: Vec<Span>,
}

/// A range of bytes in a file, without `end`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Span {
    pub(crate) start: u64,
    pub(crate) end: u64,
}

impl Span {
    pub(crate) fn length(self) -> u64 {
        self.end.saturating_sub(self.start)
    }

    /// Extends a span that ends a file of this size. The last disk block is freed only by a hole that covers all of it.
    pub(crate) fn to_block_end_at(self, size: u64) -> Span {
        let end = if self.end == size { size.next_multiple_of(BLOCK_BYTES as u64) } else { self.end };
        Span { end, ..self }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply<'a> {
    Accepted,
    Refused(String),
    Failed(String),
    /// Opens a folder. All its entries follow before any subfolder is opened.
    Folder(Folder),
    Entry(Entry),
    FolderEnd,
    BatchEnd {
        is_last: bool,
    },
    Digest {
        span: Span,
        digest: ByteArray<32>,
    },
    Data {
        offset: u64,
        #[serde(borrow)]
        bytes: &'a Bytes,
    },
    FileEnd(Xattrs),
    /// The listed file was removed or replaced. Only live rounds send this.
    FileGone,
}

impl Reply<'_> {
    /// Returns the error for a reply that does not fit the request.
    pub(crate) fn into_error(self) -> Error {
        match self {
            Reply::Failed(text) => Error::Source(shortened(&text)),
            _ => Error::protocol("a reply that does not fit the request"),
        }
    }
}

/// Cuts a text from the peer to a length that is fit for a log.
pub(crate) fn shortened(text: &str) -> String {
    const MAX_CHARACTERS: usize = 2000;
    text.chars().take(MAX_CHARACTERS).collect()
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Folder {
    /// Empty for the root.
    pub(crate) path: ByteBuf,
    pub(crate) metadata: Metadata,
    pub(crate) xattrs: Xattrs,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) name: ByteBuf,
    pub(crate) kind: EntryKind,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum EntryKind {
    Folder,
    File(FileFacts),
    Special(Special),
    /// Another name of the inode that this walk listed under `first`.
    HardLink {
        first: ByteBuf,
    },
}

/// A regular file, without the content and extended attributes, which take opening it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct FileFacts {
    pub(crate) metadata: Metadata,
    pub(crate) size: u64,
    /// Bytes on disk.
    pub(crate) allocated: u64,
    /// `None` if the file could change without getting another stamp.
    pub(crate) stamp: Option<Stamp>,
}

/// Version of a source file. Two listings with the same stamp mean that nothing changed between them.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    pub(crate) inode: NonZeroU64,
    /// ctime in nanoseconds.
    pub(crate) changed: i64,
}

/// An inode that is neither a folder nor a regular file.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Special {
    pub(crate) kind: SpecialKind,
    pub(crate) metadata: Metadata,
    pub(crate) xattrs: Xattrs,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum SpecialKind {
    Symlink(ByteBuf),
    Fifo,
    Socket,
    CharacterDevice { major: u32, minor: u32 },
    BlockDevice { major: u32, minor: u32 },
}

impl Folder {
    pub(crate) fn check(&self) -> Result<()> {
        if !self.path.is_empty() {
            check_path(&self.path)?;
        }
        self.metadata.check()?;
        self.xattrs.check()
    }
}

impl Entry {
    pub(crate) fn check(&self) -> Result<()> {
        check_name(&self.name)?;
        match &self.kind {
            EntryKind::Folder => Ok(()),
            EntryKind::HardLink { first } => check_path(first),
            EntryKind::File(facts) if facts.size > i64::MAX as u64 => Err(Error::protocol("a file size out of range")),
            EntryKind::File(facts) => facts.metadata.check(),
            EntryKind::Special(special) => {
                if let SpecialKind::Symlink(content) = &special.kind
                    && (content.is_empty() || content.len() > MAX_SYMLINK_BYTES || content.contains(&0))
                {
                    return Err(Error::protocol("a symbolic link that Linux cannot store"));
                }
                special.metadata.check()?;
                special.xattrs.check()
            }
        }
    }
}

fn check_name(name: &[u8]) -> Result<()> {
    let is_reserved = matches!(name, b"" | b"." | b"..");
    if is_reserved || name.len() > MAX_NAME_BYTES || name.contains(&b'/') || name.contains(&0) {
        return Err(Error::protocol("a name that no file can have"));
    }
    Ok(())
}

pub(crate) fn check_path(path: &[u8]) -> Result<()> {
    if path.len() > MAX_PATH_BYTES {
        return Err(Error::protocol("a path that is too long"));
    }
    path.split(|byte| *byte == b'/').try_for_each(check_name)
}

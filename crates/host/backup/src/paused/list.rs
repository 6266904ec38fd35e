//! Lists of a volume's files and folders, in the order in which a backup has walked them. The lists are kept on disk,
//! so that memory use does not grow with the volume.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::entry::Entry;
use crate::error::Result;
use crate::scratch::unusable;
use crate::walk::Found;

const BUFFER_BYTES: usize = 256 << 10;

#[derive(Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) entry: Entry,
    pub(super) held: Held,
}

/// The place of an entry's content.
#[derive(Serialize, Deserialize)]
pub(super) enum Held {
    /// A pass has uploaded it, or the entry is no regular file.
    Elsewhere,
    Inline(ByteBuf),
    /// The file with this name in the scratch folder.
    Copy(String),
}

/// Writes each record as MessagePack, and `None` at the end, so that a list that was cut short is noticed.
pub(super) struct ListWriter {
    file: BufWriter<File>,
    path: PathBuf,
}

impl ListWriter {
    pub(super) fn create(path: &Path) -> Result<Self> {
        // ext4 writes a file out at once if it replaces another by truncation.
        let _ = std::fs::remove_file(path);
        let file = File::create_new(path).map_err(|error| unusable(path, &error))?;
        Ok(Self { file: BufWriter::with_capacity(BUFFER_BYTES, file), path: path.to_owned() })
    }

    pub(super) fn push(&mut self, record: &Record) -> Result<()> {
        self.write(Some(record)).map_err(|error| unusable(&self.path, &error))
    }

    pub(super) fn finish(mut self) -> Result<()> {
        self.write(None).and_then(|()| self.file.flush()).map_err(|error| unusable(&self.path, &error))
    }

    /// Encodes in memory, since the encoder's errors hide the cause of a failed write.
    fn write(&mut self, record: Option<&Record>) -> io::Result<()> {
        self.file.write_all(&rmp_serde::to_vec(&record).map_err(io::Error::other)?)
    }
}

pub(super) struct ListReader {
    /// `None` after the end.
    file: Option<BufReader<File>>,
    path: PathBuf,
}

impl ListReader {
    pub(super) fn open(path: &Path) -> Result<Self> {
        let file = File::open(path).map_err(|error| unusable(path, &error))?;
        Ok(Self { file: Some(BufReader::with_capacity(BUFFER_BYTES, file)), path: path.to_owned() })
    }
}

impl Iterator for ListReader {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Result<Record>> {
        let record: Result<Option<Record>> =
            rmp_serde::from_read(self.file.as_mut()?).map_err(|error| unusable(&self.path, &io::Error::other(error)));
        if !matches!(record, Ok(Some(_))) {
            self.file = None;
        }
        record.transpose()
    }
}

/// The entries of the last pass, to be compared with a walk.
pub(super) struct Uploaded {
    records: Option<ListReader>,
    next: Option<Entry>,
}

impl Uploaded {
    pub(super) fn new(records: Option<ListReader>) -> Result<Self> {
        let mut uploaded = Self { records, next: None };
        uploaded.advance()?;
        Ok(uploaded)
    }

    /// Returns the pass's entry at this path, if it is proven to be the same inode without a change. An inode under
    /// another path does not count, since rustic_core finds a file's content by its path.
    pub(super) fn take_unchanged(&mut self, found: &Found) -> Result<Option<Entry>> {
        while self.next.as_ref().is_some_and(|entry| entry.path() < found.path.as_path()) {
            self.advance()?;
        }
        match &self.next {
            Some(entry) if entry.is_settled && entry.stat == found.stat && entry.path() == found.path => self.advance(),
            _ => Ok(None),
        }
    }

    /// Returns the entry that was next.
    fn advance(&mut self) -> Result<Option<Entry>> {
        let following = self.records.as_mut().and_then(Iterator::next).transpose()?;
        Ok(std::mem::replace(&mut self.next, following.map(|record| record.entry)))
    }
}

//! The undo journal of a copied folder. If an update of the copy is interrupted, the journal brings the copy back to
//! its state before the update.
//!
//! The journal records states instead of operations, under two rules:
//!
//! 1. Each record describes a part of the copy as that part is when the record is written.
//! 2. A name, a block or the metadata of an inode changes only after a record of it is on disk. A folder is recorded
//!    before its entries, and a file is recorded before its blocks.
//!
//! So the first record of each part describes that part before the update. A rollback restores the state in each
//! record, from the last record to the first. The rollback need not know which changes have reached the disk, or how
//! far an interrupted rollback got.

mod folder;
mod log;
mod rollback;

use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, FallocateFlags, FileType, OFlags, fallocate, fsync, linkat};
use rustix::io::Errno;
use serde_bytes::Bytes;

use super::remove::Place;
use crate::content::Content;
use crate::error::{Context, Result};
use crate::metadata::{Identity, Inode, Status};
use crate::protocol::{BLOCK_BYTES, Span};
use crate::tree::{Names, Tree, join, split};
use folder::{JournalFolder, RESERVE, kept_name};
use log::{Record, Writer};
pub use rollback::recover;

/// Room that a rollback gets at its start, beside that of the folders which it must make again.
const RESERVE_BYTES: u64 = 1 << 20;

pub(super) struct Journal {
    folder: JournalFolder,
    log: Writer,
    kept: Tree,
    has_unsynced_links: bool,
    reserve: File,
    reserved_bytes: u64,
    wanted_reserve_bytes: u64,
    /// The folder that was recorded last. Entries come folder by folder, so this avoids most repetitions.
    latest_folder: Option<Vec<u8>>,
}

impl Journal {
    pub(super) fn create(path: &Path, number: u64) -> Result<Journal> {
        let folder = JournalFolder::create(path)?;
        let mut journal = Journal {
            kept: folder.open_kept()?,
            reserve: folder.tree.create_file(RESERVE)?,
            log: Writer::create(&folder.tree, number)?,
            folder,
            has_unsynced_links: false,
            reserved_bytes: 0,
            wanted_reserve_bytes: RESERVE_BYTES,
            latest_folder: None,
        };
        journal.grow_reserve()?;
        journal.folder.sync()?;
        Ok(journal)
    }

    /// Puts the records on disk. Only then may the things that they describe change.
    pub(super) fn sync(&mut self) -> Result<()> {
        self.grow_reserve()?;
        if std::mem::take(&mut self.has_unsynced_links) {
            fsync(self.kept.root()).context("sync", b"the journal's kept files")?;
        }
        self.log.sync()
    }

    /// Makes the changes final. `on_freed` gets each inode that only the journal still had.
    pub(super) fn discard(self, on_freed: &mut dyn FnMut(Identity)) -> Result<()> {
        self.folder.discard(on_freed)
    }

    fn grow_reserve(&mut self) -> Result<()> {
        if self.reserved_bytes < self.wanted_reserve_bytes {
            match fallocate(&self.reserve, FallocateFlags::empty(), 0, self.wanted_reserve_bytes) {
                Err(Errno::NOTSUP) => {}
                reserved => reserved.context("allocate", b"the journal's reserve")?,
            }
            self.reserved_bytes = self.wanted_reserve_bytes;
        }
        Ok(())
    }

    /// Records whatever is at `path`, with everything below it, before the name is created, removed or replaced.
    pub(super) fn save_name(&mut self, tree: &Tree, path: &[u8]) -> Result<()> {
        let absent = Record::Absent { path: Bytes::new(path) };
        let (parent_path, name) = split(path);
        let Some(parent) = tree.folder(parent_path)? else { return self.log.append(&absent) };
        self.save_folder(&parent, parent_path)?;
        let place = Place { folder: &parent, name, path };
        match place.look_up()? {
            None => self.log.append(&absent),
            Some(status) if status.file_type == FileType::Directory => self.save_tree(tree, path),
            Some(status) => self.save_link(place, &status),
        }
    }

    /// Records a folder's own metadata.
    pub(super) fn save_folder(&mut self, folder: &OwnedFd, path: &[u8]) -> Result<()> {
        if self.latest_folder.as_deref() == Some(path) {
            return Ok(());
        }
        let metadata = Status::of(folder).context("examine", path)?.metadata;
        let xattrs = Inode::Open(folder.as_fd()).xattrs(path)?;
        self.latest_folder = Some(path.to_vec());
        self.log.append(&Record::Folder { path: Bytes::new(path), metadata, xattrs })
    }

    fn save_tree(&mut self, tree: &Tree, top: &[u8]) -> Result<()> {
        let mut path = top.to_vec();
        // Each level has the length of its folder's path, and the subfolders that are left in it.
        let mut levels = vec![(path.len(), self.save_entries(tree, &path)?)];
        while let Some((path_length, subfolders)) = levels.last_mut() {
            if let Some(name) = subfolders.pop() {
                path = join(&path[..*path_length], &name);
                levels.push((path.len(), self.save_entries(tree, &path)?));
            } else {
                levels.pop();
            }
        }
        Ok(())
    }

    /// Records a folder and all its entries but the subfolders, and returns their names.
    fn save_entries(&mut self, tree: &Tree, folder_path: &[u8]) -> Result<Vec<Vec<u8>>> {
        let folder = tree.folder(folder_path)?.ok_or(Errno::NOENT).context("open", folder_path)?;
        self.save_folder(&folder, folder_path)?;
        self.wanted_reserve_bytes += Status::of(&folder).context("examine", folder_path)?.allocated;
        let mut subfolders = Vec::new();
        let mut names = Names::of(&folder, folder_path)?;
        while let Some(name) = names.next(folder_path)? {
            let place = Place { folder: &folder, name: &name, path: &join(folder_path, &name) };
            match place.look_up()? {
                Some(status) if status.file_type == FileType::Directory => subfolders.push(name),
                Some(status) => self.save_link(place, &status)?,
                None => {}
            }
        }
        Ok(subfolders)
    }

    fn save_link(&mut self, place: Place<'_>, status: &Status) -> Result<()> {
        let inode = self.keep(place, status)?;
        self.log.append(&Record::Name { path: Bytes::new(place.path), inode })
    }

    /// Gives the inode a name in the journal, which keeps it alive and its number from being used again.
    fn keep(&mut self, place: Place<'_>, status: &Status) -> Result<u64> {
        let name = kept_name(status.identity.inode);
        let kept = Status::in_folder(self.kept.root(), &name).context("examine", place.path)?;
        if kept.is_none_or(|kept| kept.identity != status.identity) {
            linkat(place.folder, place.name, self.kept.root(), name.as_slice(), AtFlags::empty())
                .context("give the journal a hard link to", place.path)?;
            self.has_unsynced_links = true;
        }
        Ok(status.identity.inode)
    }

    /// Records the size and metadata of an inode that is not a folder, before it is changed in place.
    pub(super) fn save_inode(&mut self, tree: &Tree, path: &[u8]) -> Result<Status> {
        let (pinned, status) = tree.pin(path)?.ok_or(Errno::NOENT).context("open", path)?;
        let (folder, name) = tree.parent(path)?;
        let inode = self.keep(Place { folder: &folder, name, path }, &status)?;
        let xattrs = Inode::Pinned(pinned.as_fd()).xattrs(path)?;
        self.log.append(&Record::Inode { inode, size: status.size, metadata: status.metadata, xattrs })?;
        Ok(status)
    }

    /// Records a regular file before it gets a new size, and new content in `spans`, which rise.
    pub(super) fn save_file(&mut self, tree: &Tree, path: &[u8], spans: &[Span], new_size: u64) -> Result<()> {
        let status = self.save_inode(tree, path)?;
        let inode = status.identity.inode;
        let file = tree.file(path, status.identity, OFlags::RDONLY)?.ok_or(Errno::NOENT).context("open", path)?;
        let mut content = Content::new(file);
        let mut buffer = vec![0; BLOCK_BYTES];
        let cut_off = Span { start: new_size, end: status.size };
        let mut position = 0;
        for span in spans.iter().chain([&cut_off]).filter(|span| span.length() > 0) {
            // The span grows to whole blocks, because a hole that is punched in two parts stays allocated.
            position = position.max(span.start - span.start % BLOCK_BYTES as u64);
            let end = span.end.next_multiple_of(BLOCK_BYTES as u64).min(status.size);
            while position < end {
                let block = content.first_block(Span { start: position, end }).context("read", path)?;
                let hole = Span { start: position, end: block.map_or(end, |block| block.start) };
                if hole.length() > 0 {
                    self.log.append(&Record::Hole { inode, span: hole.to_block_end_at(status.size) })?;
                }
                if let Some(block) = block {
                    let read = content.read(block, &mut buffer).context("read", path)?;
                    let bytes = Bytes::new(read.ok_or(Errno::NODATA).context("read", path)?);
                    self.log.append(&Record::Data { inode, offset: block.start, bytes })?;
                }
                position = block.map_or(end, |block| block.end);
            }
        }
        Ok(())
    }
}

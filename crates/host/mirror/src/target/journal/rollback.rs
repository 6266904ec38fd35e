//! Rolls back an interrupted update of a copy, by restoring each state that the undo journal has recorded.

use std::fs::File;
use std::io::ErrorKind;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, linkat, mkdirat};
use rustix::io::Errno;

use super::folder::{JournalFolder, RESERVE, kept_name};
use super::log::{Reader, Record};
use crate::content::Content;
use crate::error::{Context, Error, Result};
use crate::metadata::{Inode, Status};
use crate::target::remove::remove;
use crate::tree::{Tree, split};

/// Brings the copy in `folder` to the state of its last committed update, on disk, and removes the journal.
///
/// `committed` is the latest number that the caller has stored, or 0. An update with a higher number is rolled back.
/// Without a journal there is nothing to do. The update's [`Receiver`](crate::Receiver) must have been dropped.
///
/// After an error or a crash the copy shows no single moment until another call succeeds.
pub fn recover(folder: &Path, journal: &Path, committed: u64) -> Result<()> {
    if !journal.try_exists().context("examine", journal.as_os_str().as_bytes())? {
        return Ok(());
    }
    let journal = JournalFolder::open(journal)?;
    if let Some(log) = Reader::open(&journal.tree)?.filter(|log| log.number > committed) {
        let rollback = Rollback { tree: Tree::open(folder)?, kept: journal.open_kept()? };
        remove(&journal.tree, RESERVE, &mut |_| {})?;
        rollback.run(log)?;
    }
    journal.discard(&mut |_| {})
}

struct Rollback {
    tree: Tree,
    kept: Tree,
}

impl Rollback {
    fn run(&self, mut log: Reader) -> Result<()> {
        while let Some(record) = log.last()? {
            match self.restore(&record) {
                Ok(()) => log.pop(),
                // Old blocks go back into the room that their records give up.
                Err(error) if is_out_of_room(&error) && log.can_shrink() => {
                    self.tree.sync()?;
                    log.shrink()?;
                }
                Err(error) => return Err(error),
            }
        }
        self.tree.sync()
    }

    fn restore(&self, record: &Record<'_>) -> Result<()> {
        match record {
            Record::Absent { path } => remove(&self.tree, path, &mut |_| {}),
            Record::Folder { path, metadata, xattrs } => {
                let folder = self.make_folder(path)?;
                let status = Status::of(&folder).context("examine", path)?;
                Inode::Open(folder.as_fd()).set(&status, metadata, xattrs, path).map(drop)
            }
            Record::Name { path, inode } => self.restore_name(path, *inode),
            Record::Inode { inode, size, metadata, xattrs } => {
                let (pinned, status) = self.pin_kept(*inode)?;
                let shown = shown(*inode);
                if status.file_type == FileType::RegularFile && status.size != *size {
                    self.open_kept(*inode)?.set_len(*size).context("set the size of", &shown)?;
                }
                let status = Status::of(&pinned).context("examine", &shown)?;
                Inode::Pinned(pinned.as_fd()).set(&status, metadata, xattrs, &shown).map(drop)
            }
            Record::Data { inode, offset, bytes } => {
                self.open_kept(*inode)?.write_all_at(bytes, *offset).context("write", &shown(*inode))
            }
            Record::Hole { inode, span } => {
                let mut content = Content::new(self.open_kept(*inode)?);
                content.make_hole(*span).context("make a hole in", &shown(*inode))
            }
        }
    }

    fn restore_name(&self, path: &[u8], inode: u64) -> Result<()> {
        let (_, kept) = self.pin_kept(inode)?;
        if self.tree.pin(path)?.is_some_and(|(_, present)| present.identity == kept.identity) {
            return Ok(());
        }
        let (folder_path, name) = split(path);
        let folder = self.make_folder(folder_path)?;
        remove(&self.tree, path, &mut |_| {})?;
        linkat(self.kept.root(), kept_name(inode).as_slice(), &folder, name, AtFlags::empty()).context("restore", path)
    }

    /// Opens a folder, and first makes it and those above it in place of anything else. Earlier records have their
    /// metadata.
    fn make_folder(&self, path: &[u8]) -> Result<OwnedFd> {
        if let Some(folder) = self.tree.folder(path)? {
            return Ok(folder);
        }
        let ends = (0..=path.len()).filter(|end| path.get(*end).is_none_or(|byte| *byte == b'/'));
        for step in ends.map(|end| &path[..end]) {
            if self.tree.folder(step)?.is_none() {
                remove(&self.tree, step, &mut |_| {})?;
                let (parent, name) = self.tree.parent(step)?;
                mkdirat(&parent, name, Mode::RWXU).context("restore", step)?;
            }
        }
        self.tree.folder(path)?.ok_or(Errno::NOENT).context("open", path)
    }

    fn pin_kept(&self, inode: u64) -> Result<(OwnedFd, Status)> {
        self.kept.pin(&kept_name(inode))?.ok_or(Error::DamagedJournal)
    }

    fn open_kept(&self, inode: u64) -> Result<File> {
        let (_, status) = self.pin_kept(inode)?;
        self.kept.file(&kept_name(inode), status.identity, OFlags::RDWR)?.ok_or(Error::DamagedJournal)
    }
}

/// Names a kept file in an error.
fn shown(inode: u64) -> Vec<u8> {
    format!("the file with the inode number {inode}").into_bytes()
}

fn is_out_of_room(error: &Error) -> bool {
    let Error::File { cause, .. } = error else { return false };
    matches!(cause.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

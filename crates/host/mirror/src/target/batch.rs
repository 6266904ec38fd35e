//! Changes the receiving folder to match one batch of entries that the sender has listed.
//!
//! All changes of a batch are planned before any is made, so that the journal which can undo them is synced only once.

use std::collections::BTreeSet;
use std::os::fd::AsFd;

use rustix::fs::{self, AtFlags, FileType, Mode};
use rustix::io::Errno;

use super::files::{Job, Transfer, request};
use super::journal::Journal;
use super::ledger::Ledger;
use super::meter::Meter;
use super::remove::remove;
use super::room::Need;
use super::unsynced::Unsynced;
use crate::error::{Context, Error, Result};
use crate::metadata::{Inode, Status};
use crate::protocol::{Folder, Special, SpecialKind};
use crate::round::RoundKind;
use crate::tree::{Tree, split};
use crate::wire::Wire;

/// The work of a batch, in the order in which it is done.
#[derive(Default)]
pub(super) struct Batch {
    /// Number of regular files listed so far.
    pub(super) files: usize,
    pub(super) removals: BTreeSet<Vec<u8>>,
    /// A folder sorts before its subfolders.
    pub(super) new_folders: BTreeSet<Vec<u8>>,
    pub(super) specials: Vec<ListedSpecial>,
    pub(super) jobs: Vec<Job>,
    /// Paths of the first name and of the new one.
    pub(super) hard_links: Vec<(Vec<u8>, Vec<u8>)>,
    /// Folders whose listing has ended. Their metadata comes last, because a new entry changes a folder's time.
    pub(super) folders: Vec<Folder>,
}

pub(super) struct ListedSpecial {
    pub(super) path: Vec<u8>,
    pub(super) special: Special,
    pub(super) exists: bool,
}

impl Batch {
    /// Whether the path or a folder above it is to be removed.
    pub(super) fn removes(&self, mut path: &[u8]) -> bool {
        while !path.is_empty() && !self.removals.contains(path) {
            path = split(path).0;
        }
        !path.is_empty()
    }

    /// Records all that the batch changes, but for hard links.
    fn save(&self, tree: &Tree, journal: &mut Journal) -> Result<()> {
        let new_specials = self.specials.iter().filter(|listed| !listed.exists).map(|listed| &listed.path);
        let new_files = self.jobs.iter().filter_map(Job::new_name);
        let names: BTreeSet<_> =
            self.removals.iter().chain(&self.new_folders).chain(new_specials).chain(new_files).collect();
        for path in names {
            journal.save_name(tree, path)?;
        }
        for ListedSpecial { path, special, .. } in self.specials.iter().filter(|listed| listed.exists) {
            let (pinned, status) = tree.pin(path)?.ok_or(Errno::NOENT).context("open", path)?;
            if !Inode::Pinned(pinned.as_fd()).has(&status, &special.metadata, &special.xattrs, path)? {
                journal.save_inode(tree, path)?;
            }
        }
        for job in &self.jobs {
            job.save(tree, journal)?;
        }
        for Folder { path, metadata, xattrs } in &self.folders {
            let Some(fd) = tree.folder(path)? else { continue };
            let status = Status::of(&fd).context("examine", path)?;
            if !Inode::Open(fd.as_fd()).has(&status, metadata, xattrs, path)? {
                journal.save_folder(&fd, path)?;
            }
        }
        journal.sync()
    }
}

/// Makes the changes of a pass. Nothing else writes to the copy during a round.
pub(super) struct Editor<'a, 'm> {
    pub(super) tree: &'a Tree,
    pub(super) ledger: &'a mut Ledger,
    /// `None` outside an update.
    pub(super) journal: Option<&'a mut Journal>,
    pub(super) meter: &'a mut Meter<'m>,
    pub(super) kind: RoundKind,
}

impl Editor<'_, '_> {
    /// Reports a listing that contradicts itself, as the listing of a changing folder can.
    pub(super) fn inconsistent(&self, path: &[u8]) -> Result<()> {
        if self.kind == RoundKind::Last { Err(Error::changed(path)) } else { Ok(()) }
    }

    /// Carries out a batch's removals ahead of its other changes.
    pub(super) fn remove_early(&mut self, batch: &mut Batch) -> Result<()> {
        let paths = std::mem::take(&mut batch.removals);
        self.save_names(&mut paths.iter())?;
        paths.iter().try_for_each(|path| self.remove(path))
    }

    /// `need` is the room for the batch's new content. `ends_round` tells the source that nothing more will be read.
    pub(super) fn apply(
        &mut self,
        mut batch: Batch,
        mut need: Need,
        ends_round: bool,
        wire: &mut Wire<'_>,
    ) -> Result<()> {
        Transfer::new(self.tree, self.ledger, self.meter, self.kind).compare(&mut batch.jobs, wire)?;
        if self.journal.is_some() {
            batch.jobs.iter().for_each(|job| need.add_bytes(job.replaced_bytes()));
        } else {
            // Removals free room only if no journal keeps the files.
            self.remove_early(&mut batch)?;
        }
        // The source may have grown since the survey, if there was one.
        need.check(self.tree)?;
        // The source reads while the journal is written, so that its writers need not wait for the last sync.
        request(&batch.jobs, ends_round, wire)?;
        if let Some(journal) = &mut self.journal {
            batch.save(self.tree, journal)?;
        }

        batch.removals.iter().try_for_each(|path| self.remove(path))?;
        batch.new_folders.iter().try_for_each(|path| self.make_folder(path))?;
        batch.specials.iter().try_for_each(|listed| self.set_special(listed))?;
        Transfer::new(self.tree, self.ledger, self.meter, self.kind).fetch(batch.jobs, wire)?;
        self.link(&batch.hard_links)?;
        batch.folders.iter().try_for_each(|folder| self.set_folder(folder))
    }

    fn save_names(&mut self, paths: &mut dyn Iterator<Item = &Vec<u8>>) -> Result<()> {
        let Some(journal) = &mut self.journal else { return Ok(()) };
        for path in paths {
            journal.save_name(self.tree, path)?;
        }
        journal.sync()
    }

    fn remove(&mut self, path: &[u8]) -> Result<()> {
        self.ledger.unsynced.add_parent(path);
        remove(self.tree, path, &mut |identity| self.ledger.forget(self.tree, identity))
    }

    fn make_folder(&mut self, path: &[u8]) -> Result<()> {
        let (parent, name) = self.tree.parent(path)?;
        self.ledger.unsynced.add_parent(path);
        self.ledger.unsynced.add(path);
        fs::mkdirat(&parent, name, Mode::RWXU).context("create", path)
    }

    fn set_folder(&mut self, Folder { path, metadata, xattrs }: &Folder) -> Result<()> {
        let fd = self.tree.folder(path)?.ok_or(Errno::NOENT).context("open", path)?;
        let status = Status::of(&fd).context("examine", path)?;
        if Inode::Open(fd.as_fd()).set(&status, metadata, xattrs, path)? {
            self.ledger.unsynced.add(path);
        }
        Ok(())
    }

    fn set_special(&mut self, ListedSpecial { path, special, exists }: &ListedSpecial) -> Result<()> {
        if !exists {
            let (folder, name) = self.tree.parent(path)?;
            let make = |file_type, device| fs::mknodat(&folder, name, file_type, Mode::empty(), device);
            let made = match &special.kind {
                SpecialKind::Symlink(content) => fs::symlinkat(content.as_slice(), &folder, name),
                SpecialKind::Fifo => make(FileType::Fifo, 0),
                SpecialKind::Socket => make(FileType::Socket, 0),
                SpecialKind::CharacterDevice { major, minor } => {
                    make(FileType::CharacterDevice, fs::makedev(*major, *minor))
                }
                SpecialKind::BlockDevice { major, minor } => make(FileType::BlockDevice, fs::makedev(*major, *minor)),
            };
            made.context("create", path)?;
        }
        let (pinned, status) = self.tree.pin(path)?.ok_or(Errno::NOENT).context("open", path)?;
        let has_changed = Inode::Pinned(pinned.as_fd()).set(&status, &special.metadata, &special.xattrs, path)?;
        if has_changed || !exists {
            // Such an inode cannot be opened for `fsync`.
            self.ledger.unsynced = Unsynced::FileSystem;
        }
        self.ledger.record(self.tree, status.identity, None);
        self.meter.advance(1, 0);
        Ok(())
    }

    /// Which links must change shows only once the first names exist, so changed links cost a sync of their own.
    fn link(&mut self, hard_links: &[(Vec<u8>, Vec<u8>)]) -> Result<()> {
        let mut changed = Vec::new();
        for (first, path) in hard_links {
            self.meter.advance(1, 0);
            let original = self.tree.pin(first)?.filter(|(_, status)| status.file_type != FileType::Directory);
            let Some((_, original)) = original else {
                self.inconsistent(first)?;
                continue;
            };
            let present = self.tree.pin(path)?.map(|(_, status)| status.identity);
            if present != Some(original.identity) {
                changed.push((first, path, present.is_some()));
            }
        }
        self.save_names(&mut changed.iter().map(|(_, path, _)| *path))?;
        for (first, path, is_taken) in changed {
            if is_taken {
                self.remove(path)?;
            }
            self.ledger.unsynced.add(path);
            self.ledger.unsynced.add_parent(path);
            let (first_folder, first_name) = self.tree.parent(first)?;
            let (folder, name) = self.tree.parent(path)?;
            fs::linkat(&first_folder, first_name, &folder, name, AtFlags::empty())
                .context("create the hard link", path)?;
        }
        Ok(())
    }
}

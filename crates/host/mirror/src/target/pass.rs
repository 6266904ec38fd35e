//! One pass over the source's listing: makes the target's names and types agree with it, batch by batch.

use std::collections::BTreeSet;
use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{self, AtFlags, FileType, Mode};
use rustix::io::Errno;

use super::files::{Job, Transfer};
use super::ledger::Ledger;
use super::meter::Meter;
use super::remove::Place;
use super::room::Need;
use super::unsynced::Unsynced;
use crate::content::digest;
use crate::error::{Context, Error, Result};
use crate::metadata::{Identity, Inode, Status};
use crate::protocol::{
    BATCH_BYTES, BATCH_MESSAGES, Entry, EntryKind, FileFacts, Folder, MAX_FOLDER_ENTRIES, MAX_PATH_BYTES, Reply,
    Request, Special, SpecialKind,
};
use crate::round::RoundKind;
use crate::tree::{Names, Tree, join, special_kind};
use crate::wire::Wire;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    /// Removes and counts, and creates nothing.
    Survey,
    Copy,
}

pub(super) struct Pass<'a, 'm> {
    tree: &'a Tree,
    ledger: &'a mut Ledger,
    meter: &'a mut Meter<'m>,
    kind: RoundKind,
    purpose: Purpose,
    need: Need,
    /// Inodes with several names that an entry of this pass has taken. A second entry must get an inode of its own.
    claimed: BTreeSet<Identity>,
    batch: Batch,
}

/// Work that waits for the end of a batch, in the order in which it is done.
#[derive(Default)]
struct Batch {
    /// Number of regular files listed so far.
    files: usize,
    jobs: Vec<Job>,
    /// Paths of the first name and of the new one.
    hard_links: Vec<(Vec<u8>, Vec<u8>)>,
    /// Folders whose listing has ended. Their metadata comes last, because a new entry changes a folder's time.
    folders: Vec<Folder>,
}

struct OpenFolder {
    listed: Folder,
    /// `None` if the target lacks the folder: during a survey, or if it changed its type during a live listing.
    fd: Option<OwnedFd>,
    /// Hashes of the names listed so far, which take less memory than long names.
    names: BTreeSet<u128>,
}

impl<'a, 'm> Pass<'a, 'm> {
    pub(super) fn new(
        tree: &'a Tree,
        ledger: &'a mut Ledger,
        meter: &'a mut Meter<'m>,
        kind: RoundKind,
        purpose: Purpose,
    ) -> Self {
        Pass {
            tree,
            ledger,
            meter,
            kind,
            purpose,
            need: Need::default(),
            claimed: BTreeSet::new(),
            batch: Batch::default(),
        }
    }

    pub(super) fn run(mut self, wire: &mut Wire<'_>) -> Result<()> {
        let mut open = None;
        loop {
            let is_last = self.receive_batch(&mut open, wire)?;
            if is_last && open.is_some() {
                return Err(Error::protocol("a listing that ends inside a folder"));
            }
            let batch = std::mem::take(&mut self.batch);
            if self.purpose == Purpose::Copy {
                // The source may have grown since the survey, if there was one.
                std::mem::take(&mut self.need).check(self.tree)?;
                self.complete(batch, wire)?;
            }
            if is_last {
                return self.need.check(self.tree);
            }
        }
    }

    /// Returns true if the batch was the last of the listing.
    fn receive_batch(&mut self, open: &mut Option<OpenFolder>, wire: &mut Wire<'_>) -> Result<bool> {
        wire.send(&Request::List)?;
        let received_before = wire.received();
        let mut messages = 0;
        loop {
            let is_full = messages >= BATCH_MESSAGES || wire.received() - received_before >= BATCH_BYTES;
            messages += 1;
            match (wire.receive()?, &mut *open) {
                (Reply::BatchEnd { is_last }, _) => return Ok(is_last),
                (failed @ Reply::Failed(_), _) => return Err(failed.into_error()),
                _ if is_full => return Err(Error::protocol("a batch that is too long")),
                (Reply::Folder(listed), None) => *open = Some(self.open_folder(listed)?),
                (Reply::Entry(entry), Some(folder)) => self.take_entry(folder, entry)?,
                (Reply::FolderEnd, Some(_)) => open.take().map_or(Ok(()), |folder| self.close_folder(folder))?,
                (other, _) => return Err(other.into_error()),
            }
        }
    }

    fn open_folder(&self, listed: Folder) -> Result<OpenFolder> {
        listed.check()?;
        let fd = self.tree.folder(&listed.path)?;
        if fd.is_none() && self.purpose == Purpose::Copy {
            self.inconsistent(&listed.path)?;
        }
        Ok(OpenFolder { listed, fd, names: BTreeSet::new() })
    }

    /// Removes the entries that were not listed.
    fn close_folder(&mut self, folder: OpenFolder) -> Result<()> {
        let Some(fd) = &folder.fd else { return Ok(()) };
        let folder_path = &folder.listed.path;
        let mut present = Names::of(fd, folder_path)?;
        while let Some(name) = present.next(folder_path)? {
            if folder.names.contains(&name_hash(&name)) {
                continue;
            }
            let place = Place { folder: fd, name: &name, path: &join(folder_path, &name) };
            if let Some(status) = place.look_up()? {
                place.remove(&status, self.tree, self.ledger)?;
            }
        }
        self.batch.folders.push(folder.listed);
        Ok(())
    }

    /// Reports a listing that contradicts itself, as the listing of a changing folder can.
    fn inconsistent(&self, path: &[u8]) -> Result<()> {
        if self.kind == RoundKind::Last { Err(Error::changed(path)) } else { Ok(()) }
    }

    fn take_entry(&mut self, folder: &mut OpenFolder, entry: Entry) -> Result<()> {
        entry.check()?;
        let path = join(&folder.listed.path, &entry.name);
        if path.len() > MAX_PATH_BYTES || folder.names.len() >= MAX_FOLDER_ENTRIES {
            return Err(Error::protocol("a path that is too long, or a folder with too many entries"));
        }
        let position = self.batch.files;
        if matches!(entry.kind, EntryKind::File(_)) {
            self.batch.files += 1;
        }
        let Some(fd) = &folder.fd else {
            if self.purpose == Purpose::Survey {
                self.count(&entry.kind, None);
            }
            return Ok(());
        };
        if !folder.names.insert(name_hash(&entry.name)) {
            return self.inconsistent(&path);
        }

        let place = Place { folder: fd, name: &entry.name, path: &path };
        let existing = self.keep_or_remove(place, &entry.kind)?;
        if self.purpose == Purpose::Survey {
            self.count(&entry.kind, existing.as_ref());
            return Ok(());
        }
        if existing.is_none() {
            self.ledger.unsynced.add_parent(&path);
        }
        match entry.kind {
            EntryKind::Folder if existing.is_some() => {}
            EntryKind::Folder => {
                fs::mkdirat(fd, place.name, Mode::RWXU).context("create", &path)?;
                self.ledger.unsynced.add(&path);
            }
            EntryKind::File(facts) => self.take_file(position, path, facts, existing),
            EntryKind::Special(special) => self.take_special(place, &special, existing.is_some())?,
            EntryKind::HardLink { first } => self.batch.hard_links.push((first.into_vec(), path)),
        }
        Ok(())
    }

    /// Counts an entry in a survey.
    fn count(&mut self, kind: &EntryKind, existing: Option<&Status>) {
        match kind {
            EntryKind::Folder if existing.is_some() => {}
            EntryKind::Folder => self.need.add_folder(),
            EntryKind::File(facts) => {
                self.add_need(facts, existing);
                self.meter.advance(1, facts.size);
            }
            EntryKind::Special(_) if existing.is_none() => {
                self.need.add_inode();
                self.meter.advance(1, 0);
            }
            EntryKind::Special(_) | EntryKind::HardLink { .. } => self.meter.advance(1, 0),
        }
    }

    fn add_need(&mut self, facts: &FileFacts, existing: Option<&Status>) {
        match existing {
            Some(status) if self.is_current(status, facts) => {}
            Some(status) => self.need.add_content(facts, status.allocated),
            None => {
                self.need.add_inode();
                self.need.add_content(facts, 0);
            }
        }
    }

    /// Returns the inode at `place` if it can become the listed one, and removes it otherwise.
    fn keep_or_remove(&mut self, place: Place<'_>, kind: &EntryKind) -> Result<Option<Status>> {
        let Some(status) = place.look_up()? else { return Ok(None) };
        let is_usable = match kind {
            EntryKind::Folder => status.file_type == FileType::Directory,
            EntryKind::HardLink { .. } => status.file_type != FileType::Directory,
            EntryKind::File(_) => status.file_type == FileType::RegularFile && self.claim(&status),
            EntryKind::Special(special) => self.is_special(place.path, &special.kind)? && self.claim(&status),
        };
        if !is_usable {
            place.remove(&status, self.tree, self.ledger)?;
        }
        Ok(is_usable.then_some(status))
    }

    /// Whether the inode may be changed in place. The change reaches all its names, so another entry must not have
    /// taken it. An unknown inode with several names is never changed: one of them may be outside the root.
    fn claim(&mut self, status: &Status) -> bool {
        if self.claimed.contains(&status.identity) {
            return false;
        }
        status.links == 1 || (self.ledger.owns(self.tree, status.identity) && self.claimed.insert(status.identity))
    }

    fn is_special(&self, path: &[u8], wanted: &SpecialKind) -> Result<bool> {
        let Some((pinned, status)) = self.tree.pin(path)? else { return Ok(false) };
        Ok(special_kind(&pinned, &status, path)?.as_ref() == Some(wanted))
    }

    fn is_current(&self, status: &Status, facts: &FileFacts) -> bool {
        let is_recorded = facts.stamp.is_some_and(|stamp| self.ledger.holds(self.tree, status.identity, stamp));
        is_recorded && status.size == facts.size && status.metadata.matches(&facts.metadata)
    }

    fn take_file(&mut self, position: usize, path: Vec<u8>, facts: FileFacts, existing: Option<Status>) {
        if let Some(status) = &existing {
            if self.is_current(status, &facts) {
                return self.meter.advance(1, facts.size);
            }
            self.ledger.record(self.tree, status.identity, None);
        }
        self.add_need(&facts, existing.as_ref());
        self.batch.jobs.push(Job::new(position, path, facts, existing.as_ref()));
    }

    fn take_special(&mut self, place: Place<'_>, special: &Special, exists: bool) -> Result<()> {
        let Place { folder, name, path } = place;
        if !exists {
            let make = |file_type, device| fs::mknodat(folder, name, file_type, Mode::empty(), device);
            let made = match &special.kind {
                SpecialKind::Symlink(content) => fs::symlinkat(content.as_slice(), folder, name),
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

    fn complete(&mut self, batch: Batch, wire: &mut Wire<'_>) -> Result<()> {
        Transfer::new(self.tree, self.ledger, self.meter, self.kind).run(batch.jobs, wire)?;
        for (first, path) in &batch.hard_links {
            self.link(first, path)?;
            self.meter.advance(1, 0);
        }
        for Folder { path, metadata, xattrs } in &batch.folders {
            let fd = self.tree.folder(path)?.ok_or(Errno::NOENT).context("open", path)?;
            let status = Status::of(&fd).context("examine", path)?;
            if Inode::Open(fd.as_fd()).set(&status, metadata, xattrs, path)? {
                self.ledger.unsynced.add(path);
            }
        }
        Ok(())
    }

    fn link(&mut self, first: &[u8], path: &[u8]) -> Result<()> {
        let original = self.tree.pin(first)?.filter(|(_, status)| status.file_type != FileType::Directory);
        let Some((_, original)) = original else { return self.inconsistent(first) };
        let (folder, name) = self.tree.parent(path)?;
        let place = Place { folder: &folder, name, path };
        match place.look_up()? {
            Some(status) if status.identity == original.identity => return Ok(()),
            Some(status) => place.remove(&status, self.tree, self.ledger)?,
            None => {}
        }
        self.ledger.unsynced.add(path);
        self.ledger.unsynced.add_parent(path);
        let (first_folder, first_name) = self.tree.parent(first)?;
        fs::linkat(&first_folder, first_name, &folder, name, AtFlags::empty()).context("create the hard link", path)
    }
}

fn name_hash(name: &[u8]) -> u128 {
    let mut half = [0; 16];
    half.copy_from_slice(&digest(name)[..16]);
    u128::from_le_bytes(half)
}

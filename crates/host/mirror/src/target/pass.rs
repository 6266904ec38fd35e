//! A pass over the sender's list of files: compares each entry's name and type with the receiving folder, and plans
//! the changes to that folder in batches.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;

use rustix::fs::FileType;

use super::batch::{Batch, Editor, ListedSpecial};
use super::files::Job;
use super::remove::Place;
use super::room::Need;
use crate::content::digest;
use crate::error::{Error, Result};
use crate::metadata::{Identity, Status};
use crate::protocol::{
    BATCH_BYTES, BATCH_MESSAGES, Entry, EntryKind, FileFacts, Folder, MAX_FOLDER_ENTRIES, MAX_PATH_BYTES, Reply,
    Request, SpecialKind,
};
use crate::tree::{Names, join, special_kind};
use crate::wire::Wire;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    /// Removes and counts, and creates nothing.
    Survey,
    Copy,
}

pub(super) struct Pass<'a, 'm> {
    editor: Editor<'a, 'm>,
    purpose: Purpose,
    need: Need,
    /// Inodes with several names that an entry of this pass has taken. A second entry must get an inode of its own.
    claimed: BTreeSet<Identity>,
    batch: Batch,
}

struct OpenFolder {
    listed: Folder,
    presence: Presence,
    /// Hashes of the names listed so far, which take less memory than long names.
    names: BTreeSet<u128>,
}

/// The target's counterpart of a listed folder.
enum Presence {
    Open(OwnedFd),
    /// The batch will make it.
    Planned,
    /// The target lacks it: during a survey, or if it changed its type during a live listing.
    Missing,
}

impl<'a, 'm> Pass<'a, 'm> {
    pub(super) fn new(editor: Editor<'a, 'm>, purpose: Purpose) -> Self {
        Pass { editor, purpose, need: Need::default(), claimed: BTreeSet::new(), batch: Batch::default() }
    }

    pub(super) fn run(mut self, wire: &mut Wire<'_>) -> Result<()> {
        let mut open = None;
        loop {
            let is_last = self.receive_batch(&mut open, wire)?;
            if is_last && open.is_some() {
                return Err(Error::protocol("a listing that ends inside a folder"));
            }
            let mut batch = std::mem::take(&mut self.batch);
            match self.purpose {
                Purpose::Survey => self.editor.remove_early(&mut batch)?,
                Purpose::Copy => self.editor.apply(batch, std::mem::take(&mut self.need), is_last, wire)?,
            }
            if is_last {
                return self.need.check(self.editor.tree);
            }
            if let Some(folder) = &mut open {
                folder.presence = self.find_folder(&folder.listed.path)?;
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
        Ok(OpenFolder { presence: self.find_folder(&listed.path)?, listed, names: BTreeSet::new() })
    }

    fn find_folder(&self, path: &[u8]) -> Result<Presence> {
        if self.batch.new_folders.contains(path) {
            return Ok(Presence::Planned);
        }
        let fd = if self.batch.removes(path) { None } else { self.editor.tree.folder(path)? };
        if fd.is_none() && self.purpose == Purpose::Copy {
            self.editor.inconsistent(path)?;
        }
        Ok(fd.map_or(Presence::Missing, Presence::Open))
    }

    fn close_folder(&mut self, folder: OpenFolder) -> Result<()> {
        match &folder.presence {
            Presence::Open(fd) => self.remove_unlisted(fd, &folder)?,
            Presence::Planned => {}
            Presence::Missing => return Ok(()),
        }
        self.batch.folders.push(folder.listed);
        Ok(())
    }

    fn remove_unlisted(&mut self, fd: &OwnedFd, folder: &OpenFolder) -> Result<()> {
        let folder_path = &folder.listed.path;
        let mut present = Names::of(fd, folder_path)?;
        while let Some(name) = present.next(folder_path)? {
            if !folder.names.contains(&name_hash(&name)) {
                self.batch.removals.insert(join(folder_path, &name));
            }
            // The size of a batch does not limit the names that it leaves out.
            if self.batch.removals.len() >= BATCH_MESSAGES {
                self.editor.remove_early(&mut self.batch)?;
            }
        }
        Ok(())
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
        if matches!(folder.presence, Presence::Missing) {
            if self.purpose == Purpose::Survey {
                self.count(&entry.kind, None);
            }
            return Ok(());
        }
        if !folder.names.insert(name_hash(&entry.name)) {
            return self.editor.inconsistent(&path);
        }

        let existing = match &folder.presence {
            Presence::Open(fd) => {
                self.keep_or_remove(Place { folder: fd, name: &entry.name, path: &path }, &entry.kind)?
            }
            Presence::Planned | Presence::Missing => None,
        };
        if self.purpose == Purpose::Survey {
            self.count(&entry.kind, existing.as_ref());
            return Ok(());
        }
        let exists = existing.is_some();
        match entry.kind {
            EntryKind::Folder if exists => {}
            EntryKind::Folder => {
                self.batch.new_folders.insert(path);
            }
            EntryKind::File(facts) => self.take_file(position, path, facts, existing),
            EntryKind::Special(special) => self.batch.specials.push(ListedSpecial { path, special, exists }),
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
                self.editor.meter.advance(1, facts.size);
            }
            EntryKind::Special(_) if existing.is_none() => {
                self.need.add_inode();
                self.editor.meter.advance(1, 0);
            }
            EntryKind::Special(_) | EntryKind::HardLink { .. } => self.editor.meter.advance(1, 0),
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

    /// Returns the inode at `place` if it can become the listed one, and plans its removal otherwise.
    fn keep_or_remove(&mut self, place: Place<'_>, kind: &EntryKind) -> Result<Option<Status>> {
        let Some(status) = place.look_up()? else { return Ok(None) };
        let is_usable = match kind {
            EntryKind::Folder => status.file_type == FileType::Directory,
            EntryKind::HardLink { .. } => status.file_type != FileType::Directory,
            EntryKind::File(_) => status.file_type == FileType::RegularFile && self.claim(&status),
            EntryKind::Special(special) => self.is_special(place.path, &special.kind)? && self.claim(&status),
        };
        if !is_usable {
            self.batch.removals.insert(place.path.to_vec());
        }
        Ok(is_usable.then_some(status))
    }

    /// Whether the inode may be changed in place. The change reaches all its names, so another entry must not have
    /// taken it. An unknown inode with several names is never changed: one of them may be outside the root.
    fn claim(&mut self, status: &Status) -> bool {
        if self.claimed.contains(&status.identity) {
            return false;
        }
        let Editor { tree, ledger, .. } = &self.editor;
        status.links == 1 || (ledger.owns(tree, status.identity) && self.claimed.insert(status.identity))
    }

    fn is_special(&self, path: &[u8], wanted: &SpecialKind) -> Result<bool> {
        let Some((pinned, status)) = self.editor.tree.pin(path)? else { return Ok(false) };
        Ok(special_kind(&pinned, &status, path)?.as_ref() == Some(wanted))
    }

    fn is_current(&self, status: &Status, facts: &FileFacts) -> bool {
        let Editor { tree, ledger, .. } = &self.editor;
        let is_recorded = facts.stamp.is_some_and(|stamp| ledger.holds(tree, status.identity, stamp));
        is_recorded && status.size == facts.size && status.metadata.matches(&facts.metadata)
    }

    fn take_file(&mut self, position: usize, path: Vec<u8>, facts: FileFacts, existing: Option<Status>) {
        if let Some(status) = &existing {
            if self.is_current(status, &facts) {
                return self.editor.meter.advance(1, facts.size);
            }
            self.editor.ledger.record(self.editor.tree, status.identity, None);
        }
        self.add_need(&facts, existing.as_ref());
        self.batch.jobs.push(Job::new(position, path, facts, existing.as_ref()));
    }
}

fn name_hash(name: &[u8]) -> u128 {
    let mut half = [0; 16];
    half.copy_from_slice(&digest(name)[..16]);
    u128::from_le_bytes(half)
}

//! Lists the source folder for the target, one subfolder after the other. Only one folder is open at a time and nothing
//! recurses, so a deep tree costs neither descriptors nor stack.

use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::FileType;
use serde_bytes::ByteBuf;

use super::changes::Changes;
use super::links::FirstNames;
use crate::error::{Context, Error, Result, shown};
use crate::metadata::{Inode, Status};
use crate::protocol::{
    Entry, EntryKind, FileFacts, Folder, MAX_FOLDER_ENTRIES, MAX_NAME_BYTES, MAX_PATH_BYTES, Reply, Special,
};
use crate::tree::{Names, Tree, join, special_kind};

/// A regular file as it was when it was listed.
pub(super) struct ListedFile {
    pub(super) path: Vec<u8>,
    pub(super) status: Status,
}

pub(super) struct Walk {
    /// Path of the open folder, or of the latest one.
    path: Vec<u8>,
    open: Option<OpenFolder>,
    /// Folders on the way from the root that have subfolders left to list.
    levels: Vec<Level>,
    first_names: FirstNames,
}

struct OpenFolder {
    fd: OwnedFd,
    status: Status,
    names: Names,
    entries: usize,
    subfolders: Vec<Box<[u8]>>,
}

struct Level {
    /// Length of the folder's path, which is a prefix of the walk's current path.
    path_length: usize,
    subfolders: Vec<Box<[u8]>>,
}

impl Walk {
    pub(super) fn new() -> Walk {
        let root = Level { path_length: 0, subfolders: vec![Box::default()] };
        Walk { path: Vec::new(), open: None, levels: vec![root], first_names: FirstNames::default() }
    }

    /// Returns the next message of the listing, or `None` at its end. A regular file is also added to `files`.
    pub(super) fn next(
        &mut self,
        tree: &Tree,
        changes: &Changes,
        files: &mut Vec<ListedFile>,
    ) -> Result<Option<Reply<'static>>> {
        let Some(folder) = &mut self.open else { return Ok(self.open_next(tree, changes)?.map(Reply::Folder)) };
        while let Some(name) = folder.names.next(&self.path)? {
            let path = join(&self.path, &name);
            folder.count_entry(&name, &path, &self.path)?;
            let Some(status) = Status::in_folder(&folder.fd, &name).context("examine", &path)? else {
                changes.noticed(&path)?;
                continue;
            };
            if status.is_mount {
                return Err(Error::Mount { path: shown(&tree.on_host(&path)) });
            }
            changes.check(&status, &path)?;

            let has_other_names = status.file_type != FileType::Directory && status.links > 1;
            if has_other_names && let Some(first) = self.first_names.path_of(status.identity) {
                let kind = EntryKind::HardLink { first: ByteBuf::from(first) };
                return Ok(Some(Reply::Entry(Entry { name: ByteBuf::from(name), kind })));
            }
            let kind = match status.file_type {
                FileType::Directory => {
                    folder.subfolders.push(name.as_slice().into());
                    EntryKind::Folder
                }
                FileType::RegularFile => {
                    let Status { metadata, size, allocated, .. } = status;
                    files.push(ListedFile { path, status });
                    EntryKind::File(FileFacts { metadata, size, allocated, stamp: changes.stamp(&status) })
                }
                _ => match describe_special(tree, &path, &status)? {
                    Some(special) => EntryKind::Special(special),
                    None => {
                        changes.noticed(&path)?;
                        continue;
                    }
                },
            };
            if has_other_names {
                self.first_names.insert(status.identity, &self.path, &name)?;
            }
            return Ok(Some(Reply::Entry(Entry { name: ByteBuf::from(name), kind })));
        }

        if folder.status.differs_from(&Status::of(&folder.fd).context("examine", &self.path)?) {
            changes.noticed(&self.path)?;
        }
        let mut subfolders = std::mem::take(&mut folder.subfolders);
        // A name that is removed and made again during the listing can appear twice.
        subfolders.sort_unstable();
        subfolders.dedup();
        self.levels.push(Level { path_length: self.path.len(), subfolders });
        self.open = None;
        Ok(Some(Reply::FolderEnd))
    }

    fn open_next(&mut self, tree: &Tree, changes: &Changes) -> Result<Option<Folder>> {
        while let Some(level) = self.levels.last_mut() {
            let Some(name) = level.subfolders.pop() else {
                self.levels.pop();
                continue;
            };
            self.path = join(&self.path[..level.path_length], &name);
            let path = &self.path;
            let Some(fd) = tree.folder(path)? else {
                changes.noticed(path)?;
                continue;
            };
            let status = Status::of(&fd).context("examine", path)?;
            if status.links == 0 && path.is_empty() {
                // A removed root would otherwise be listed as empty, and the target would empty its copy.
                return Err(rustix::io::Errno::NOENT).context("list", path);
            }
            changes.check(&status, path)?;
            let xattrs = Inode::Open(fd.as_fd()).xattrs(path)?;
            let names = Names::of(&fd, path)?;
            self.open = Some(OpenFolder { fd, status, names, entries: 0, subfolders: Vec::new() });
            return Ok(Some(Folder { path: ByteBuf::from(path.as_slice()), metadata: status.metadata, xattrs }));
        }
        Ok(None)
    }
}

impl OpenFolder {
    /// Checks the limits here, where the error can name the file. The target would only see an invalid message.
    fn count_entry(&mut self, name: &[u8], path: &[u8], own_path: &[u8]) -> Result<()> {
        self.entries += 1;
        if self.entries > MAX_FOLDER_ENTRIES {
            return Err(Error::limit(own_path, MAX_FOLDER_ENTRIES, "entries in a folder"));
        }
        if name.len() > MAX_NAME_BYTES {
            return Err(Error::limit(path, MAX_NAME_BYTES, "bytes in a name"));
        }
        if path.len() > MAX_PATH_BYTES {
            return Err(Error::limit(path, MAX_PATH_BYTES, "bytes in a path"));
        }
        Ok(())
    }
}

/// Returns `None` if the path no longer leads to the listed inode.
fn describe_special(tree: &Tree, path: &[u8], listed: &Status) -> Result<Option<Special>> {
    let Some((pinned, status)) = tree.pin(path)? else { return Ok(None) };
    if status.identity != listed.identity {
        return Ok(None);
    }
    let Some(kind) = special_kind(&pinned, &status, path)? else { return Ok(None) };
    let xattrs = Inode::Pinned(pinned.as_fd()).xattrs(path)?;
    Ok(Some(Special { kind, metadata: status.metadata, xattrs }))
}

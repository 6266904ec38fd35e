//! Walks the folders of a backup snapshot, and restores their files into a staging folder. A test restore has no
//! staging folder, so it reads the snapshot and writes nothing.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use rustic_core::repofile::{Node, NodeType};
use rustic_core::{IndexedFullStatus, TreeId};
use rustix::fs::{AtFlags, linkat};
use rustix::io::Errno;
use skep_model::data::seed::names::JOURNAL_SUFFIXES;

use super::browse::find;
use super::content::{self, Output, Piece, Queue};
use super::{Staging, entry, unwritable};
use crate::cipher::sha256;
use crate::error::{Error, Result};
use crate::losses;
use crate::repository::Session;
use crate::snapshot::DATA_FOLDER;
use crate::walk::MAX_DEPTH;

/// Creates the snapshot's files as `_data` in the staging folder: all, or the relative path `only` with SQLite's
/// journals of it.
pub(super) fn extract(session: &Session, root: TreeId, only: &str, staging: Option<&Staging>) -> Result<()> {
    losses::hide(session)?;
    let indexed = session.checked(session.rustic()?.to_indexed())?;
    let top = find(session, &indexed, root, "")?;
    find(session, &indexed, root, only)?;
    let only = Path::new(DATA_FOLDER).join(only);
    content::fetch(session, |queue| {
        let links = staging.map(|staging| staging.links.as_fd());
        let mut walk = Walk {
            session,
            indexed: &indexed,
            queue,
            links,
            only: &only,
            disk: staging.filter(|_| only != Path::new(DATA_FOLDER)),
        };
        walk.entry(staging.map(|staging| staging.scratch.folder.as_fd()), Path::new(""), top, 0)
    })
}

struct Walk<'a> {
    session: &'a Session,
    indexed: &'a rustic_core::Repository<IndexedFullStatus>,
    queue: &'a mut Queue,
    links: Option<BorrowedFd<'a>>,
    only: &'a Path,
    /// Present if the room was not checked beforehand.
    disk: Option<&'a Staging>,
}

impl Walk<'_> {
    fn entry(&mut self, parent: Option<BorrowedFd>, parent_path: &Path, node: Node, depth: usize) -> Result<()> {
        let watch = &self.session.backend.watch;
        watch.step()?;
        let name = node.name().into_owned();
        if !is_plain_name(&name) {
            return Err(Error::damaged(format!("{parent_path:?} has an entry with the invalid name {name:?}")));
        }
        let path = parent_path.join(&name);
        let suffix = path.as_os_str().as_bytes().strip_prefix(self.only.as_os_str().as_bytes());
        let is_journal = suffix.is_some_and(|suffix| JOURNAL_SUFFIXES.iter().any(|known| known.as_bytes() == suffix));
        let is_wanted = path.starts_with(self.only) || self.only.starts_with(&path) || (is_journal && node.is_file());
        if !is_wanted {
            return Ok(());
        }
        let failed = |error: io::Error| unwritable(&path, &error);
        match node.node_type {
            NodeType::Dir => return self.folder(parent, &name, &path, &node, depth),
            NodeType::Socket => return Ok(()),
            _ => watch.update(|progress| progress.files += 1),
        }
        let Some(parent) = parent else { return self.content(&node, &path, None) };

        let link = self.links.zip(link_name(&node));
        if let Some((links, first)) = &link {
            match linkat(links, first, parent, &name, AtFlags::empty()) {
                Ok(()) => {
                    let size = self.size(&node, &path)?;
                    watch.update(|progress| progress.bytes += size);
                    return Ok(());
                }
                Err(Errno::NOENT) => {}
                Err(errno) => return Err(failed(errno.into())),
            }
        }
        if node.is_file() {
            self.disk.map_or(Ok(()), |disk| disk.scratch.ensure_room(node.meta.size)).map_err(failed)?;
            let file = entry::create_file(parent, &name).map_err(failed)?;
            file.set_len(self.size(&node, &path)?).map_err(failed)?;
            let output = Arc::new(Output { file, path: path.clone(), meta: node.meta.clone() });
            self.content(&node, &path, Some(&output))?;
            output.release()?;
        } else {
            entry::create_special(parent, &name, &node).map_err(failed)?;
        }
        if let Some((links, first)) = &link {
            linkat(parent, &name, links, first, AtFlags::empty()).map_err(|errno| failed(errno.into()))?;
        }
        Ok(())
    }

    /// Sets the folder's metadata last: new entries would change its time and inherit its default ACL.
    fn folder(
        &mut self,
        parent: Option<BorrowedFd>,
        name: &OsStr,
        path: &Path,
        node: &Node,
        depth: usize,
    ) -> Result<()> {
        let failed = |error: io::Error| unwritable(path, &error);
        let subtree = node.subtree.filter(|_| depth < MAX_DEPTH);
        let subtree = subtree.ok_or_else(|| Error::damaged(format!("{path:?} has no tree, or is nested too deep")))?;
        let folder = parent.map(|parent| entry::create_folder(parent, name)).transpose().map_err(failed)?;
        for child in self.session.checked(self.indexed.get_tree(&subtree))?.nodes {
            self.entry(folder.as_ref().map(AsFd::as_fd), path, child, depth + 1)?;
        }
        folder.map_or(Ok(()), |folder| entry::set_metadata(folder, &node.meta)).map_err(failed)
    }

    /// Adds up the file's blobs. They are less than its recorded size if it shrank during a live backup.
    fn size(&self, node: &Node, path: &Path) -> Result<u64> {
        let lengths = node.content.iter().flatten().map(|id| self.indexed.get_index_entry(id));
        lengths.map(|found| found.map(|found| u64::from(found.data_length())).map_err(|_| unindexed(path))).sum()
    }

    fn content(&mut self, node: &Node, path: &Path, output: Option<&Arc<Output>>) -> Result<()> {
        let mut offset = 0;
        for id in node.content.iter().flatten() {
            let found = self.indexed.get_index_entry(id).map_err(|_| unindexed(path))?;
            let start = u64::from(found.location.offset);
            self.queue.push(Piece {
                id: **id,
                pack: *found.pack,
                in_pack: start..start + u64::from(found.location.length),
                expanded: found.location.uncompressed_length,
                output: output.cloned(),
                offset,
            })?;
            offset += u64::from(found.data_length());
        }
        Ok(())
    }
}

fn unindexed(path: &Path) -> Error {
    Error::damaged(format!("data of {path:?} is missing"))
}

fn is_plain_name(name: &OsStr) -> bool {
    !matches!(name.as_bytes(), b"" | b"." | b"..") && !name.as_bytes().iter().any(|byte| matches!(byte, b'/' | 0))
}

/// Returns a name that all hard links of a file share. It covers the content, since a live volume can reuse an inode.
fn link_name(node: &Node) -> Option<String> {
    let meta = &node.meta;
    let identity = (meta.links > 1).then_some((meta.device_id, meta.inode, &node.node_type, &node.content))?;
    Some(hex::encode(sha256(&serde_json::to_vec(&identity).ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_in_a_snapshot_cannot_leave_its_folder() {
        for name in ["", ".", "..", "../x", "/x", "a/b", "a\0"] {
            assert!(!is_plain_name(OsStr::new(name)), "{name:?}");
        }
        assert!(is_plain_name(OsStr::from_bytes(b"..\xff\\")));
    }
}

//! Looks up and removes entries of the target, without recursion and without entering a mount.

use std::os::fd::OwnedFd;

use rustix::fs::{AtFlags, FileType, unlinkat};

use super::ledger::Ledger;
use crate::error::{Context, Result};
use crate::metadata::Status;
use crate::tree::{Names, Tree, join};

/// An entry of the target, which need not exist.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub(super) folder: &'a OwnedFd,
    pub(super) name: &'a [u8],
    pub(super) path: &'a [u8],
}

impl Place<'_> {
    pub(super) fn look_up(self) -> Result<Option<Status>> {
        let status = Status::in_folder(self.folder, self.name).context("examine", self.path)?;
        if status.is_some_and(|status| status.is_mount) {
            return Err(std::io::Error::other("it is a mount point on the target; unmount it"))
                .context("replace", self.path);
        }
        Ok(status)
    }

    /// Removes the entry, whose status is `status`, with everything below it.
    pub(super) fn remove(self, status: &Status, tree: &Tree, ledger: &mut Ledger) -> Result<()> {
        ledger.unsynced.add_parent(self.path);
        if status.file_type == FileType::Directory {
            return remove_folder(self.path, tree, ledger);
        }
        unlinkat(self.folder, self.name, AtFlags::empty()).context("remove", self.path)?;
        if status.links == 1 {
            ledger.forget(tree, status.identity);
        }
        Ok(())
    }
}

fn remove_folder(top: &[u8], tree: &Tree, ledger: &mut Ledger) -> Result<()> {
    let mut path = top.to_vec();
    // Each level has the length of its folder's path, and the subfolders that are left in it.
    let mut levels = vec![(path.len(), remove_files(&path, tree, ledger)?)];
    while let Some((path_length, subfolders)) = levels.last_mut() {
        path.truncate(*path_length);
        if let Some(name) = subfolders.pop() {
            path = join(&path, &name);
            levels.push((path.len(), remove_files(&path, tree, ledger)?));
        } else {
            let (parent, name) = tree.parent(&path)?;
            unlinkat(&parent, name, AtFlags::REMOVEDIR).context("remove", &path)?;
            levels.pop();
        }
    }
    Ok(())
}

/// Removes all entries of a folder but its subfolders, and returns their names.
fn remove_files(folder_path: &[u8], tree: &Tree, ledger: &mut Ledger) -> Result<Vec<Vec<u8>>> {
    let mut subfolders = Vec::new();
    let Some(folder) = tree.folder(folder_path)? else { return Ok(subfolders) };
    let mut names = Names::of(&folder, folder_path)?;
    while let Some(name) = names.next(folder_path)? {
        let place = Place { folder: &folder, name: &name, path: &join(folder_path, &name) };
        match place.look_up()? {
            Some(status) if status.file_type == FileType::Directory => subfolders.push(name),
            Some(status) => place.remove(&status, tree, ledger)?,
            None => {}
        }
    }
    Ok(subfolders)
}

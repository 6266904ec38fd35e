//! Looks up and removes files and subfolders in the receiving folder of a copy, without recursion and without entering
//! a mount.

use std::os::fd::OwnedFd;

use rustix::fs::{AtFlags, FileType, unlinkat};

use crate::error::{Context, Result};
use crate::metadata::{Identity, Status};
use crate::tree::{Names, Tree, join, split};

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

    fn unlink(self, status: &Status, on_freed: &mut dyn FnMut(Identity)) -> Result<()> {
        unlinkat(self.folder, self.name, AtFlags::empty()).context("remove", self.path)?;
        if status.links == 1 {
            on_freed(status.identity);
        }
        Ok(())
    }
}

/// Removes the entry at `path`, if there is one, with everything below it. `on_freed` gets each inode but those of
/// folders that has lost its last name.
pub(super) fn remove(tree: &Tree, path: &[u8], on_freed: &mut dyn FnMut(Identity)) -> Result<()> {
    let (folder_path, name) = split(path);
    let Some(folder) = tree.folder(folder_path)? else { return Ok(()) };
    let place = Place { folder: &folder, name, path };
    match place.look_up()? {
        Some(status) if status.file_type == FileType::Directory => remove_folder(path, tree, on_freed),
        Some(status) => place.unlink(&status, on_freed),
        None => Ok(()),
    }
}

fn remove_folder(top: &[u8], tree: &Tree, on_freed: &mut dyn FnMut(Identity)) -> Result<()> {
    let mut path = top.to_vec();
    // Each level has the length of its folder's path, and the subfolders that are left in it.
    let mut levels = vec![(path.len(), remove_files(&path, tree, on_freed)?)];
    while let Some((path_length, subfolders)) = levels.last_mut() {
        path.truncate(*path_length);
        if let Some(name) = subfolders.pop() {
            path = join(&path, &name);
            levels.push((path.len(), remove_files(&path, tree, on_freed)?));
        } else {
            let (parent, name) = tree.parent(&path)?;
            unlinkat(&parent, name, AtFlags::REMOVEDIR).context("remove", &path)?;
            levels.pop();
        }
    }
    Ok(())
}

/// Removes all entries of a folder but its subfolders, and returns their names.
fn remove_files(folder_path: &[u8], tree: &Tree, on_freed: &mut dyn FnMut(Identity)) -> Result<Vec<Vec<u8>>> {
    let mut subfolders = Vec::new();
    let Some(folder) = tree.folder(folder_path)? else { return Ok(subfolders) };
    let mut names = Names::of(&folder, folder_path)?;
    while let Some(name) = names.next(folder_path)? {
        let place = Place { folder: &folder, name: &name, path: &join(folder_path, &name) };
        match place.look_up()? {
            Some(status) if status.file_type == FileType::Directory => subfolders.push(name),
            Some(status) => place.unlink(&status, on_freed)?,
            None => {}
        }
    }
    Ok(subfolders)
}

//! Walks a folder, or chosen paths below it, for packing. The order is always the same.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Mode, OFlags};

use super::entry::{check_depth, open, path_of};
use super::error::Error;
use crate::member::invalid;

/// An open folder or file, and the parts of it that are packed.
pub struct Tree {
    root: File,
    /// Stands for the root in errors.
    shown: PathBuf,
    /// Name of the root in the tar.
    name: PathBuf,
    /// Names in the tar.
    parts: Vec<PathBuf>,
}

pub(super) struct Entry<'a> {
    /// Opened with `O_PATH`, which has no effect on a device or a FIFO.
    pub(super) file: &'a File,
    pub(super) facts: Metadata,
    pub(super) name: &'a Path,
    pub(super) shown: &'a Path,
    /// False for a folder that only leads to a part.
    pub(super) is_whole: bool,
}

type Visit<'a> = dyn FnMut(&Entry<'_>) -> Result<(), Error> + 'a;

impl Tree {
    /// Opens a folder, or a link to one.
    pub fn folder(root: &Path) -> Result<Self, Error> {
        Self::open(root, ".", OFlags::DIRECTORY)
    }

    /// Opens a file, which becomes the tar's only member.
    pub fn file(path: &Path, name: &str) -> Result<Self, Error> {
        Self::open(path, name, OFlags::empty())
    }

    fn open(path: &Path, name: &str, flags: OFlags) -> Result<Self, Error> {
        let root = rustix::fs::open(path, flags | OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
            .map_err(|error| Error::Read(path.to_owned(), error.into()))?;
        Ok(Self { root: root.into(), shown: path.to_owned(), name: name.into(), parts: vec![name.into()] })
    }

    /// Keeps only these paths below the root, and the folders above them. `""` is everything.
    pub fn only(mut self, parts: &[String]) -> Result<Self, Error> {
        self.parts.clear();
        for part in parts.iter().map(Path::new) {
            let path = self.shown.join(part);
            if !part.components().all(|step| matches!(step, Component::Normal(_) | Component::CurDir)) {
                return Err(Error::Read(path, invalid("it is not below the folder")));
            }
            fs::symlink_metadata(&path).map_err(|error| Error::Read(path, error))?;
            self.parts.push(self.name.join(part));
        }
        Ok(self)
    }

    /// Visits each folder before its entries.
    pub(super) fn walk(&self, visit: &mut Visit<'_>) -> Result<(), Error> {
        self.descend(&self.root, &self.name, &self.shown, visit)
    }

    fn descend(&self, file: &File, name: &Path, shown: &Path, visit: &mut Visit<'_>) -> Result<(), Error> {
        let facts = file.metadata().map_err(Error::reading(shown))?;
        let is_whole = self.parts.iter().any(|part| name.starts_with(part));
        if !is_whole && !facts.is_dir() {
            return Err(Error::Read(shown.to_owned(), invalid("it is a link, and links are not followed")));
        }
        let entry = Entry { file, facts, name, shown, is_whole };
        visit(&entry)?;
        if !entry.facts.is_dir() {
            return Ok(());
        }
        for child in self.children(&entry).map_err(Error::reading(shown))? {
            let shown = shown.join(&child);
            let opened = open(file, child.as_bytes(), OFlags::PATH).map_err(Error::reading(&shown))?;
            self.descend(&opened, &name.join(&child), &shown, visit)?;
        }
        Ok(())
    }

    fn children(&self, folder: &Entry<'_>) -> io::Result<BTreeSet<OsString>> {
        check_depth(folder.name.components().count())?;
        if folder.is_whole {
            return fs::read_dir(path_of(folder.file))?.map(|child| Ok(child?.file_name())).collect();
        }
        let below = self.parts.iter().filter_map(|part| part.strip_prefix(folder.name).ok());
        Ok(below.filter_map(|rest| rest.iter().next()).map(OsString::from).collect())
    }
}

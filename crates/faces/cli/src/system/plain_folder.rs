//! Copies folders to and from tar archives on macOS and Windows, with the same interface as `skep_tarball::folder` on
//! Linux.
//!
//! Contents, modes, times and symbolic links are kept. File owners are not kept: a macOS or Windows user means nothing
//! in a container, and Docker Desktop hides these owners too.

use std::fs::{self, File, Metadata};
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

const BLOCK_BYTES: usize = 512;
const CHUNK_BYTES: usize = 256 << 10;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{0:?} changed while it was read")]
    Changed(PathBuf),
    #[error("cannot read {0:?}: {1}")]
    Read(PathBuf, io::Error),
    #[error("the archive is cut short, or is not a tar")]
    Truncated,
    #[error("cannot copy the archive: {0}")]
    Archive(#[from] io::Error),
}

pub(crate) struct Tree {
    root: PathBuf,
    name: PathBuf,
    parts: Vec<PathBuf>,
}

struct Entry {
    path: PathBuf,
    name: PathBuf,
    facts: Metadata,
}

impl Tree {
    pub(crate) fn folder(root: &Path) -> Result<Self, Error> {
        Self::file(root, ".")
    }

    pub(crate) fn file(path: &Path, name: &str) -> Result<Self, Error> {
        let root = path.canonicalize().map_err(|error| Error::Read(path.to_owned(), error))?;
        Ok(Self { root, name: name.into(), parts: vec![name.into()] })
    }

    pub(crate) fn only(self, parts: &[String]) -> Result<Self, Error> {
        for path in parts.iter().map(|part| self.root.join(part)) {
            fs::symlink_metadata(&path).map_err(|error| Error::Read(path, error))?;
        }
        Ok(Self { parts: parts.iter().map(|part| self.name.join(part)).collect(), ..self })
    }

    /// Each folder comes before its entries.
    fn list(&self) -> Result<Vec<Entry>, Error> {
        let (mut open, mut entries) = (vec![(self.root.clone(), self.name.clone())], Vec::new());
        while let Some((path, name)) = open.pop() {
            if !self.parts.iter().any(|part| name.starts_with(part) || part.starts_with(&name)) {
                continue;
            }
            let failed = |error| Error::Read(path.clone(), error);
            let facts = fs::symlink_metadata(&path).map_err(failed)?;
            if facts.is_dir() {
                for child in fs::read_dir(&path).map_err(failed)? {
                    let child = child.map_err(failed)?;
                    open.push((child.path(), name.join(child.file_name())));
                }
            }
            entries.push(Entry { path, name, facts });
        }
        entries.sort_by(|left, right| left.name.cmp(&right.name));
        Ok(entries)
    }
}

impl Entry {
    fn fits_in_tar(&self) -> bool {
        self.facts.is_dir() || self.facts.is_file() || self.facts.is_symlink()
    }

    fn is_like(&self, other: &Self) -> bool {
        let state = |facts: &Metadata| facts.is_file().then(|| (facts.len(), facts.modified().ok()));
        self.name == other.name && state(&self.facts) == state(&other.facts)
    }

    fn append_to(&self, tar: &mut tar::Builder<impl Write>) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_metadata(&self.facts);
        header.set_mode(super::mode(&self.facts));
        header.set_uid(0);
        header.set_gid(0);
        if self.facts.is_symlink() {
            tar.append_link(&mut header, &self.name, fs::read_link(&self.path)?)
        } else if self.facts.is_dir() {
            tar.append_data(&mut header, &self.name, io::empty())
        } else {
            tar.append_data(&mut header, &self.name, File::open(&self.path)?.take(self.facts.len()))
        }
    }
}

pub(crate) struct Survey {
    tree: Tree,
    entries: Vec<Entry>,
    pub(crate) bytes: u64,
    pub(crate) left_out: Vec<PathBuf>,
}

impl Survey {
    pub(crate) fn of(tree: Tree) -> Result<Self, Error> {
        let entries = tree.list()?;
        let bytes = entries.iter().map(|entry| entry.facts.len() + BLOCK_BYTES as u64).sum();
        let left_out = entries.iter().filter(|entry| !entry.fits_in_tar()).map(|entry| entry.path.clone()).collect();
        Ok(Self { tree, entries, bytes, left_out })
    }

    /// After an error the tar lacks its end marker, which dropping the builder would write.
    pub(crate) fn pack(&self, output: &mut dyn Write) -> Result<(), Error> {
        let mut output = BufWriter::with_capacity(CHUNK_BYTES, output);
        let mut tar = std::mem::ManuallyDrop::new(tar::Builder::new(&mut output));
        for entry in self.entries.iter().filter(|entry| entry.fits_in_tar()) {
            entry.append_to(&mut tar).map_err(|error| Error::Read(entry.path.clone(), error))?;
        }
        let now = self.tree.list()?;
        if now.len() != self.entries.len() || now.iter().zip(&self.entries).any(|(new, old)| !new.is_like(old)) {
            return Err(Error::Changed(self.tree.root.clone()));
        }
        tar.finish()?;
        Ok(output.flush()?)
    }
}

pub(crate) fn keeps_owners() -> bool {
    false
}

pub(crate) fn check_whole(input: &mut dyn Read) -> Result<(), Error> {
    tar::Archive::new(&mut *input).entries()?.try_for_each(|member| member.map(drop))?;
    check_end(input)
}

/// Fails for two names that this file system takes for one.
pub(crate) fn unpack(input: &mut dyn Read, folder: &Path) -> Result<(), Error> {
    let mut tar = tar::Archive::new(&mut *input);
    tar.set_overwrite(false);
    tar.unpack(folder)?;
    check_end(input)
}

/// The tar crate stops after the first of the two empty blocks, but also at the end of its input.
fn check_end(input: &mut dyn Read) -> Result<(), Error> {
    if io::copy(input, &mut io::sink())? < BLOCK_BYTES as u64 { Err(Error::Truncated) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daemon_takes_the_tar_only_if_no_file_has_changed() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        fs::create_dir(path("data")).unwrap();
        fs::write(path("data/rows"), "1").unwrap();
        fs::write(path("other"), "").unwrap();
        let survey = Survey::of(Tree::folder(folder.path()).unwrap().only(&["data".to_owned()]).unwrap()).unwrap();
        assert!(survey.bytes > 0 && survey.left_out.is_empty() && !keeps_owners());
        let (mut whole, mut cut) = (Vec::new(), Vec::new());
        survey.pack(&mut whole).unwrap();
        skep_tarball::folder::unpack(&mut whole.as_slice(), &path("on-host")).unwrap();
        unpack(&mut whole.as_slice(), &path("here")).unwrap();
        for copy in ["on-host", "here"].map(path) {
            assert_eq!(fs::read(copy.join("data/rows")).unwrap(), b"1");
            assert!(!copy.join("other").exists());
        }

        fs::write(path("data/rows"), "12").unwrap();
        assert!(matches!(survey.pack(&mut cut), Err(Error::Changed(_))));
        assert!(
            check_whole(&mut cut.as_slice()).is_err()
                && skep_tarball::folder::check_whole(&mut cut.as_slice()).is_err()
        );
    }
}

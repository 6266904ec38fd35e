//! File trees that build steps read, such as the context or another stage, and copying from one tree into another.
//!
//! No container runs in a tree while it is read or written here. So a path that `skep_build::tree::resolve` returns
//! stays free of symbolic links, and is safe to open by name.

mod copy;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};
use skep_build::tree::{Entry, Kind, Tree, resolve};
use skep_engine::Workspace;
use skep_image::Placement;
use skep_model::Timestamp;

pub(crate) use self::copy::{Destination, Selected};

/// Size limit of a file that is read whole, such as a Dockerfile.
const MAX_TEXT_BYTES: u64 = 16 << 20;

pub(crate) trait Files: Tree + Send + Sync {
    /// Returns where the content of a regular file is on this host.
    fn location(&self, file: &Path) -> PathBuf;

    /// Reads a small file whole. Returns `None` unless the path leads to a regular file.
    fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        let resolved = resolve(self, Path::new(path))?;
        if self.entry(&resolved)?.is_none_or(|entry| entry.kind != Kind::File) {
            return Ok(None);
        }
        match self.location(&resolved) {
            file if fs::metadata(&file)?.len() <= MAX_TEXT_BYTES => fs::read(file).map(Some),
            _ => Err(io::Error::other(format!("{path} is larger than {MAX_TEXT_BYTES} bytes"))),
        }
    }
}

/// A directory on this host.
pub(crate) struct Disk {
    pub(crate) root: PathBuf,
    _workspace: Option<Workspace>,
}

impl Disk {
    pub(crate) fn at(root: &Path) -> Self {
        Self { root: root.to_owned(), _workspace: None }
    }
}

impl From<Workspace> for Disk {
    fn from(workspace: Workspace) -> Self {
        Self { root: workspace.root().to_owned(), _workspace: Some(workspace) }
    }
}

impl Tree for Disk {
    fn entry(&self, path: &Path) -> io::Result<Option<Entry>> {
        let path = self.root.join(path);
        let meta = match fs::symlink_metadata(&path) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            meta => meta?,
        };
        let kind = match meta.file_type() {
            kind if kind.is_dir() => Kind::Directory,
            kind if kind.is_file() => Kind::File,
            kind if kind.is_symlink() => Kind::Symlink(fs::read_link(&path)?),
            kind if kind.is_socket() => return Ok(None),
            _ => Kind::Special { format: meta.mode() & !0o7777, device: meta.rdev() },
        };
        let xattrs = if meta.is_symlink() { BTreeMap::new() } else { skep_image::xattrs(&path)? };
        Ok(Some(Entry {
            kind,
            mode: meta.mode() & 0o7777,
            uid: meta.uid(),
            gid: meta.gid(),
            modified: Timestamp(Timestamp::from_secs(meta.mtime()).0.saturating_add(meta.mtime_nsec())),
            xattrs,
            inode: (!meta.is_dir() && meta.nlink() > 1).then(|| meta.ino()),
        }))
    }

    fn names(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        let names = fs::read_dir(self.root.join(directory))?.map(|entry| Ok(entry?.file_name()));
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.sort();
        Ok(names)
    }

    fn digest(&self, file: &Path) -> io::Result<String> {
        let mut file = BufReader::with_capacity(64 << 10, File::open(self.location(file))?);
        let mut hasher = Sha256::new();
        while let chunk @ [_, ..] = file.fill_buf()? {
            hasher.update(chunk);
            let length = chunk.len();
            file.consume(length);
        }
        Ok(hex::encode(hasher.finalize()))
    }
}

impl Files for Disk {
    fn location(&self, file: &Path) -> PathBuf {
        self.root.join(file)
    }
}

/// Returns whether a file is a tar, which may be compressed.
pub(crate) fn is_archive(file: &Path) -> io::Result<bool> {
    let file = File::open(file)?;
    let mut header = [0; 512];
    if skep_image::decompress_archive(file).and_then(|mut tar| tar.read_exact(&mut header)).is_err() {
        return Ok(false);
    }
    // The oldest format has no magic number, but all have this checksum.
    let stated = u32::from_str_radix(String::from_utf8_lossy(&header[148..156]).trim_matches([' ', '\0']), 8);
    header[148..156].fill(b' ');
    Ok(stated == Ok(header.iter().copied().map(u32::from).sum()))
}

/// Unpacks an archive into `directory` below `root`. No entry can leave `root`.
pub(crate) fn unpack(
    archive: &mut (dyn Read + Send),
    root: &Path,
    directory: &Path,
    owner: Option<(u32, u32)>,
) -> io::Result<()> {
    let placement = Placement { directory: directory.to_owned(), owner, ..Placement::default() };
    skep_image::unpack_files(archive, File::open(root)?.into(), placement).map_err(|error| match error {
        skep_image::ImageError::Layer(reason) => io::Error::other(format!("cannot unpack the archive: {reason}")),
        other => io::Error::other(other),
    })
}

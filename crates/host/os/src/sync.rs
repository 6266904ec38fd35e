//! Syncs written data to disk, so that it survives a power failure.
//!
//! Where possible, a caller waits only for its own files. A sync of the whole file system also waits for all that other
//! programs have written, which takes seconds beside a busy database.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Syncs that run at the same time share journal commits and cache flushes.
const THREADS: usize = 8;
/// A tree with more entries is synced sooner with its whole file system.
const LARGE_TREE: usize = 2000;
const WRITEBACK_STEP_BYTES: usize = 8 << 20;

/// Begins to write a file's data to disk, so that a later sync has little left to wait for. Blocks only while the
/// disk's queue is full. That sync reports errors.
pub fn start_writeback(file: &File) {
    crate::sys::start_writeback(file.as_fd());
}

/// Writes a file whose data starts on its way to disk while more is written.
pub struct EarlyWriteback {
    file: File,
    waiting_bytes: usize,
}

impl EarlyWriteback {
    pub fn new(file: File) -> Self {
        Self { file, waiting_bytes: 0 }
    }
}

impl Write for EarlyWriteback {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.waiting_bytes += written;
        if self.waiting_bytes >= WRITEBACK_STEP_BYTES {
            self.flush()?;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.waiting_bytes = 0;
        start_writeback(&self.file);
        Ok(())
    }
}

/// Syncs these files and directories.
pub fn all(paths: &[PathBuf]) -> io::Result<()> {
    let sync_each = |paths: &[PathBuf]| paths.iter().try_for_each(|path| one(path));
    let mut shares = paths.chunks(paths.len().div_ceil(THREADS).max(1));
    let own = shares.next().unwrap_or_default();
    std::thread::scope(|scope| {
        let start = |share| std::thread::Builder::new().spawn_scoped(scope, move || sync_each(share));
        let threads = shares.map(start).collect::<io::Result<Vec<_>>>()?;
        sync_each(own)?;
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

fn one(path: &Path) -> io::Result<()> {
    // Somebody may have put a FIFO in the file's place.
    let file = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY).open(path)?;
    match file.sync_all() {
        // Some network and FUSE file systems cannot sync a directory.
        Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::ENOTSUP)) => Ok(()),
        synced => synced,
    }
}

/// Syncs a directory with everything below it. Follows no links.
pub fn tree(root: &Path) -> io::Result<()> {
    let mut paths = vec![root.to_owned()];
    let mut unread = paths.clone();
    while let Some(directory) = unread.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let kind = entry.file_type()?;
            unread.extend(kind.is_dir().then(|| entry.path()));
            paths.extend((kind.is_dir() || kind.is_file()).then(|| entry.path()));
            if paths.len() > LARGE_TREE {
                return file_system(root);
            }
        }
    }
    all(&paths)
}

/// Syncs the whole file system that has `path`.
pub fn file_system(path: &Path) -> io::Result<()> {
    crate::sys::sync_file_system(File::open(path)?.as_fd())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_is_synced_without_following_links_and_a_missing_file_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let mut files: Vec<_> = (0..20).map(|number| folder.path().join(number.to_string())).collect();
        files.iter().for_each(|file| fs::write(file, "text").unwrap());
        std::os::unix::fs::symlink("nowhere", folder.path().join("link")).unwrap();
        tree(folder.path()).unwrap();
        all(&[]).unwrap();
        files.push(folder.path().join("missing"));
        assert_eq!(all(&files).unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}

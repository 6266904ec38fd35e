//! Stores backups in a folder of this host, for example on a second disk or an NFS mount.

use std::fs::{self, DirBuilder, File};
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use skep_os::file::sync_directory;

use super::{Entry, Store, ancestors, draft_of};
use crate::error::{Error, Result};

const WRITE_BUFFER_BYTES: usize = 256 << 10;

pub(super) struct Folder {
    root: PathBuf,
}

impl Folder {
    pub(super) fn open(root: &Path) -> Result<Self> {
        fs::read_dir(root).map_err(|error| Error::of_folder("opening the folder", &error))?;
        Ok(Self { root: root.to_owned() })
    }

    /// Creates the folders of a file, and returns the innermost.
    fn create_folders(&self, path: &str) -> io::Result<PathBuf> {
        let mut parent = self.root.clone();
        for folder in ancestors(path).map(|folder| self.root.join(folder)) {
            match DirBuilder::new().mode(0o700).create(&folder) {
                Ok(()) => sync_directory(&parent)?,
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
            parent = folder;
        }
        Ok(parent)
    }

    fn write_by_draft(&self, path: &str, draft: &str, parts: &[Bytes]) -> io::Result<()> {
        self.create_folders(draft)?;
        let folder = self.create_folders(path)?;
        let file = File::options().write(true).create_new(true).mode(0o600).open(self.root.join(draft))?;
        let mut writer = BufWriter::with_capacity(WRITE_BUFFER_BYTES, &file);
        parts.iter().try_for_each(|part| writer.write_all(part))?;
        writer.flush()?;
        file.sync_all()?;
        fs::rename(self.root.join(draft), self.root.join(path))?;
        sync_directory(&folder)
    }
}

impl Store for Folder {
    fn folders(&self, parent: &str) -> Result<Vec<String>> {
        let entries = fs::read_dir(self.root.join(parent)).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = unless_missing(entries).map_err(|error| Error::of_folder("listing the folder", &error))?;
        let folders = entries.iter().flatten().filter(|entry| entry.path().is_dir());
        Ok(folders.filter_map(|entry| entry.file_name().into_string().ok()).collect())
    }

    fn files(&self, folder: &str) -> Result<Vec<Entry>> {
        let mut files = Vec::new();
        collect(&self.root.join(folder), &mut files)
            .map_err(|error| Error::of_folder(format_args!("listing {folder}"), &error))?;
        Ok(files)
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        let read = || {
            let mut file = File::open(self.root.join(path))?;
            let size = file.metadata()?.len();
            let range = range.unwrap_or(0..size);
            let length = range.end.min(size).saturating_sub(range.start);
            let mut data = vec![0; length as usize];
            file.seek(SeekFrom::Start(range.start))?;
            file.read_exact(&mut data)?;
            Ok(Bytes::from(data))
        };
        unless_missing(read()).map_err(|error| Error::of_folder(format_args!("reading {path}"), &error))
    }

    fn write(&self, path: &str, parts: &[Bytes]) -> Result<()> {
        let draft = draft_of(path);
        self.write_by_draft(path, &draft, parts).map_err(|error| {
            // The next prune removes a draft that stays.
            let _ = fs::remove_file(self.root.join(&draft));
            Error::of_folder(format_args!("writing {path}"), &error)
        })
    }

    /// Syncs the folder, so that a snapshot cannot come back after a power failure when its data is gone.
    fn remove(&self, path: &str) -> Result<()> {
        let file = self.root.join(path);
        let removed = fs::remove_file(&file).and_then(|()| sync_directory(file.parent().unwrap_or(&self.root)));
        unless_missing(removed).map(drop).map_err(|error| Error::of_folder(format_args!("removing {path}"), &error))
    }

    fn remove_if_empty(&self, folder: &str) {
        let _ = fs::remove_dir(self.root.join(folder));
    }
}

fn collect(folder: &Path, files: &mut Vec<Entry>) -> io::Result<()> {
    for entry in unless_missing(fs::read_dir(folder))?.into_iter().flatten() {
        let entry = entry?;
        match (unless_missing(entry.metadata())?, entry.file_name().into_string()) {
            (Some(metadata), _) if metadata.is_dir() => collect(&entry.path(), files)?,
            (Some(metadata), Ok(name)) => {
                files.push(Entry { name, size: metadata.len(), written: Some(metadata.mtime()) })
            }
            _ => {}
        }
    }
    Ok(())
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

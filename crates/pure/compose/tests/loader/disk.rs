//! The loader's `Files` interface for tests, on the real disk and with a fixed set of variables.

use std::os::unix::fs::PermissionsExt;
use std::{fs, io};

use skep_compose::{Entry, FileError, Files, Kind};

pub(crate) struct Disk<'a> {
    pub(crate) variables: &'a [(String, String)],
}

fn file_error(error: io::Error) -> FileError {
    match error.kind() {
        io::ErrorKind::NotFound => FileError::Missing,
        _ => FileError::Other(error.to_string()),
    }
}

impl Files for Disk<'_> {
    fn read(&self, path: &str, limit: u64) -> Result<Vec<u8>, FileError> {
        if fs::metadata(path).map_err(file_error)?.len() > limit {
            return Err(FileError::TooLarge);
        }
        fs::read(path).map_err(file_error)
    }

    fn entry(&self, path: &str) -> Result<Entry, FileError> {
        let metadata = fs::symlink_metadata(path).map_err(file_error)?;
        let kind = match fs::read_link(path) {
            Ok(target) => Kind::Link(target.to_string_lossy().into_owned()),
            Err(_) if metadata.is_dir() => Kind::Folder,
            Err(_) if metadata.is_file() => Kind::File,
            Err(_) => Kind::Other,
        };
        Ok(Entry { kind, mode: metadata.permissions().mode() & 0o7777, size: metadata.len() })
    }

    fn list(&self, path: &str) -> Result<Vec<String>, FileError> {
        let mut names = Vec::new();
        for entry in fs::read_dir(path).map_err(file_error)? {
            names.push(entry.map_err(file_error)?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        Ok(names)
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.variables.iter().rfind(|(known, _)| known == name).map(|(_, value)| value.clone())
    }
}

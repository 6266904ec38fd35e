//! The interface through which the loader reads files and environment variables. [`MemoryFiles`] implements it in
//! memory.

use std::collections::BTreeMap;
use std::fmt;

use crate::{limits, path};

/// Source of files and variables. Paths are absolute and clean.
pub trait Files {
    /// Returns the content of a file, following links. Fails with [`FileError::TooLarge`] beyond `limit` bytes.
    fn read(&self, path: &str, limit: u64) -> Result<Vec<u8>, FileError>;

    /// Describes a path like `lstat`: a link in its last part is not followed. [`follow_links`] follows it.
    fn entry(&self, path: &str) -> Result<Entry, FileError>;

    /// Returns the names in a folder, sorted.
    fn list(&self, path: &str) -> Result<Vec<String>, FileError>;

    /// Returns a variable of the caller's environment. The loader reads `.env` itself.
    fn variable(&self, name: &str) -> Option<String>;

    /// Returns the user and the group to which a path was given. 0 stands for root and for the caller's own.
    fn owner(&self, _path: &str) -> (u32, u32) {
        (0, 0)
    }

    /// Returns the state of a file in the repository that has the folder `project`, if there is one.
    fn tracking(&self, _project: &str, _path: &str) -> Option<Tracking> {
        None
    }
}

/// The state of a file in git.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tracking {
    Tracked,
    Untracked,
    Ignored,
}

/// Description of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub kind: Kind,
    /// Permission bits, such as `0o644`.
    pub mode: u32,
    /// Length of a file in bytes.
    pub size: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    File,
    Folder,
    /// Symbolic link, with its target as it is stored.
    Link(String),
    /// Socket, device or pipe.
    Other,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileError {
    Missing,
    TooLarge,
    /// Any other failure, as a clause such as "permission denied".
    Other(String),
}

impl fmt::Display for FileError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            FileError::Missing => "no such file or directory",
            FileError::TooLarge => "the file is too large",
            FileError::Other(reason) => reason,
        })
    }
}

impl std::error::Error for FileError {}

/// Follows the links in every part of `path`. Returns the real path and its entry, which is no link.
pub fn follow_links(files: &dyn Files, path: &str) -> Result<(String, Entry), FileError> {
    let mut pending: Vec<String> = path.rsplit('/').map(str::to_owned).collect();
    let mut real = "/".to_owned();
    let mut links = 0;
    while let Some(part) = pending.pop() {
        let next = path::join(&real, &part);
        if matches!(part.as_str(), "" | "." | "..") {
            real = next;
            continue;
        }
        let Kind::Link(target) = files.entry(&next)?.kind else {
            real = next;
            continue;
        };
        links += 1;
        if links > limits::LINKS {
            return Err(FileError::Other("too many levels of symbolic links".to_owned()));
        }
        if target.starts_with('/') {
            real = "/".to_owned();
        }
        pending.extend(target.rsplit('/').map(str::to_owned));
    }
    let entry = files.entry(&real)?;
    Ok((real, entry))
}

/// Files and variables in memory. The folders above every entry exist too.
#[derive(Clone, Debug, Default)]
pub struct MemoryFiles {
    entries: BTreeMap<String, (Entry, Vec<u8>)>,
    variables: BTreeMap<String, String>,
}

impl MemoryFiles {
    pub fn new() -> MemoryFiles {
        MemoryFiles::default()
    }

    /// Adds a file with the mode 0644.
    pub fn with_file(self, path: &str, content: impl AsRef<[u8]>) -> MemoryFiles {
        self.with_entry(path, Kind::File, 0o644, content.as_ref())
    }

    pub fn with_folder(self, path: &str) -> MemoryFiles {
        self.with_entry(path, Kind::Folder, 0o755, &[])
    }

    pub fn with_link(self, path: &str, target: &str) -> MemoryFiles {
        self.with_entry(path, Kind::Link(target.to_owned()), 0o777, &[])
    }

    /// Adds an entry of any kind and mode, or replaces it.
    pub fn with_entry(mut self, path: &str, kind: Kind, mode: u32, content: &[u8]) -> MemoryFiles {
        let path = path::clean(path);
        let mut above = path.as_str();
        while above.starts_with('/') && above != "/" {
            above = path::parent(above);
            let folder = Entry { kind: Kind::Folder, mode: 0o755, size: 0 };
            self.entries.entry(above.to_owned()).or_insert((folder, Vec::new()));
        }
        self.entries.insert(path, (Entry { kind, mode, size: content.len() as u64 }, content.to_vec()));
        self
    }

    pub fn with_variable(mut self, name: &str, value: &str) -> MemoryFiles {
        self.variables.insert(name.to_owned(), value.to_owned());
        self
    }
}

impl Files for MemoryFiles {
    fn read(&self, path: &str, limit: u64) -> Result<Vec<u8>, FileError> {
        let real = if path == "-" { path.to_owned() } else { follow_links(self, path)?.0 };
        let (entry, content) = self.entries.get(&real).ok_or(FileError::Missing)?;
        match entry.kind {
            Kind::Folder => Err(FileError::Other("is a directory".to_owned())),
            _ if entry.size > limit => Err(FileError::TooLarge),
            _ => Ok(content.clone()),
        }
    }

    fn entry(&self, path: &str) -> Result<Entry, FileError> {
        if let Some((entry, _)) = self.entries.get(path) {
            return Ok(entry.clone());
        }
        // The path may lead through a link. `follow_links` asks only about paths that do not, which ends the recursion.
        let is_link =
            |end: usize| matches!(self.entries.get(&path[..end]), Some((Entry { kind: Kind::Link(_), .. }, _)));
        if !path.match_indices('/').any(|(end, _)| is_link(end)) {
            return Err(FileError::Missing);
        }
        let (folder, _) = follow_links(self, path::parent(path))?;
        self.entry(&path::join(&folder, path::file_name(path)))
    }

    fn list(&self, path: &str) -> Result<Vec<String>, FileError> {
        let (folder, entry) = follow_links(self, path)?;
        if entry.kind != Kind::Folder {
            return Err(FileError::Other("not a directory".to_owned()));
        }
        let below = self.entries.keys().filter_map(|path| path::inside(&folder, path));
        Ok(below.filter(|name| !name.is_empty() && !name.contains('/')).map(str::to_owned).collect())
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).cloned()
    }
}

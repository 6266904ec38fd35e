//! Presents the files that a client has sent for a deploy (a bundle) as a file system, from which the Compose project
//! is then loaded.

use std::collections::BTreeMap;

use skep_compose::{Entry, FileError, Files, Kind, Problem, Tracking, path};

use crate::bundle::{Bundle, BundleFile};
use crate::reader::check_size;

/// It follows no links: the [`crate::reader::Reader`] asks only for real paths.
pub(crate) struct Unpacked<'a> {
    bundle: &'a Bundle,
    folder: String,
    /// By absolute path.
    files: BTreeMap<String, &'a BundleFile>,
}

impl<'a> Unpacked<'a> {
    pub(crate) fn new(bundle: &'a Bundle) -> Result<Self, Problem> {
        check_size(bundle.files.len(), bundle.files.values().map(BundleFile::size).sum()).map_err(Problem::new)?;
        let files = bundle.files.iter().map(|(key, file)| (bundle.path_of(key), file)).collect();
        Ok(Self { bundle, folder: bundle.folder(), files })
    }

    /// The paths of all entries below a folder, relative to it.
    fn below(&self, folder: &str) -> impl Iterator<Item = &str> {
        let prefix = format!("{}/", folder.trim_end_matches('/'));
        self.files.range(prefix.clone()..).map_while(move |(path, _)| path.strip_prefix(prefix.as_str()))
    }
}

impl Files for Unpacked<'_> {
    fn read(&self, path: &str, limit: u64) -> Result<Vec<u8>, FileError> {
        let entry = self.entry(path)?;
        match self.files.get(path).filter(|_| entry.kind == Kind::File) {
            None => Err(FileError::Other("is a directory".to_owned())),
            Some(_) if entry.size > limit => Err(FileError::TooLarge),
            Some(file) => file.bytes().map_err(FileError::Other),
        }
    }

    fn entry(&self, path: &str) -> Result<Entry, FileError> {
        let entry = |kind, mode, size: usize| Ok(Entry { kind, mode, size: size as u64 });
        match self.files.get(path) {
            Some(file) if !file.link.is_empty() => entry(Kind::Link(file.link.clone()), 0o777, 0),
            Some(file) if file.is_folder => entry(Kind::Folder, file.mode.unwrap_or(0o755), 0),
            Some(file) => entry(Kind::File, file.mode.unwrap_or(0o644), file.size()),
            None if path::inside(path, &self.folder).is_some() || self.below(path).next().is_some() => {
                entry(Kind::Folder, 0o755, 0)
            }
            None => Err(FileError::Missing),
        }
    }

    fn list(&self, path: &str) -> Result<Vec<String>, FileError> {
        let mut names: Vec<&str> = self.below(path).filter_map(|relative| relative.split('/').next()).collect();
        names.retain(|name| !name.is_empty());
        names.sort_unstable();
        names.dedup();
        Ok(names.into_iter().map(str::to_owned).collect())
    }

    fn owner(&self, path: &str) -> (u32, u32) {
        self.files.get(path).map_or((0, 0), |file| (file.uid.unwrap_or(0), file.gid.unwrap_or(0)))
    }

    fn tracking(&self, _: &str, path: &str) -> Option<Tracking> {
        let file = self.files.get(path)?;
        Some(match (file.is_tracked?, file.is_ignored) {
            (true, _) => Tracking::Tracked,
            (false, true) => Tracking::Ignored,
            (false, false) => Tracking::Untracked,
        })
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.bundle.variables.get(name).or_else(|| self.bundle.env_file_variables.get(name)).cloned()
    }
}

//! Gives the loader of Compose files access to this machine's files and environment variables.

mod git;
pub(crate) mod repository;

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};

use anyhow::Context;
use skep_compose::{Entry, FileError, Files, Kind, Node, Options, Tracking};

use self::git::Checkout;
use crate::system;

#[derive(Default)]
pub(crate) struct Disk {
    /// Standard input and pipes by their paths. They can be read only once.
    streams: RefCell<BTreeMap<String, Result<Vec<u8>, FileError>>>,
    checkout: OnceCell<Option<Checkout>>,
}

fn file_error(error: io::Error) -> FileError {
    match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => FileError::Missing,
        kind if error.raw_os_error().is_some() => FileError::Other(kind.to_string()),
        _ => FileError::Other(error.to_string()),
    }
}

fn text(name: std::ffi::OsString) -> Result<String, FileError> {
    name.into_string()
        .map(|name| system::to_slashes(&name))
        .map_err(|name| FileError::Other(format!("the name {name:?} is not UTF-8")))
}

fn read_within(reader: &mut dyn Read, limit: u64) -> Result<Vec<u8>, FileError> {
    let mut bytes = Vec::new();
    reader.take(limit.saturating_add(1)).read_to_end(&mut bytes).map_err(file_error)?;
    if bytes.len() as u64 > limit { Err(FileError::TooLarge) } else { Ok(bytes) }
}

impl Files for Disk {
    fn read(&self, path: &str, limit: u64) -> Result<Vec<u8>, FileError> {
        let read = || match path {
            "-" => read_within(&mut io::stdin(), limit),
            _ => read_within(&mut File::open(system::to_native(path)).map_err(file_error)?, limit),
        };
        if path != "-" && !path.starts_with("/dev/") && system::to_native(path).is_file() {
            return read();
        }
        self.streams.borrow_mut().entry(path.to_owned()).or_insert_with(read).clone()
    }

    fn entry(&self, path: &str) -> Result<Entry, FileError> {
        let metadata = fs::symlink_metadata(system::to_native(path)).map_err(file_error)?;
        let kind = match metadata.file_type() {
            kind if kind.is_file() => Kind::File,
            kind if kind.is_dir() => Kind::Folder,
            kind if kind.is_symlink() => {
                Kind::Link(text(fs::read_link(system::to_native(path)).map_err(file_error)?.into())?)
            }
            _ => Kind::Other,
        };
        Ok(Entry { kind, mode: system::mode(&metadata), size: metadata.len() })
    }

    fn list(&self, path: &str) -> Result<Vec<String>, FileError> {
        let mut names = Vec::new();
        for entry in fs::read_dir(system::to_native(path)).map_err(file_error)? {
            names.push(text(entry.map_err(file_error)?.file_name())?);
        }
        names.sort();
        Ok(names)
    }

    fn owner(&self, path: &str) -> (u32, u32) {
        fs::symlink_metadata(system::to_native(path)).map_or((0, 0), |file| system::owner(&file))
    }

    fn tracking(&self, project: &str, path: &str) -> Option<Tracking> {
        self.checkout.get_or_init(|| Checkout::of(project)).as_ref()?.tracking(path)
    }

    fn variable(&self, name: &str) -> Option<String> {
        if cfg!(windows) {
            match name {
                "HOME" => return text(std::env::home_dir()?.into()).ok(),
                "PWD" => return working_directory().ok(),
                "COMPOSE_PATH_SEPARATOR" if std::env::var_os(name).is_none() => return Some(";".to_owned()),
                _ => {}
            }
        }
        std::env::var_os(name).map(|value| value.to_string_lossy().into_owned())
    }
}

pub(crate) fn working_directory() -> anyhow::Result<String> {
    let folder = std::env::current_dir().context("cannot find the working directory")?;
    // Like Compose, prefer the shell's name of the folder: behind a link, it gives the project its name.
    let is_same = |named: &String| named.starts_with('/') && fs::canonicalize(named).is_ok_and(|real| real == folder);
    match std::env::var("PWD").ok().filter(is_same) {
        Some(named) => Ok(skep_compose::path::clean(&named)),
        None => Ok(text(folder.into()).context("cannot use the working directory")?),
    }
}

/// Returns the profiles that a project's services name.
pub(crate) fn profiles(file: Option<String>) -> anyhow::Result<BTreeSet<String>> {
    let files = Vec::from_iter(file);
    let options = Options { files, profiles: vec!["*".to_owned()], ..Options::in_folder(&working_directory()?) };
    let project = skep_compose::load(&Disk::default(), &options)?;
    Ok(project
        .services()
        .flat_map(|(_, service)| service.list("profiles"))
        .filter_map(Node::as_str)
        .map(str::to_owned)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_described_and_a_file_without_end_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| format!("{}/{name}", folder.path().display());
        fs::write(path("b"), "text").unwrap();
        std::os::unix::fs::symlink("b", path("a")).unwrap();
        let disk = Disk::default();
        assert_eq!(disk.list(&path("")).unwrap(), ["a", "b"]);
        assert_eq!(disk.entry(&path("a")).unwrap().kind, Kind::Link("b".to_owned()));
        assert_eq!(disk.read(&path("a"), 4).unwrap(), b"text");
        assert_eq!(disk.read("/dev/zero", 4), Err(FileError::TooLarge));
        assert_eq!(disk.entry(&path("b/c")), Err(FileError::Missing));
        assert_eq!(disk.read(&path(""), 4), Err(FileError::Other("is a directory".to_owned())));
    }
}

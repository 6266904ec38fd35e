//! The interface to the files on a backup target, which is a folder, an S3 bucket or an SFTP server. Paths are relative
//! to the target, with `/` between their parts.

mod folder;
mod http;
mod patience;
mod remote;
mod s3;
mod sftp;
mod ssh;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use skep_model::data::backup::{LATER_PREFIX, Target, check_word};

pub(crate) use self::patience::Patience;
use crate::error::{Error, Result};
use crate::watch::Watch;

/// Folder of a repository for files that are being written. restic ignores it.
pub(crate) const DRAFTS: &str = "tmp";

pub(crate) struct Entry {
    /// The last part of the path.
    pub(crate) name: String,
    pub(crate) size: u64,
    /// Time of its writing by the target's own clock, in seconds since 1970.
    pub(crate) written: Option<i64>,
}

pub(crate) trait Store: Send + Sync {
    /// Returns the names of the folders in `parent`, which is empty for the target itself. A missing folder is empty.
    fn folders(&self, parent: &str) -> Result<Vec<String>>;

    /// Returns the files in a folder and in its subfolders. A missing folder is empty.
    fn files(&self, folder: &str) -> Result<Vec<Entry>>;

    /// Returns a file or a part of it, or `None` if it does not exist. The part is shorter if the file ends early.
    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>>;

    /// Writes a file durably, and whole or not at all. Missing folders are created, but never the target's own.
    fn write(&self, path: &str, parts: &[Bytes]) -> Result<()>;

    /// Removes a file, if it exists.
    fn remove(&self, path: &str) -> Result<()>;

    /// Like `remove`, but does not wait for the end of an outage.
    fn try_to_remove(&self, path: &str) -> Result<()> {
        self.remove(path)
    }

    /// Removes a folder if it is empty. One that stays does no harm, and a bucket has none.
    fn remove_if_empty(&self, _folder: &str) {}

    /// Whether it holds a connection open, and is useless once that breaks.
    fn is_one_connection(&self) -> bool {
        false
    }

    /// An idle store holds no connection between its requests, since a server may allow only a few.
    fn set_idle(&self, _is_idle: bool) {}
}

/// Connects to a target, and fails if it does not exist.
pub(crate) fn connect(target: &Target, patience: Patience, watch: &Watch) -> Result<Arc<dyn Store>> {
    target.validate()?;
    let connect: remote::Connect = match target.clone() {
        Target::Folder(path) => return Ok(Arc::new(folder::Folder::open(path.as_ref())?)),
        Target::S3(target) => Box::new(move || Ok(Arc::new(s3::Bucket::connect(&target)?))),
        Target::Sftp(target) => Box::new(move || Ok(Arc::new(sftp::Sftp::connect(&target)?))),
    };
    Ok(Arc::new(remote::Remote::open(connect, patience, watch)?))
}

/// Returns the names of the volumes that have a repository.
pub(crate) fn repositories(store: &dyn Store) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for name in store.folders("")? {
        if check_repository_name(&name).is_ok() && has_repository(store, &name)? {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

pub(crate) fn has_repository(store: &dyn Store, name: &str) -> Result<bool> {
    if has_config(store, name)? {
        return Ok(true);
    }
    for folder in later_folders(store, name)? {
        if has_config(store, &folder)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the folders of the repositories that a volume has got after changes of the key.
pub(crate) fn later_folders(store: &dyn Store, name: &str) -> Result<Vec<String>> {
    let later = store.folders(name)?.into_iter().filter(|folder| folder.starts_with(LATER_PREFIX));
    Ok(later.map(|folder| format!("{name}/{folder}")).collect())
}

pub(crate) fn has_config(store: &dyn Store, folder: &str) -> Result<bool> {
    Ok(store.read(&format!("{folder}/config"), None)?.is_some())
}

pub(crate) fn check_repository_name(name: &str) -> Result<()> {
    Ok(check_word("volume name", name, "._-@")?)
}

/// Returns a new path to write a file to, before it is renamed to `path`.
fn draft_of(path: &str) -> String {
    let is_in_later = path.split('/').nth(1).is_some_and(|part| part.starts_with(LATER_PREFIX));
    let repository = ancestors(path).nth(usize::from(is_in_later)).unwrap_or(path);
    format!("{repository}/{DRAFTS}/{:032x}", rand::random::<u128>())
}

/// Returns the folders on the way to a file, outermost first.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(|(end, _)| &path[..end])
}

/// Returns a runtime for a client's connections. Any thread of the job may block on it.
fn runtime() -> Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().map_err(Error::internal)
}

//! Reads a catalogue of templates on a manager, from a git repository or from a folder of the host.
//!
//! Each use asks the repository for its commit. The last catalogue from git stays in memory, so it is fetched again
//! only when the commit has changed. A folder is read for each use, by one request at a time. Requests share one
//! catalogue while the folder is unchanged, so that its templates are in memory and are converted only once.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use skep_catalogue::Catalogue;
use skep_compose::{Entry, FileError, Files, Kind, path};
use skep_model::admin::access::Role;
use skep_model::deploys::stack::git::{GitAddress, GitDeployRequest};
use skep_node::NodeError;
use skep_os::blocking;
use tokio::sync::Mutex;

use crate::commit::{Commit, ROOT};
use crate::git::Remote;

#[derive(Default)]
pub(crate) struct Catalogues {
    last: Mutex<Option<FetchedCatalogue>>,
    last_of_folder: Arc<Mutex<Option<Arc<Catalogue>>>>,
}

struct FetchedCatalogue {
    source: String,
    commit: String,
    catalogue: Arc<Catalogue>,
}

impl Catalogues {
    pub(crate) async fn read(&self, git_folder: &Path, source: &str) -> Result<Arc<Catalogue>, NodeError> {
        let source = source.to_owned();
        if source.starts_with('/') {
            return self.read_folder(source).await.map_err(NodeError::BadRequest);
        }
        let address = GitAddress::parse(&source).map_err(|invalid| NodeError::BadRequest(invalid.0))?;
        let unreadable =
            |error: NodeError| NodeError::BadRequest(format!("cannot read the catalogue {source}: {error}"));
        let root = path::join(ROOT, &address.path);
        let requested = GitDeployRequest { address, ..GitDeployRequest::default() };
        // The lock also keeps it to one fetch at a time.
        let mut last = self.last.lock().await;
        let remote = Remote::open(git_folder, &Role::Admin, &requested).await.map_err(unreadable)?;
        let head = remote.head().await.map_err(|error| unreadable(error.into()))?;
        if let Some(last) = last.as_ref().filter(|last| last.source == source && last.commit == head.commit) {
            return Ok(last.catalogue.clone());
        }
        let commit = Commit::fetch(remote, &head).await.map_err(|error| unreadable(error.into()))?;
        let read = blocking(move || {
            let catalogue = Arc::new(Catalogue::read(&commit, &root, &source)?);
            Ok(FetchedCatalogue { source, commit: commit.hash.clone(), catalogue })
        });
        Ok(last.insert(read.await.map_err(NodeError::BadRequest)?).catalogue.clone())
    }

    async fn read_folder(&self, folder: String) -> Result<Arc<Catalogue>, String> {
        // The thread owns the lock, because it goes on reading if the request is cancelled.
        let mut last = self.last_of_folder.clone().lock_owned().await;
        blocking(move || {
            let read = Arc::new(Catalogue::read(&HostFiles, &folder, &folder)?);
            let unchanged = last.take().filter(|known| *known == read);
            Ok(last.insert(unchanged.unwrap_or(read)).clone())
        })
        .await
    }
}

/// The host's files, without any variables.
struct HostFiles;

fn file_error(error: io::Error) -> FileError {
    match error.kind() {
        io::ErrorKind::NotFound => FileError::Missing,
        kind => FileError::Other(kind.to_string()),
    }
}

impl Files for HostFiles {
    fn read(&self, path: &str, limit: u64) -> Result<Vec<u8>, FileError> {
        let mut bytes = Vec::new();
        File::open(path).and_then(|file| file.take(limit + 1).read_to_end(&mut bytes)).map_err(file_error)?;
        if bytes.len() as u64 > limit { Err(FileError::TooLarge) } else { Ok(bytes) }
    }

    fn entry(&self, path: &str) -> Result<Entry, FileError> {
        let metadata = fs::symlink_metadata(path).map_err(file_error)?;
        let (kind, mode) = match metadata.file_type() {
            kind if kind.is_file() => (Kind::File, 0o644),
            kind if kind.is_dir() => (Kind::Folder, 0o755),
            // A catalogue follows no link, so it needs no link's target.
            _ => (Kind::Other, 0),
        };
        Ok(Entry { kind, mode, size: metadata.len() })
    }

    fn list(&self, path: &str) -> Result<Vec<String>, FileError> {
        let entries = fs::read_dir(path).map_err(file_error)?;
        let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let mut names = names.collect::<io::Result<Vec<_>>>().map_err(file_error)?;
        names.sort();
        Ok(names)
    }

    fn variable(&self, _: &str) -> Option<String> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_share_a_catalogue_until_its_folder_changes() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("blueprints")).unwrap();
        let catalogues = Catalogues::default();
        let read = || catalogues.read_folder(folder.path().display().to_string());
        let first = read().await.unwrap();
        assert!(Arc::ptr_eq(&first, &read().await.unwrap()));
        fs::create_dir(folder.path().join("blueprints/empty")).unwrap();
        assert_eq!(read().await.unwrap().list("").skipped.len(), 1);
    }
}

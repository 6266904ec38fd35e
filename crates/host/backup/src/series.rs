//! The *series* of a volume: all its restic repositories in one target (ADR 0056).
//!
//! A repository's master key follows from the password with which it was made, and cannot be changed. So the first
//! backup after a change of the recovery key begins another repository, in a folder inside the first one's. The present
//! password opens them all. Only the target says which exist.

use std::sync::Arc;

use rustic_core::FileType;
use skep_model::data::backup::{Credential, SWARM_STATE, later_folder};

use crate::backend::Backend;
use crate::error::{Error, ErrorKind, Result};
use crate::job::{Listing, Repository};
use crate::repository::Session;
use crate::store::{Store, check_repository_name, has_config, has_repository, later_folders};
use crate::watch::Watch;

/// At least one of its repositories is open.
#[derive(Default)]
pub(crate) struct Series {
    /// The repository that was made with the password. No other gets a backup.
    pub(crate) current: Option<Session>,
    pub(crate) earlier: Vec<Session>,
    /// The repositories that no password would open, each with the reason.
    pub(crate) damaged: Vec<(Backend, Error)>,
}

impl Series {
    pub(crate) fn open(store: &Arc<dyn Store>, repository: &Repository, watch: &Watch) -> Result<Self> {
        Self::find(store, repository, watch)?
            .ok_or_else(|| Error::new(ErrorKind::NoRepository, "the target has no repository of this name"))
    }

    /// Returns `None` if the volume has no repository. A password that opens only some is wrong: with an old key, a
    /// recovery would take old snapshots for the newest.
    pub(crate) fn find(store: &Arc<dyn Store>, repository: &Repository, watch: &Watch) -> Result<Option<Self>> {
        let Repository { name, password } = repository;
        check_repository_name(name)?;
        if password.expose().len() < 32 {
            return Err(Error::invalid("the password has fewer than 32 bytes: derive it from a recovery key"));
        }
        let mut series = Self::default();
        for folder in folders(&**store, name, std::slice::from_ref(password))? {
            let open = || Session::open(store.clone(), &folder, password, watch);
            // A change of the key may remove a key file that has just been listed, so damage must show twice.
            match open().or_else(|error| if error.kind == ErrorKind::Damaged { open() } else { Err(error) }) {
                Ok(Some(session)) if session.is_made_with(password) => {
                    series.earlier.extend(series.current.replace(session));
                }
                Ok(session) => series.earlier.extend(session),
                Err(error) if error.kind == ErrorKind::Damaged => {
                    series.damaged.push((Backend::new(store.clone(), &folder, watch), error));
                }
                Err(error) => return Err(error),
            }
        }
        if series.sessions().next().is_none() {
            return series.check_is_whole().map(|()| None);
        }
        Ok(Some(series))
    }

    /// Returns the repository that takes the next backup, and creates it if necessary. A volume's first one is created
    /// only beside the swarm's own, because a disk that is not mounted looks like an empty target.
    pub(crate) fn open_for_backup(store: &Arc<dyn Store>, repository: &Repository, watch: &Watch) -> Result<Session> {
        let Repository { name, password } = repository;
        let folder = match Self::find(store, repository, watch)? {
            Some(Self { current: Some(session), .. }) => return Ok(session),
            Some(_) => later_folder(name, password),
            None if has_repository(&**store, SWARM_STATE)? => name.clone(),
            None => {
                let reason =
                    format!("the target lacks the repository {SWARM_STATE}, which was created when it was set");
                return Err(Error::new(ErrorKind::NoRepository, reason));
            }
        };
        Session::create(store.clone(), &folder, password, watch)
    }

    pub(crate) fn sessions(&self) -> impl Iterator<Item = &Session> {
        self.earlier.iter().chain(&self.current)
    }

    pub(crate) fn check_is_whole(&self) -> Result<()> {
        self.damaged.first().map_or(Ok(()), |(_, error)| Err(error.clone()))
    }

    /// Joins what `list` returns for each repository. The snapshots of a damaged repository count as damaged.
    pub(crate) fn listing(&self, list: fn(&Session) -> Result<Listing>) -> Result<Listing> {
        let mut joined = Listing::default();
        for session in self.sessions() {
            let Listing { snapshots, damaged } = list(session)?;
            joined.snapshots.extend(snapshots);
            joined.damaged.extend(damaged);
        }
        for (backend, _) in &self.damaged {
            joined.damaged.extend(backend.ids(FileType::Snapshot)?.iter().map(|(id, _)| id.to_hex().to_string()));
        }
        joined.sort();
        Ok(joined)
    }

    /// Returns the repository of the only snapshot whose id begins with `prefix`.
    pub(crate) fn holder_of(&self, prefix: &str) -> Result<&Session> {
        let mut holders = Vec::new();
        for session in self.sessions() {
            holders.extend(session.snapshot_ids(prefix)?.iter().map(|_| session));
        }
        match holders[..] {
            [holder] => Ok(holder),
            [] => self.check_is_whole().and(Err(Error::not_one_snapshot(0, prefix))),
            _ => Err(Error::not_one_snapshot(holders.len(), prefix)),
        }
    }
}

/// Returns the folders in which a volume may have repositories. A target may list a new folder late, so those that
/// these passwords would begin are looked for, too.
pub(crate) fn folders(store: &dyn Store, name: &str, passwords: &[Credential]) -> Result<Vec<String>> {
    let mut folders = [vec![name.to_owned()], later_folders(store, name)?].concat();
    for expected in passwords.iter().map(|password| later_folder(name, password)) {
        if !folders.contains(&expected) && has_config(store, &expected)? {
            folders.push(expected);
        }
    }
    Ok(folders)
}

//! Opens or creates a restic backup repository, and reads its snapshots.

use std::sync::Arc;

use rustic_core::repofile::{MasterKey, SnapshotFile};
use rustic_core::{
    ConfigOptions, Credentials, FileType, Id, KeyOptions, OpenStatus, RepositoryBackends, RepositoryOptions,
    RusticResult,
};
use skep_model::data::backup::Credential;

use crate::backend::Backend;
use crate::cipher::{Cipher, derived_master, new_key, sha256};
use crate::error::{Error, ErrorKind, Result};
use crate::job::Listing;
use crate::snapshot;
use crate::store::Store;
use crate::watch::Watch;

/// restic's size of data packs. About six are in memory in a backup, and rustic_core's own begin at 32 MiB and grow.
const PACK_SIZE: &str = "16 MiB";

pub(crate) struct Session {
    pub(crate) backend: Arc<Backend>,
    pub(crate) cipher: Cipher,
    master: MasterKey,
}

impl Session {
    /// Returns `None` if the folder has no repository.
    pub(crate) fn open(
        store: Arc<dyn Store>,
        folder: &str,
        password: &Credential,
        watch: &Watch,
    ) -> Result<Option<Self>> {
        let backend = Arc::new(Backend::new(store, folder, watch));
        if backend.ids(FileType::Config)?.is_empty() {
            return match backend.ids(FileType::Index)?.is_empty() {
                true => Ok(None),
                false => Err(Error::damaged(format!("{folder}/config is missing"))),
            };
        }
        let opened = unopened(&backend)?.open(&Credentials::password(password.expose()));
        match Self::of(backend.clone(), opened) {
            Err(error) if error.kind == ErrorKind::WrongKey && !has_intact_key_file(&backend)? => {
                Err(Error::damaged(format!("{folder}/keys has no intact key file")))
            }
            other => other.map(Some),
        }
    }

    /// Opens the repository instead if another job has just created it.
    pub(crate) fn create(store: Arc<dyn Store>, folder: &str, password: &Credential, watch: &Watch) -> Result<Self> {
        if let Some(session) = Self::open(store.clone(), folder, password, watch)? {
            return match session.is_made_with(password) {
                true => Ok(session),
                false => Err(Error::damaged(format!("the repository {folder} was made with another key"))),
            };
        }
        let backend = Arc::new(Backend::new(store, folder, watch));
        let (master, key_file) = new_key(password.expose())?;
        backend.add(FileType::Key, key_file)?;
        let created = unopened(&backend)?.init(&Credentials::Masterkey(master), &KeyOptions::default(), &new_config());
        Self::of(backend, created)
    }

    fn of(backend: Arc<Backend>, opened: RusticResult<rustic_core::Repository<OpenStatus>>) -> Result<Self> {
        let master = opened.map_err(|error| backend.explain(&error))?.key();
        Ok(Self { backend, cipher: Cipher::of(&master)?, master })
    }

    /// Whether the master key follows from this password, so that no earlier password has led to it.
    pub(crate) fn is_made_with(&self, password: &Credential) -> bool {
        self.master.encrypt == derived_master(password.expose()).encrypt
    }

    pub(crate) fn master(&self) -> &MasterKey {
        &self.master
    }

    /// Returns a new handle of rustic_core. Loading the index consumes one.
    pub(crate) fn rustic(&self) -> Result<rustic_core::Repository<OpenStatus>> {
        self.checked(unopened(&self.backend)?.open(&Credentials::Masterkey(self.master.clone())))
    }

    /// Converts a result of rustic_core.
    pub(crate) fn checked<T>(&self, result: RusticResult<T>) -> Result<T> {
        result.map_err(|error| self.backend.explain(&error))
    }

    pub(crate) fn snapshots(&self) -> Result<Listing> {
        let mut snapshots = Vec::new();
        let mut damaged = Vec::new();
        for (id, _) in self.backend.ids(FileType::Snapshot)? {
            self.backend.watch.step()?;
            // A snapshot that another job has forgotten since the listing is not damaged.
            let Some(sealed) = self.backend.store.read(&self.backend.path(FileType::Snapshot, &id), None)? else {
                continue;
            };
            match self.decode(id, &sealed) {
                Some(file) => snapshots.push(snapshot::read(&file)),
                None => damaged.push(id.to_hex().to_string()),
            }
        }
        let mut listing = Listing { snapshots, damaged };
        listing.sort();
        Ok(listing)
    }

    /// Returns the ids that begin with `prefix`.
    pub(crate) fn snapshot_ids(&self, prefix: &str) -> Result<Vec<Id>> {
        // A target may list a new snapshot late, and a whole id needs no listing.
        if let Ok(id) = prefix.parse::<Id>() {
            return Ok(Vec::from_iter(self.backend.read(FileType::Snapshot, &id, None)?.map(|_| id)));
        }
        let ids = self.backend.ids(FileType::Snapshot)?.into_iter().map(|(id, _)| id);
        Ok(ids.filter(|id| !prefix.is_empty() && id.to_hex().starts_with(prefix)).collect())
    }

    /// Returns the only snapshot whose id begins with `prefix`.
    pub(crate) fn snapshot(&self, prefix: &str) -> Result<SnapshotFile> {
        let not_one = |count| Error::not_one_snapshot(count, prefix);
        let ids = self.snapshot_ids(prefix)?;
        let [id] = ids[..] else { return Err(not_one(ids.len())) };
        let sealed = self.backend.read(FileType::Snapshot, &id, None)?.ok_or_else(|| not_one(0))?;
        self.decode(id, &sealed).ok_or_else(|| Error::damaged(format!("snapshot {id} cannot be decrypted")))
    }

    fn decode(&self, id: Id, sealed: &[u8]) -> Option<SnapshotFile> {
        let file: SnapshotFile = serde_json::from_slice(&self.cipher.open_json(sealed)?).ok()?;
        Some(SnapshotFile { id: id.into(), ..file })
    }
}

/// A file's name is its hash.
fn has_intact_key_file(backend: &Backend) -> Result<bool> {
    for (id, _) in backend.ids(FileType::Key)? {
        if backend.read(FileType::Key, &id, None)?.is_some_and(|content| Id::new(sha256(&content)) == id) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn unopened(backend: &Arc<Backend>) -> Result<rustic_core::Repository<()>> {
    let options = RepositoryOptions::default().no_cache(true);
    let backends = RepositoryBackends::new(backend.clone(), None);
    let repository = rustic_core::Repository::new_with_progress(&options, &backends, backend.watch.clone());
    repository.map_err(|error| backend.explain(&error))
}

fn new_config() -> ConfigOptions {
    let mut config = ConfigOptions::default();
    config.set_datapack_size = PACK_SIZE.parse().ok();
    config.set_datapack_growfactor = Some(0);
    config.set_treepack_growfactor = Some(0);
    config
}

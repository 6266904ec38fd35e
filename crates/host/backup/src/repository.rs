//! Opens or creates a restic backup repository, and reads its snapshots.

use std::sync::Arc;

use rustic_core::repofile::{MasterKey, SnapshotFile};
use rustic_core::{
    ConfigOptions, Credentials, FileType, Id, KeyOptions, OpenStatus, RepositoryBackends, RepositoryOptions,
    RusticResult,
};
use skep_model::data::backup::SWARM_STATE;

use crate::backend::Backend;
use crate::cipher::{Cipher, new_key};
use crate::error::{Error, ErrorKind, Result};
use crate::job::{Listing, Repository};
use crate::snapshot;
use crate::store::{Store, check_repository_name, has_repository};
use crate::watch::Watch;

/// restic's size of data packs. About six are in memory in a backup, and rustic_core's own begin at 32 MiB and grow.
const PACK_SIZE: &str = "16 MiB";

pub(crate) struct Session {
    pub(crate) backend: Arc<Backend>,
    pub(crate) cipher: Cipher,
    master: MasterKey,
}

impl Session {
    pub(crate) fn open(store: Arc<dyn Store>, repository: &Repository, watch: &Watch) -> Result<Self> {
        Self::open_or_create(store, repository, watch, &|_| {
            Err(Error::new(ErrorKind::NoRepository, "the target has no repository of this name"))
        })
    }

    /// Creates a missing repository only beside the swarm's own. A disk that is not mounted looks like an empty target.
    pub(crate) fn open_for_backup(store: Arc<dyn Store>, repository: &Repository, watch: &Watch) -> Result<Self> {
        Self::open_or_create(store, repository, watch, &|store| match has_repository(store, SWARM_STATE)? {
            true => Ok(()),
            false => Err(Error::new(
                ErrorKind::NoRepository,
                format!("the target lacks the repository {SWARM_STATE}, which was created when it was set"),
            )),
        })
    }

    /// `allow_creation` is called if the repository is missing.
    pub(crate) fn open_or_create(
        store: Arc<dyn Store>,
        repository: &Repository,
        watch: &Watch,
        allow_creation: &dyn Fn(&dyn Store) -> Result<()>,
    ) -> Result<Self> {
        check_repository_name(&repository.name)?;
        if repository.password.expose().len() < 32 {
            return Err(Error::invalid("the password has fewer than 32 bytes: derive it from a recovery key"));
        }
        let backend = Arc::new(Backend::new(store, &repository.name, watch));
        let closed = unopened(&backend)?;
        let opened = if !backend.ids(FileType::Config)?.is_empty() {
            closed.open(&Credentials::password(repository.password.expose()))
        } else if !backend.ids(FileType::Index)?.is_empty() {
            return Err(Error::damaged(format!("{}/config is missing", repository.name)));
        } else {
            allow_creation(&*backend.store)?;
            let (master, key_file) = new_key(repository.password.expose())?;
            backend.add(FileType::Key, key_file)?;
            closed.init(&Credentials::Masterkey(master), &KeyOptions::default(), &new_config())
        };
        let master = opened.map_err(|error| backend.explain(&error))?.key();
        Ok(Self { backend, cipher: Cipher::of(&master)?, master })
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
        snapshots.sort_by(|a, b| (a.moment, &a.id).cmp(&(b.moment, &b.id)));
        damaged.sort();
        Ok(Listing { snapshots, damaged })
    }

    /// Returns the only snapshot whose id begins with `prefix`.
    pub(crate) fn snapshot(&self, prefix: &str) -> Result<SnapshotFile> {
        let not_one = |count| Error::new(ErrorKind::NoSnapshot, format!("{count} snapshots have the id {prefix:?}"));
        // A target may list a new snapshot late, and a whole id needs no listing.
        let id = match prefix.parse::<Id>() {
            Ok(id) => id,
            Err(_) => {
                let mut ids = self.backend.ids(FileType::Snapshot)?;
                ids.retain(|(id, _)| !prefix.is_empty() && id.to_hex().starts_with(prefix));
                let [(id, _)] = ids[..] else { return Err(not_one(ids.len())) };
                id
            }
        };
        let sealed = self.backend.read(FileType::Snapshot, &id, None)?.ok_or_else(|| not_one(0))?;
        self.decode(id, &sealed).ok_or_else(|| Error::damaged(format!("snapshot {id} cannot be decrypted")))
    }

    fn decode(&self, id: Id, sealed: &[u8]) -> Option<SnapshotFile> {
        let file: SnapshotFile = serde_json::from_slice(&self.cipher.open_json(sealed)?).ok()?;
        Some(SnapshotFile { id: id.into(), ..file })
    }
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

//! Short requests to a backup target, for which a user waits: testing the target, listing its snapshots and files, and
//! fetching one file.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use skep_access::{Listing, TargetContent};
use skep_backup::{Action, ErrorKind, Job, Outcome, Repository};
use skep_cluster::{NodeError, Result};
use skep_engine::Engine;
use skep_model::data::backup::{BackupTarget, RecoveryKey, SWARM_STATE, SWARM_STATE_FILE, Snapshot, Target};
use skep_model::error::sentence;
use skep_model::monitoring::overview::SnapshotFile;
use skep_os::blocking;
use tokio::io::AsyncReadExt;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::process::UNEXPECTED;
use crate::backup::BackupKey;

/// Processes that answer queries at once. They have turns of their own, so that no query waits for a long backup.
const TURNS: usize = 4;
/// Time limit of a query, with its wait for a turn.
const QUERY_TIME: Duration = Duration::from_secs(60);
const FETCH_TIME: Duration = Duration::from_mins(10);
const PAUSE_FOR_LOCK: Duration = Duration::from_secs(2);
/// Limit of the swarm's state, which is held in memory. An uploaded backup file has the same.
const MAX_STATE_BYTES: u64 = 1 << 30;

type Repositories = BTreeMap<String, skep_backup::Result<skep_backup::Listing>>;

pub(crate) struct Queries {
    engine: Engine,
    turns: Semaphore,
}

impl Queries {
    pub(super) fn new(engine: Engine) -> Self {
        Self { engine, turns: Semaphore::new(TURNS) }
    }

    pub(crate) async fn probe(&self, target: Target, key: &RecoveryKey) -> Result<TargetContent> {
        match self.ask(target, Action::Init { repository: Repository::new(key, SWARM_STATE) }, QUERY_TIME).await {
            Ok(Outcome::Initialized { was_created: true }) => Ok(TargetContent::New),
            Ok(Outcome::Initialized { was_created: false }) => Ok(TargetContent::HasBackups),
            Ok(_) => Err(NodeError::Internal(UNEXPECTED.to_owned())),
            Err(error) if error.kind == ErrorKind::WrongKey => Ok(TargetContent::HasOtherKey),
            Err(error) => Err(node_error(error)),
        }
    }

    /// Adds the key `new` to the target, or else removes all keys but the present one. Returns sentences on the
    /// repositories that other keys still open.
    pub(crate) async fn change_key(&self, present: &BackupTarget, new: Option<&RecoveryKey>) -> Result<Vec<String>> {
        let action = match new {
            Some(new) => Action::AddKey { old: present.key.clone(), new: new.clone() },
            None => Action::RemoveOtherKeys { key: present.key.clone() },
        };
        match self.ask(present.target.clone(), action, FETCH_TIME).await.map_err(node_error)? {
            Outcome::KeyChanged { problems } => Ok(problems),
            _ => Err(NodeError::Internal(UNEXPECTED.to_owned())),
        }
    }

    pub(crate) async fn catalog(&self, target: Target, key: RecoveryKey, names: Vec<String>) -> Result<Vec<Listing>> {
        let found = self.repositories(target.clone(), key.clone(), names).await?;
        // A disk that is not mounted must not look like a target without backups.
        if found.values().all(is_missing) {
            self.snapshots_of_state(target, key).await?;
        }
        Ok(found.into_iter().map(|(name, result)| listing(name, result)).collect())
    }

    pub(crate) async fn browse(
        &self,
        target: Target,
        repository: Repository,
        snapshot: String,
        path: String,
    ) -> Result<Vec<SnapshotFile>> {
        match self.ask(target, Action::Browse { repository, snapshot, path }, QUERY_TIME).await.map_err(node_error)? {
            Outcome::Entries(entries) => Ok(entries),
            _ => Err(NodeError::Internal(UNEXPECTED.to_owned())),
        }
    }

    /// Returns a regular file of a snapshot. It has no name on this host any more.
    pub(crate) async fn fetch(
        &self,
        target: Target,
        repository: Repository,
        snapshot: String,
        path: &str,
    ) -> Result<File> {
        let store = self.engine.volumes().clone();
        let scratch = blocking(move || store.scratch_folder()).await;
        let scratch = scratch.map_err(|error| NodeError::Internal(sentence(&error)))?;
        let action = Action::Extract { repository, snapshot, path: path.to_owned(), folder: scratch.data() };
        self.ask(target, action, FETCH_TIME).await.map_err(node_error)?;
        // A link could lead anywhere, since the snapshot may be anybody's.
        let file = scratch.data().canonicalize().map_err(NodeError::file("find", scratch.path()))?.join(path);
        if !file.is_file() || !file.canonicalize().is_ok_and(|real| real == file) {
            return Err(NodeError::BadRequest(format!("{path} is no regular file in the snapshot")));
        }
        File::open(&file).map_err(NodeError::file("read", &file))
    }

    pub(crate) async fn fetch_state(
        &self,
        target: Target,
        key: &RecoveryKey,
        snapshot: &Snapshot,
    ) -> Result<(Vec<u8>, BackupKey)> {
        let repository = Repository::new(key, SWARM_STATE);
        let file = self.fetch(target.clone(), repository, snapshot.id.clone(), SWARM_STATE_FILE).await?;
        let mut state = Vec::new();
        let read = tokio::fs::File::from(file).take(MAX_STATE_BYTES).read_to_end(&mut state).await;
        read.map_err(NodeError::file("read", Path::new(SWARM_STATE_FILE)))?;
        let former = self.ask(target, Action::FormerKeys { key: key.clone() }, QUERY_TIME).await;
        let Outcome::FormerKeys(former) = former.map_err(node_error)? else {
            return Err(NodeError::Internal(UNEXPECTED.to_owned()));
        };
        // A state is sealed once more, with the key of its time.
        let seal_of = |key: &RecoveryKey| BackupKey {
            passphrase: key.restic_password(SWARM_STATE).expose().to_owned(),
            ..BackupKey::default()
        };
        let present = seal_of(key);
        Ok(blocking(move || {
            let earlier = former.iter().map(seal_of).find(|seal| crate::backup::open(&state, seal).is_ok());
            (state, earlier.unwrap_or(present))
        })
        .await)
    }

    async fn snapshots_of_state(&self, target: Target, key: RecoveryKey) -> Result<Vec<Snapshot>> {
        let mut found = self.repositories(target, key, vec![SWARM_STATE.to_owned()]).await?;
        let state = found.remove(SWARM_STATE).ok_or_else(|| NodeError::Internal(UNEXPECTED.to_owned()))?;
        state.map(|listing| listing.snapshots).map_err(node_error)
    }

    async fn repositories(&self, target: Target, key: RecoveryKey, names: Vec<String>) -> Result<Repositories> {
        match self.ask(target, Action::Catalog { key, names }, FETCH_TIME).await.map_err(node_error)? {
            Outcome::Catalog { repositories } => Ok(repositories),
            _ => Err(NodeError::Internal(UNEXPECTED.to_owned())),
        }
    }

    /// The process is cancelled after `limit`, and if the caller goes away. It is repeated while a prune is in its way.
    async fn ask(&self, target: Target, action: Action, limit: Duration) -> skep_backup::Result<Outcome> {
        let message = format!("{target} did not answer within {} s: check that this host reaches it", limit.as_secs());
        let mut last_error = skep_backup::Error { kind: ErrorKind::Unavailable, message };
        let job = Job { target, action };
        let answer = async {
            let _turn = self.turns.acquire().await;
            loop {
                match skep_backup::perform(&self.engine.config().supervisor_exe, &job).await {
                    Err(error) if error.kind == ErrorKind::Locked => last_error = error,
                    answer => return answer,
                }
                tokio::time::sleep(PAUSE_FOR_LOCK).await;
            }
        };
        timeout(limit, answer).await.unwrap_or(Err(last_error))
    }
}

fn listing(name: String, result: skep_backup::Result<skep_backup::Listing>) -> Listing {
    match result {
        Ok(skep_backup::Listing { snapshots, damaged }) => Listing { name, snapshots, damaged, problem: None },
        Err(error) if error.kind == ErrorKind::NoRepository => Listing { name, ..Listing::default() },
        Err(error) => Listing { name, problem: Some(error.message), ..Listing::default() },
    }
}

fn is_missing(result: &skep_backup::Result<skep_backup::Listing>) -> bool {
    result.as_ref().is_err_and(|error| error.kind == ErrorKind::NoRepository)
}

/// The user can mend all errors but those of skep or of this host.
fn node_error(error: skep_backup::Error) -> NodeError {
    match error.kind {
        ErrorKind::Internal | ErrorKind::Destination => NodeError::Internal(error.message),
        _ => NodeError::BadRequest(error.message),
    }
}

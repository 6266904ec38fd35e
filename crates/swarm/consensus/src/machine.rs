//! The Raft state machine: applies committed batches of changes to the store in order, passes each new state to the
//! store's readers, and takes snapshots.
//!
//! The store is in memory. After a restart, it is rebuilt from the newest snapshot and the log after it.

use std::io;
use std::sync::{Arc, OnceLock};

use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use skep_store::{Batch, CodecError, Format, Store};

use crate::error::Error;
use crate::feed::Published;
use crate::snapshot::SnapshotDir;
use crate::types::{Blob, LogId, Outcome, Snapshot, SnapshotData, SnapshotMeta, StoredMembership, Types};
use crate::work::Work;

pub(crate) type Raft = openraft::Raft<Types, Machine>;

pub(crate) struct Machine {
    state: State,
    published: Arc<Published>,
    snapshots: SnapshotDir,
    work: Work,
    /// The newest state format that this program reads.
    format: Format,
    /// Reason why consensus ended here: a newer release wrote something that this program cannot read.
    too_new: Arc<OnceLock<String>>,
}

/// The contents of a snapshot. Cheap to clone, because the store's tables are persistent maps.
#[derive(Clone, Default)]
struct State {
    store: Store,
    applied: Option<LogId>,
    membership: StoredMembership,
}

impl State {
    fn index(&self) -> u64 {
        self.applied.map_or(0, |id| id.index)
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }

    fn from_snapshot(meta: &SnapshotMeta, data: &SnapshotData, newest: Format) -> Result<Self, CodecError> {
        let store = Store::decode_up_to(&data.0, newest)?;
        Ok(Self { store, applied: meta.last_log_id, membership: meta.last_membership.clone() })
    }
}

impl Machine {
    /// Starts with the newest snapshot, or empty.
    pub(crate) async fn open(snapshots: SnapshotDir, work: Work, format: Format) -> Result<Self, Error> {
        let for_reading = snapshots.clone();
        let read = work.run(move || match for_reading.read()? {
            None => Ok(State::default()),
            Some(snapshot) => State::from_snapshot(&snapshot.meta, &snapshot.snapshot, format).map_err(|error| {
                let (path, what) = (for_reading.path().to_owned(), error.to_string());
                match error {
                    CodecError::TooNew { .. } => Error::TooNew { path, what },
                    _ => Error::Damaged { path, what },
                }
            }),
        });
        let state = read
            .await
            .map_err(|panic| Error::Damaged { path: snapshots.path().to_owned(), what: panic.to_string() })??;
        let published = Published::new(state.index(), state.store.view());
        Ok(Self { state, published, snapshots, work, format, too_new: Arc::default() })
    }

    pub(crate) fn published(&self) -> Arc<Published> {
        self.published.clone()
    }

    /// Returns the reason for the end of consensus here, if a newer release caused it.
    pub(crate) fn too_new(&self) -> Arc<OnceLock<String>> {
        self.too_new.clone()
    }

    /// Records that a newer release wrote `what`, and returns the error that ends consensus here.
    fn cannot_read(&self, what: &str, index: u64, error: &CodecError) -> io::Error {
        let why =
            format!("a newer release of skep wrote {what} {index} of the log ({error}): upgrade skep on this host");
        tracing::error!("{why}");
        self.too_new.get_or_init(|| why.clone());
        io::Error::other(why)
    }

    /// Applies an entry. An error ends consensus on this manager. The proposer could read the batch and applies it, so
    /// a program that cannot is older; if it skipped the entry, its state would differ from the others' for good. After
    /// an upgrade it continues from here.
    fn apply_batch(&mut self, id: LogId, payload: &Blob) -> Result<Outcome, io::Error> {
        let batch = Batch::decode_up_to(&payload.0, self.format)
            .map_err(|error| self.cannot_read("entry", id.index, &error))?;
        if batch.format() > self.state.store.read().format() {
            tracing::info!("state format {} is in use: managers of older releases cannot come back", batch.format());
        }
        Ok(match self.state.store.apply(id.index, id.leader_id.term, &batch) {
            Ok(events) => {
                self.published.applied(id.index, self.state.store.view(), events);
                Outcome::default()
            }
            Err(refused) => {
                tracing::debug!(index = id.index, reason = %refused, "batch refused");
                Outcome { refused: Some(refused) }
            }
        })
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.state.applied, self.state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let outcome = match entry.payload {
                EntryPayload::Blank => Outcome::default(),
                EntryPayload::Normal(payload) => self.apply_batch(entry.log_id, &payload)?,
                EntryPayload::Membership(membership) => {
                    self.state.membership = StoredMembership::new(Some(entry.log_id), membership);
                    Outcome::default()
                }
            };
            self.state.applied = Some(entry.log_id);
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { state: self.state.clone(), snapshots: self.snapshots.clone(), work: self.work.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> Result<(), io::Error> {
        let (snapshots, meta, format) = (self.snapshots.clone(), meta.clone(), self.format);
        let index = meta.last_log_id.map_or(0, |id| id.index);
        let installed = self.work.run(move || {
            let state = match State::from_snapshot(&meta, &data, format) {
                Ok(state) => state,
                Err(error) => return Ok(Err(error)),
            };
            snapshots.write(&meta, &data.0).map_err(io::Error::other)?;
            Ok::<_, io::Error>(Ok(state))
        });
        let state = installed.await.map_err(io::Error::other)??;
        self.state = state.map_err(|error| self.cannot_read("snapshot", index, &error))?;
        self.published.replaced(self.state.index(), self.state.store.view());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let snapshots = self.snapshots.clone();
        let read = self.work.run(move || snapshots.read()).await;
        read.map_err(io::Error::other)?.map_err(io::Error::other)
    }
}

/// A copy of the state, written as a snapshot while entries are still being applied.
pub(crate) struct Builder {
    state: State,
    snapshots: SnapshotDir,
    work: Work,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let (state, snapshots) = (self.state.clone(), self.snapshots.clone());
        let built = self.work.run(move || {
            let (meta, data) = (state.meta(), SnapshotData(state.store.encode().map_err(io::Error::other)?.into()));
            snapshots.write(&meta, &data.0).map_err(io::Error::other)?;
            tracing::info!(index = state.index(), bytes = data.0.len(), "snapshot written");
            Ok(Snapshot { meta, snapshot: data })
        });
        built.await.map_err(io::Error::other)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::types::EntryTerm;

    #[tokio::test]
    async fn what_a_newer_program_wrote_is_not_passed_over() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config::new(dir.path(), 1, "127.0.0.1:1", [0; 32]);
        let mut machine =
            Machine::open(SnapshotDir::open(&config).unwrap(), Work::of(&config), config.format).await.unwrap();
        let at = LogId { leader_id: EntryTerm::new(1), index: 1 };
        let known = Batch::new(skep_model::Timestamp::ZERO, Vec::new()).encode().unwrap();
        let newer_format = [&[Format::NEWEST.0 + 1], &known[1..]].concat();
        // MessagePack of `{"changes": ["Unheard"]}`.
        let newer_change = [&known[..1], b"\x81\xa7changes\x91\xa7Unheard"].concat();
        for bytes in [newer_format, newer_change] {
            let error = machine.apply_batch(at, &Blob(bytes.into())).unwrap_err();
            assert!(error.to_string().contains("upgrade skep on this host"), "{error}");
        }
        assert!(machine.apply_batch(at, &Blob(known.into())).is_ok());

        let newer = Batch::default().needing(Format(2));
        machine.state.store.apply(2, 1, &newer).unwrap();
        machine.snapshots.write(&machine.state.meta(), &machine.state.store.encode().unwrap()).unwrap();
        let open = async |format| Machine::open(SnapshotDir::open(&config).unwrap(), Work::of(&config), format).await;
        assert!(open(Format(2)).await.is_ok());
        let Err(error) = open(Format(1)).await else { panic!("a newer snapshot was read") };
        assert!(matches!(error, Error::TooNew { .. }), "{error}");
    }
}

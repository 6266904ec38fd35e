//! Runs one backup job. `rustic_core` stores the data first, and the snapshot file is written last, only if nothing has
//! failed.

use std::sync::Arc;

use rustic_core::FileType;
use rustic_core::repofile::SnapshotId;
use skep_model::Timestamp;
use skep_model::data::backup::{Consistency, check_word};

use crate::archive::{Parent, Pass, archive};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::input::Input;
use crate::job::{Backup, Event, Outcome, Phase, Progress, Repository, Source};
use crate::lock::{Access, Lock};
use crate::repository::Session;
use crate::scratch::Scratch;
use crate::series::Series;
use crate::snapshot::{self, Archived, DATA_FOLDER};
use crate::store::Store;
use crate::volume::Volume;
use crate::walk::Scope;
use crate::{hook, paused};

pub(crate) fn save(
    store: Arc<dyn Store>,
    repository: &Repository,
    backup: &Backup,
    input: Input,
    context: &Context,
) -> Result<Outcome> {
    snapshot::check_details(&backup.details)?;
    let writer = Writer { store, repository, backup, context };
    match &backup.source {
        Source::Paused { folder, scratch } => {
            let volume = Volume::open(folder, Scope::of(&backup.details, folder), &context.watch)?;
            let scratch = Scratch::beside(folder, scratch)?;
            let save = |session: &Session| paused::save(session, volume, scratch, input, context);
            writer.write(Consistency::Paused, Box::new(save))
        }
        Source::Live { folder, moment } => {
            snapshot::check_moment(*moment)?;
            let volume = Volume::open(folder, Scope::of(&backup.details, folder), &context.watch)?;
            let save = |session: &Session| Ok((context.in_background(|| save_live(session, volume))?, *moment));
            // Nothing writes to data that is set aside.
            let consistency = if backup.details.is_set_aside { Consistency::Paused } else { Consistency::Live };
            writer.write(consistency, Box::new(save))
        }
        Source::Hook { file_name, moment } => {
            snapshot::check_moment(*moment)?;
            check_word("file name", file_name, "._-")?;
            let save = |session: &Session| {
                // The daemon starts the hook when the repository is open.
                let saving = Progress { phase: Phase::Saving, ..Progress::default() };
                context.watch.update(|progress| *progress = saving);
                context.announce(Event::Progress(saving));
                Ok((context.in_background(|| hook::save(session, file_name, *moment, input))?, *moment))
            };
            writer.write(Consistency::Hook, Box::new(save))
        }
    }
}

fn save_live(session: &Session, mut volume: Volume) -> Result<Archived> {
    volume.sync()?;
    let items = Box::new(volume.live_items().map(|live| live.map(|(_, item)| item)));
    let count = Box::new(volume.counter());
    archive(session, Pass { phase: Phase::Saving, top: DATA_FOLDER, parent: Parent::Newest, items, count })
}

/// Stores a backup's data, and returns it with its moment.
type Saver<'a> = Box<dyn FnOnce(&Session) -> Result<(Archived, Timestamp)> + 'a>;

struct Writer<'a> {
    store: Arc<dyn Store>,
    repository: &'a Repository,
    backup: &'a Backup,
    context: &'a Context,
}

impl Writer<'_> {
    fn write(self, consistency: Consistency, save_data: Saver) -> Result<Outcome> {
        let watch = &self.context.watch;
        let session = Series::open_for_backup(&self.store, self.repository, watch)?;
        let lock = Lock::take(&session, Access::Shared)?;
        let saved = save_data(&session).and_then(|(archived, moment)| {
            let mut backup = self.backup.clone();
            // The leader knows only the last snapshot with a wrong time.
            if !backup.details.supersedes.is_empty() {
                let later = Series::open(&self.store, self.repository, watch)?
                    .listing(Session::snapshots)?
                    .snapshots
                    .into_iter()
                    .filter(|it| it.moment > moment && it.details.swarm == self.backup.details.swarm);
                backup.details.supersedes = later.map(|it| it.id).collect();
            }
            let mut file = snapshot::complete(archived, &backup, consistency, moment)?;
            lock.confirm()?;
            file.id = SnapshotId::default();
            let sealed = session.cipher.seal(&serde_json::to_vec(&file).map_err(Error::internal)?)?;
            file.id = session.backend.add(FileType::Snapshot, sealed)?.into();
            let added_bytes = file.summary.as_ref().map_or(0, |summary| summary.data_added_packed);
            Ok(Outcome::Saved { snapshot: snapshot::read(&file), added_bytes })
        });
        saved.map_err(|error| {
            let error = watch.fail(error);
            // The next prune removes the packs that stay.
            let _ = lock.confirm().and_then(|()| session.backend.abandon_packs());
            error
        })
    }
}

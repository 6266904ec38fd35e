//! Reads and writes a volume's files on this host when a user imports, exports or copies the volume. A manager asks
//! this host to do so, after the crate `access` has allowed the user's request.
//!
//! New files are first *staged*: they are written to a scratch folder, synced, and kept as a copy that no container can
//! reach. The leader then tells this host to put that copy in the volume's place, as it does after a restore.

mod moment;
mod reserve;

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use skep_engine::Engine;
use skep_engine::volume::{ScratchFolder, VolumeError, VolumeStore};
use skep_image::{BodyReader, BodyWriter, ByteStream, ImageError, decompress_archive};
use skep_model::Labels;
use skep_model::data::volume::Marker;
use skep_tarball::folder::{Survey, Tree, unpack};
use tokio::runtime::Handle;

use self::reserve::KeepingReserve;
use crate::boxed;

type Result<T> = std::result::Result<T, VolumeError>;

/// Time for which a volume that is to be renamed may still have writers. The tasks of a service that was just removed
/// are being stopped, and the default grace period is 10 s.
const STOP_TIME: Duration = Duration::from_secs(15);

/// A volume of this host to read at one moment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Source {
    pub name: String,
    pub marker: Option<Marker>,
    pub max_pause: Duration,
    /// True for a rename, after which further writes would be lost.
    pub is_given_up: bool,
}

/// The copy that new files become.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Stage {
    pub name: String,
    pub marker: Marker,
    /// They are added to those of this host's volume of that name.
    pub labels: Labels,
    /// True if the copy is to take that volume's place.
    pub is_swapped_in: bool,
    /// True if the files come from outside the swarm, so that their owners mean nothing here.
    #[serde(default)]
    pub is_import: bool,
}

/// Stages the files of a tar, which may be compressed.
#[boxed]
pub async fn stage_tar(engine: Engine, stage: Stage, tar: ByteStream) -> Result<()> {
    stage.check_swappable(&engine)?;
    let input = BodyReader::new(tar);
    on_thread(move || {
        let failed = |reason: String| VolumeError::Invalid(format!("the volume {} is unchanged: {reason}", stage.name));
        let scratch = engine.volumes().scratch_folder()?;
        let tar = decompress_archive(input).map_err(|error| failed(format!("cannot read the archive: {error}")))?;
        let mut tar = KeepingReserve::new(tar, scratch.path());
        unpack(&mut tar, &scratch.data()).map_err(|error| failed(error.to_string()))?;
        if stage.is_import {
            scratch.note_import()?;
        }
        skep_os::sync::tree(scratch.path()).map_err(|error| failed(format!("cannot sync the files: {error}")))?;
        stage.keep(&engine, &scratch)
    })
    .await
}

/// Stages the files of another volume of this host. `progress` gets the bytes that are done, and their total.
#[boxed]
pub async fn stage_copy(
    engine: Engine,
    source: Source,
    stage: Stage,
    progress: Box<dyn Fn(u64, u64) + Send>,
) -> Result<()> {
    stage.check_swappable(&engine)?;
    source.await_writers(&engine).await?;
    engine.volumes().await_usable(&source.name).await?;
    let runtime = Handle::current();
    on_thread(move || stage.keep(&engine, &source.copy(&engine, &runtime, &progress)?)).await
}

/// Returns the estimated size of a volume's tar, and the tar. A volume that has writers is copied first, so that their
/// freeze does not depend on the reader. Any other needs no room, and its tar breaks off if it changes.
#[boxed]
pub async fn read(engine: Engine, source: Source) -> Result<(u64, ByteStream)> {
    source.await_writers(&engine).await?;
    engine.volumes().await_usable(&source.name).await?;
    let (runtime, name) = (Handle::current(), source.name.clone());
    let (survey, copy) = on_thread(move || {
        let store = engine.volumes();
        let has_writers = !store.writers(&source.name).is_empty();
        let copy = if has_writers { Some(source.copy(&engine, &runtime, &|_, _| ())?) } else { None };
        let folder = copy.as_ref().map_or_else(|| source.folder(store), |copy| Ok(copy.data()))?;
        let survey = Tree::folder(&folder).and_then(Survey::of).map_err(|error| source.failed(&error.to_string()))?;
        Ok((survey, copy))
    })
    .await?;
    let (mut output, tar) = BodyWriter::channel();
    let bytes = survey.bytes;
    tokio::spawn(on_thread(move || {
        if let Err(error) = survey.pack(&mut output) {
            tracing::warn!(volume = name, %error, "the export of a volume broke off");
            output.fail(&ImageError::Invalid(error.to_string()));
        }
        drop(copy);
        Ok(())
    }));
    Ok((bytes, tar))
}

/// Runs work for which a stopping daemon does not wait. Its next start deletes the scratch folders.
async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let outcome = skep_os::in_background("volume-transfer", work).await;
    outcome.ok_or_else(|| VolumeError::Internal("the transfer's thread failed; see the daemon's log".to_owned()))?
}

impl Source {
    fn failed(&self, reason: &str) -> VolumeError {
        VolumeError::Conflict(format!("cannot copy the volume {}: {reason}", self.name))
    }

    /// Returns the volume's folder, if it is still the copy that the manager meant.
    fn folder(&self, store: &VolumeStore) -> Result<PathBuf> {
        store.check_open(&self.name)?;
        if store.marker(&self.name) != self.marker {
            return Err(self.failed("it was moved, removed or replaced meanwhile; try again"));
        }
        Ok(store.inspect(&self.name)?.mountpoint)
    }

    fn copy(&self, engine: &Engine, runtime: &Handle, progress: &dyn Fn(u64, u64)) -> Result<ScratchFolder> {
        let store = engine.volumes();
        let scratch = store.scratch_folder()?;
        let freezer = moment::Freezer::new(engine, runtime, &self.name, self.max_pause);
        moment::copy(&self.folder(store)?, &scratch.data(), freezer, progress)
            .map_err(|reason| self.failed(&reason))?;
        self.folder(store)?;
        self.check_writers(engine)?;
        Ok(scratch)
    }

    async fn await_writers(&self, engine: &Engine) -> Result<()> {
        let mut changes = engine.volumes().changes();
        let ended = async { while self.check_writers(engine).is_err() && changes.changed().await.is_ok() {} };
        let _ = tokio::time::timeout(STOP_TIME, ended).await;
        self.check_writers(engine)
    }

    fn check_writers(&self, engine: &Engine) -> Result<()> {
        match engine.volumes().writers(&self.name).iter().find_map(|id| engine.inspect(id).ok()) {
            Some(writer) if self.is_given_up => Err(in_use(&self.name, &writer.name)),
            Some(_) | None => Ok(()),
        }
    }
}

impl Stage {
    /// The leader stops only tasks for a swap. Any other container would keep them waiting.
    fn check_swappable(&self, engine: &Engine) -> Result<()> {
        if !self.is_swapped_in {
            return Ok(());
        }
        engine.volumes().check_can_be_swapped(&self.name)?;
        let running = engine.list(Default::default());
        let mut plain = running.iter().filter(|container| container.task.is_none());
        match plain.find(|container| container.mounts.iter().any(|mount| mount.name == self.name)) {
            Some(container) => Err(in_use(&self.name, &container.name)),
            None => Ok(()),
        }
    }

    fn keep(&self, engine: &Engine, synced: &ScratchFolder) -> Result<()> {
        self.check_swappable(engine)?;
        let store = engine.volumes();
        let mut labels = store.inspect(&self.name).map(|present| present.labels).unwrap_or_default();
        labels.extend(self.labels.clone());
        store.keep_aside(synced.path(), &self.name, &self.marker, labels, skep_os::clock::now())
    }
}

fn in_use(volume: &str, container: &str) -> VolumeError {
    VolumeError::Conflict(format!("the container {container} uses the volume {volume}; stop it, and try again"))
}

//! The context of one backup or restore job on this host, with the steps that all kinds of jobs share.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use skep_backup::Repository;
use skep_engine::Engine;
use skep_engine::container::{ContainerRecord, ListOptions};
use skep_engine::volume::{HostFolder, ScratchFolder};
use skep_model::Timestamp;
use skep_model::data::backup::{Details, Job, JobOrder, Target, volume_of};
use skep_model::data::volume::Marker;
use skep_model::error::sentence;
use skep_os::blocking;

use super::commands::SharedCommands;
use super::local::LocalSnapshots;
use super::process::Processes;
use crate::member::Member;

/// An error is for the user. The leader puts the node's name before it.
pub(super) type Result<T> = std::result::Result<T, String>;

pub(super) struct Work {
    pub(super) processes: Processes,
    /// A job that is being cancelled must not keep a stopped member's files open.
    pub(super) member: Weak<Member>,
    pub(super) engine: Engine,
    pub(super) hostname: String,
    pub(super) order: JobOrder,
    pub(super) commands: Arc<SharedCommands>,
    /// Present if the job's target is this host's folder of local snapshots.
    pub(super) local: Option<Arc<LocalSnapshots>>,
    /// Time of the snapshot, unless the backup is a paused one.
    pub(super) moment: Timestamp,
}

impl Work {
    pub(super) fn volume(&self) -> &str {
        volume_of(&self.processes.volume)
    }

    pub(super) fn repository(&self) -> Repository {
        Repository {
            name: self.order.job.repository(&self.processes.volume).to_owned(),
            password: self.order.password.clone(),
        }
    }

    pub(super) async fn scratch_folder(&self) -> Result<ScratchFolder> {
        let store = self.engine.volumes().clone();
        blocking(move || store.scratch_folder()).await.map_err(|error| sentence(&error))
    }

    /// Keeps an empty or outdated copy from becoming the newest snapshot.
    pub(super) fn check_marker(&self, marker: Option<&Marker>) -> Result<()> {
        let name = self.volume();
        if self.engine.volumes().marker(name).as_ref() == marker {
            return Ok(());
        }
        Err(format!(
            "the node lacks the current data of the volume {name}; `skep volume inspect {name}` shows its copies"
        ))
    }

    /// Returns the containers that have the volume mounted, or write to its folder of the host. The newest is first.
    pub(super) fn users(&self) -> Vec<Arc<ContainerRecord>> {
        if let Job::Save { details: Details { folder: Some(folder), .. }, .. }
        | Job::Restore { folder: Some(folder), .. } = &self.order.job
        {
            return self.engine.writers_of_folder(folder);
        }
        let mut running = self.engine.list(ListOptions { all: false });
        running
            .retain(|record| record.mounts.iter().any(|mount| mount.kind == "volume" && mount.name == self.volume()));
        running
    }

    pub(super) fn mountpoint(&self) -> Result<PathBuf> {
        Ok(self.engine.volumes().inspect(self.volume()).map_err(|error| sentence(&error))?.mountpoint)
    }

    /// A folder that holds the target would back up its own backups, and a restore would set them aside.
    pub(super) async fn host_folder(&self, path: &str) -> Result<HostFolder> {
        let (path, target, own) = (path.to_owned(), self.processes.target.clone(), self.scratch_folder().await?);
        blocking(move || {
            let folder = HostFolder::at(&path).map_err(|error| sentence(&error))?;
            let holds = |inner: &Path| inner.canonicalize().is_ok_and(|inner| inner.starts_with(folder.path()));
            if holds(own.path()) || matches!(&target, Target::Folder(target) if holds(target.as_ref())) {
                return Err(format!(
                    "the folder {path} holds the backup target or skep's own files; mount a smaller one, or switch its \
                     backups off with `skep backup policy`"
                ));
            }
            Ok(folder)
        })
        .await
    }
}

//! The jobs that restore data from a backup: a whole volume, a whole folder of the host, or a single path inside
//! either.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use skep_backup::{Action, Outcome};
use skep_engine::volume::{HostFolder, OpenFile, open_file, put_back};
use skep_model::Labels;
use skep_model::data::backup::{JobResult, Load};
use skep_model::data::volume::Marker;
use skep_model::error::sentence;
use skep_os::blocking;

use super::process::{CANCELLED, Input, UNEXPECTED};
use super::work::{Result, Work};

/// The members of [`skep_model::data::backup::Job::Restore`].
pub(super) struct RestoreOrder<'a> {
    pub(super) snapshot: &'a str,
    pub(super) marker: &'a Marker,
    pub(super) labels: &'a Labels,
    pub(super) folder: Option<&'a str>,
    pub(super) spares_folder: bool,
    pub(super) load: Option<&'a Load>,
    pub(super) private_files: Option<BTreeSet<String>>,
}

/// A copy beside a host's folder. It is deleted unless it is kept.
struct Staged {
    folder: HostFolder,
    key: String,
    data: PathBuf,
    is_kept: bool,
}

impl Drop for Staged {
    fn drop(&mut self) {
        if !self.is_kept
            && let Err(error) = self.folder.discard(&self.key)
        {
            tracing::warn!(error = sentence(&error), "cannot delete the files of a restore");
        }
    }
}

impl Work {
    pub(super) async fn restore(&self, order: RestoreOrder<'_>) -> Result<JobResult> {
        self.check_only_tasks()?;
        let scratch = self.scratch_folder().await?;
        let mut staged = match order.folder {
            Some(path) => Some(self.stage(path, order.marker.key(), order.spares_folder).await?),
            None => None,
        };
        let data = staged.as_ref().map_or_else(|| scratch.data(), |staged| staged.data.clone());
        let fetched = data.with_file_name("fetched");
        let action = Action::Restore {
            repository: self.repository(),
            snapshot: order.snapshot.to_owned(),
            folder: fetched.clone(),
        };
        let Outcome::Restored { snapshot } = self.processes.perform(action, Input::Nothing).await? else {
            return Err(UNEXPECTED.to_owned());
        };
        let failed = |error: io::Error| format!("cannot keep the restored files: {error}");
        if let Some(load) = order.load {
            let (dump, key) = (only_file(&fetched).map_err(failed)?, order.marker.key());
            self.processes
                .cancel
                .run_until_cancelled(Box::pin(self.load_dump(&dump, load, &key, &data)))
                .await
                .ok_or(CANCELLED)??;
        }
        let (is_loaded, is_file, of_volume) =
            (order.load.is_some(), snapshot.details.is_file && staged.is_some(), scratch.data());
        blocking(move || {
            if let Some(paths) = order.private_files {
                skep_engine::remove_private_files(&fetched, paths)?;
            }
            if !is_loaded {
                fs::rename(if is_file { only_file(&fetched)? } else { fetched.clone() }, &data)?;
            }
            if is_loaded || is_file {
                fs::remove_dir_all(&fetched)?;
            }
            skep_os::file::sync_directory(data.parent().unwrap_or(&data))?;
            fs::create_dir_all(of_volume)
        })
        .await
        .map_err(failed)?;
        // The leader stops the tasks next, and a restore can take hours.
        self.check_only_tasks()?;

        // The leader acts on the copy as soon as it is reported, and has it deleted if the run was cancelled meanwhile.
        let store = self.engine.volumes().clone();
        let (name, marker, labels) = (self.volume().to_owned(), order.marker.clone(), order.labels.clone());
        let keep = move || store.keep_aside(scratch.path(), &name, &marker, labels, crate::clock::now());
        staged.iter_mut().for_each(|staged| staged.is_kept = true);
        blocking(keep).await.map_err(|error| format!("cannot keep the restored files: {}", sentence(&error)))?;
        Ok(JobResult::Restored)
    }

    pub(super) async fn restore_path(
        &self,
        marker: &Marker,
        folder: Option<&str>,
        snapshot: &str,
        path: &str,
    ) -> Result<JobResult> {
        self.check_marker(Some(marker))?;
        let scratch = self.scratch_folder().await?;
        let staged = match folder {
            Some(folder) => Some(self.stage(folder, self.processes.reporter.run.clone(), false).await?),
            None => None,
        };
        let (restored, volume) = match &staged {
            Some(staged) => (staged.data.clone(), staged.folder.path().to_owned()),
            None => (scratch.data(), self.mountpoint()?),
        };
        let (snapshot, path) = (snapshot.to_owned(), path.to_owned());
        let action =
            Action::Extract { repository: self.repository(), snapshot, path: path.clone(), folder: restored.clone() };
        self.processes.perform(action, Input::Nothing).await?;
        self.engine.volumes().await_usable(self.volume()).await.map_err(|error| sentence(&error))?;
        self.check_marker(Some(marker))?;
        let suffix = format!("before-restore-{:.23}", crate::clock::now().to_string()).replace(':', "");
        blocking(move || {
            if let Some(OpenFile { path: file, program }) = open_file(&volume, &path) {
                return Err(format!(
                    "the program {program} has {} open, and would go on writing to the old file; stop its service \
                     with `skep stop`, and restore again",
                    file.display()
                ));
            }
            put_back(&restored, &volume, &path, &suffix).map_err(|error| format!("cannot put {path} in place: {error}"))
        })
        .await?;
        self.engine.volumes().check_open(self.volume()).map_err(|error| sentence(&error))?;
        Ok(JobResult::Restored)
    }

    async fn stage(&self, path: &str, key: String, spares_files: bool) -> Result<Staged> {
        let folder = self.host_folder(path).await?;
        // The copy would grow inside the folder, where that container could lead the daemon astray by links.
        if let Some(writer) = self.engine.writers_of_folder(path).first().filter(|_| folder.is_mount_point()) {
            return Err(format!(
                "{path} is a mount point, and is restored only while nothing writes to it; stop {} by scaling its \
                 service to 0",
                writer.name
            ));
        }
        let name = self.volume().to_owned();
        // With the marker they are this host's own, such as those of an earlier rehearsal.
        let is_own = self.engine.volumes().marker(&name).is_some();
        blocking(move || {
            if spares_files && !is_own && folder.has_files() {
                return Err(format!(
                    "{} has files on this host, which may be production's; unmount it if it is a share, or else move \
                     it away, and repeat the command",
                    folder.path().display()
                ));
            }
            let data = folder.prepare_copy(&key).map_err(|error| sentence(&error))?;
            Ok(Staged { folder, key, data, is_kept: false })
        })
        .await
    }

    /// The leader stops only tasks. Another container would go on using the files that the restore replaces.
    fn check_only_tasks(&self) -> Result<()> {
        match self.users().into_iter().find(|record| record.task.is_none()) {
            None => Ok(()),
            Some(container) => Err(format!(
                "the container {} uses the volume {} and is no task of a service; stop it, and restore again",
                container.name,
                self.volume()
            )),
        }
    }
}

/// The one regular file of a snapshot. A link could lead anywhere, since the snapshot may be anybody's.
pub(super) fn only_file(folder: &Path) -> io::Result<PathBuf> {
    match &fs::read_dir(folder)?.take(2).collect::<io::Result<Vec<_>>>()?[..] {
        [entry] if entry.file_type()?.is_file() => Ok(entry.path()),
        _ => Err(io::Error::other("the snapshot is not a single file")),
    }
}

//! Runs one backup or restore job on this host.
//!
//! This file also implements the jobs that write to the backup storage: saving a volume, saving the swarm's state, and
//! removing expired backups.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::OptionFuture;
use skep_agent::backups::Event;
use skep_agent::spec::LABEL_SERVICE_ID;
use skep_backup::{Action, Backup, Expiry, Outcome, Repository, Source};
use skep_engine::container::{ContainerRecord, Status};
use skep_model::data::backup::{
    BackupCommands, Details, Job, JobResult, Method, SWARM_STATE, SWARM_STATE_FILE, Snapshot, Target,
};
use skep_model::data::volume::Marker;
use skep_model::error::sentence;
use skep_model::{ServiceId, Timestamp};
use skep_os::blocking;
use tokio::sync::mpsc;

use super::local::LocalSnapshots;
use super::process::{CANCELLED, Cue, Failure, Input, UNEXPECTED};
use super::restore::RestoreOrder;
use super::work::{Result, Work};
use crate::backup::BackupKey;

impl Work {
    pub(super) async fn run(self, mut cues: mpsc::UnboundedReceiver<Cue>) {
        let result = Box::pin(self.perform(&mut cues)).await;
        self.report_end(result);
    }

    fn report_end(&self, result: Result<JobResult>) {
        self.processes.reporter.send(Event::Ended(self.processes.volume.clone(), result));
    }

    async fn perform(&self, cues: &mut mpsc::UnboundedReceiver<Cue>) -> Result<JobResult> {
        let _keeps_clean_ups_off = match &self.local {
            Some(local) => Some(local.open(self.volume()).await?),
            None => None,
        };
        match &self.order.job {
            Job::Save { marker, is_plain, method, details, commands, dump_bytes, had_files } => {
                if self.local.is_some() {
                    self.processes.perform(Action::Init { repository: self.repository() }, Input::Nothing).await?;
                }
                let marker = (!is_plain).then_some(marker);
                let save = Box::pin(self.save(marker, method, details, *dump_bytes, *had_files, cues));
                self.between(commands, self.while_possible(save)).await
            }
            Job::SaveSetAside { key, moment, details } => Box::pin(self.save_set_aside(key, *moment, details)).await,
            Job::SaveState { details } => Box::pin(self.save_state(details)).await,
            Job::Restore { snapshot, marker, labels, folder, spares_folder, load, private_files, .. } => {
                let order = RestoreOrder {
                    snapshot,
                    marker,
                    labels,
                    folder: folder.as_deref(),
                    spares_folder: *spares_folder,
                    load: load.as_ref(),
                    private_files: private_files.clone(),
                };
                Box::pin(self.restore(order)).await
            }
            Job::RestorePath { marker, folder, snapshot, path } => {
                Box::pin(self.restore_path(marker, folder.as_deref(), snapshot, path)).await
            }
            Job::RestoreImages(images) => Box::pin(self.restore_images(images)).await,
            Job::DatabaseTest(test) => Box::pin(self.test_database(test)).await,
            Job::Upkeep { trial, retention, keep, owner, gives_up_broken } => {
                let (owner, keep) = (owner.clone(), keep.clone());
                let expiry = Expiry { retention: *retention, owner, keep, gives_up_broken: *gives_up_broken };
                Box::pin(self.tidy(trial.as_deref(), expiry)).await
            }
        }
    }

    /// Cancels `save` if its replicated volume closes or stays frozen, or if it fills this host's disk. That frees its
    /// turn and the run's other jobs at once, although its process may be unable to end.
    async fn while_possible(&self, mut save: impl Future<Output = Result<JobResult>> + Unpin) -> Result<JobResult> {
        let until_full = OptionFuture::from(self.local.as_deref().map(LocalSnapshots::until_full));
        let reason = tokio::select! {
            result = &mut save => return result,
            error = self.engine.volumes().until_unreadable(self.volume()) => sentence(&error),
            Some(reason) = until_full => reason,
        };
        self.report_end(Err(reason.clone()));
        self.processes.cancel.cancel();
        let _ = save.await;
        Err(reason)
    }

    /// Runs `save` between the commands of the volume's writers. A service without a running task runs none.
    async fn between(
        &self,
        commands: &BTreeMap<ServiceId, BackupCommands>,
        save: impl Future<Output = Result<JobResult>>,
    ) -> Result<JobResult> {
        let mut tasks = Vec::new();
        for (service, commands) in commands {
            if let Ok(task) = self.task_of(service) {
                tasks.push(self.commands.join(&self.processes.reporter.run, task.id.as_str(), commands));
            }
        }
        let saved = async {
            for task in &tasks {
                self.processes.cancel.run_until_cancelled(task.before(&self.engine)).await.ok_or(CANCELLED)??;
            }
            save.await
        };
        let mut result = saved.await;
        for task in tasks {
            let ended = task.after(&self.engine, result.is_err()).await;
            result = result.and_then(|saved| ended.map(|()| saved));
        }
        result
    }

    async fn save(
        &self,
        marker: Option<&Marker>,
        method: &Method,
        details: &Details,
        last_bytes: Option<u64>,
        had_files: bool,
        cues: &mut mpsc::UnboundedReceiver<Cue>,
    ) -> Result<JobResult> {
        let check = || self.check_marker(marker);
        check()?;
        let folder = match &details.folder {
            Some(path) => self.folder_to_save(path, had_files).await?,
            None => self.mountpoint()?,
        };
        let is_file = tokio::fs::metadata(&folder).await.is_ok_and(|found| found.is_file());
        let mut details = Details { is_file, ..details.clone() };
        if marker.is_none() {
            // The leader does not know them. Compose recognises the restored volume by them.
            details.labels = self.engine.volumes().inspect(self.volume()).map_err(|error| sentence(&error))?.labels;
            details.labels.retain(|key, _| !key.starts_with("skep.volume."));
        }
        let details = &details;
        let moment = self.moment;
        match method {
            Method::Paused { .. } => {
                let scratch = self.scratch_folder().await?;
                let source = Source::Paused { folder, scratch: scratch.data() };
                self.back_up(source, details, Input::Signals { cues, check: &check }).await
            }
            Method::Live => self.back_up(Source::Live { folder, moment }, details, Input::Nothing).await,
            Method::Hook { service, command, file_name } => {
                let task = self.task_of(service)?;
                let input = Input::Hook { engine: &self.engine, container: task.id.as_str(), command, last_bytes };
                self.back_up(Source::Hook { file_name: file_name.clone(), moment }, details, input).await
            }
        }
    }

    async fn save_set_aside(&self, key: &str, moment: Timestamp, details: &Details) -> Result<JobResult> {
        let files = match &details.folder {
            Some(path) => self.host_folder(path).await?.files_of_copy(key),
            None => Some(self.engine.volumes().set_aside_files(key).map_err(|error| sentence(&error))?),
        };
        // The removal of a volume that stands for a folder leaves the folder's files where they are.
        let Some(folder) = files else { return Ok(JobResult::Tidied { kept: 0, removed: 0, is_append_only: false }) };
        let details = Details { is_file: folder.is_file(), ..details.clone() };
        self.back_up(Source::Live { folder, moment }, &details, Input::Nothing).await
    }

    async fn folder_to_save(&self, path: &str, had_files: bool) -> Result<PathBuf> {
        let folder = self.host_folder(path).await?;
        let found = blocking(move || (!had_files || folder.has_files()).then(|| folder.path().to_owned())).await;
        found.ok_or_else(|| {
            format!(
                "the folder {path} has lost all its files; mount its disk, or run `skep backup now --give-up {}`",
                self.volume()
            )
        })
    }

    async fn save_state(&self, details: &Details) -> Result<JobResult> {
        let manager = self.member.upgrade().and_then(|member| member.manager());
        let manager = manager.ok_or("cannot back up the swarm's state: this node is no longer a manager")?;
        let key = BackupKey { passphrase: self.order.password.expose().to_owned(), ..BackupKey::default() };
        let seal = async move {
            let sealed = self.processes.cancel.run_until_cancelled(manager.backup(key)).await;
            sealed.map(|sealed| (sealed, manager.view()))
        };
        let (sealed, saved) = tokio::join!(seal, self.saved_images(&details.swarm));
        let (sealed, view) = sealed.ok_or(CANCELLED)?;
        let parts = sealed.map_err(|error| format!("cannot back up the swarm's state: {}", sentence(&error)))?;
        // After a change of the key, the state would have the new key, and be sealed with the old one.
        self.recovery_key()?;
        let parts: Vec<Vec<u8>> = blocking(move || parts.collect()).await;
        let source = Source::Hook { file_name: SWARM_STATE_FILE.to_owned(), moment: self.moment };
        let details = self.with_images(&view, details, saved?).await?;
        self.back_up(source, &details, Input::Parts(&parts)).await
    }

    async fn back_up(&self, source: Source, details: &Details, input: Input<'_>) -> Result<JobResult> {
        let backup = Backup { source, host: self.hostname.clone(), details: details.clone() };
        match self.processes.perform(Action::Backup { repository: self.repository(), backup }, input).await? {
            Outcome::Saved { mut snapshot, added_bytes } => {
                snapshot.details.is_on_own_disk = self.is_target_on_own_disk(details).await;
                Ok(JobResult::Saved { snapshot, added_bytes, pause: None })
            }
            _ => Err(UNEXPECTED.to_owned()),
        }
    }

    async fn is_target_on_own_disk(&self, details: &Details) -> bool {
        let Target::Folder(target) = self.processes.target.clone() else { return false };
        let data = details.folder.as_ref().map_or_else(|| self.mountpoint().ok(), |folder| Some(folder.into()));
        let data = data.unwrap_or_else(|| self.engine.config().data_root.clone());
        blocking(move || skep_os::du::are_on_one_disk(target.as_ref(), &data)).await
    }

    async fn tidy(&self, trial: Option<&str>, expiry: Expiry) -> Result<JobResult> {
        if let Some(snapshot) = trial {
            let tried = self.verify(self.repository(), snapshot).await?;
            for image in tried.details.images.iter().filter(|_| self.volume() == SWARM_STATE) {
                self.verify(self.repository_of_images()?, &image.snapshot).await?;
            }
        }
        let action = Action::Forget { repository: self.repository(), expiry: expiry.clone() };
        let count = |length: usize| u32::try_from(length).unwrap_or(u32::MAX);
        match self.processes.perform_unless_locked(action, Input::Nothing).await {
            Err(Failure::Locked(reason)) => Ok(JobResult::Postponed(reason)),
            Err(Failure::Final(reason)) => Err(reason),
            Ok(Outcome::AppendOnly) => Ok(JobResult::Tidied { kept: 0, removed: 0, is_append_only: true }),
            Ok(Outcome::Forgotten { removed, kept }) => {
                if self.volume() == SWARM_STATE && !removed.is_empty() {
                    self.forget_images(&kept, expiry).await?;
                }
                Ok(JobResult::Tidied { kept: count(kept.len()), removed: count(removed.len()), is_append_only: false })
            }
            _ => Err(UNEXPECTED.to_owned()),
        }
    }

    async fn verify(&self, repository: Repository, snapshot: &str) -> Result<Snapshot> {
        let scratch = self.scratch_folder().await?;
        let action = Action::Verify { repository, snapshot: snapshot.to_owned(), scratch: Some(scratch.data()) };
        match self.processes.perform(action, Input::Nothing).await? {
            Outcome::Verified { snapshot, .. } => Ok(snapshot),
            _ => Err(UNEXPECTED.to_owned()),
        }
    }

    fn task_of(&self, service: &ServiceId) -> Result<Arc<ContainerRecord>> {
        let is_of_service = |record: &ContainerRecord| {
            let main = self.engine.inspect(record.main_id().as_str());
            main.is_ok_and(|main| main.config.labels.get(LABEL_SERVICE_ID).is_some_and(|id| id == service.as_str()))
        };
        let running = self
            .users()
            .into_iter()
            .filter(|record| record.task.is_some() && is_of_service(record) && record.state.status == Status::Running);
        // In a pod the main container goes first, if it has the volume.
        running.min_by_key(|record| *record.main_id() != record.id).ok_or_else(|| {
            format!(
                "cannot run the hook: no task of its service runs with the volume {}; start one, and back up again",
                self.volume()
            )
        })
    }
}

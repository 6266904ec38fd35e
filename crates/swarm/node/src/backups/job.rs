//! The four kinds of jobs: the checks that each makes on this host, and the actions that it gives to child processes.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use skep_agent::backups::Event;
use skep_agent::spec::LABEL_SERVICE_ID;
use skep_backup::{Action, Backup, Outcome, Repository, Source};
use skep_engine::Engine;
use skep_engine::container::{ContainerRecord, ListOptions, Status};
use skep_engine::volume::ScratchFolder;
use skep_model::backup::{BackupCommands, Details, Job, JobOrder, JobResult, Method, Retention, SWARM_STATE_FILE};
use skep_model::error::sentence;
use skep_model::volume::Marker;
use skep_model::{Labels, ServiceId, Timestamp};
use skep_os::blocking;
use tokio::sync::mpsc;

use super::commands::SharedCommands;
use super::process::{CANCELLED, Cue, Input, Processes, UNEXPECTED};
use crate::backup::BackupKey;
use crate::member::Member;

/// An error is for the user. The leader puts the node's name before it.
type Result<T> = std::result::Result<T, String>;

pub(super) struct Work {
    pub(super) processes: Processes,
    /// A job that is being cancelled must not keep a stopped member's files open.
    pub(super) member: Weak<Member>,
    pub(super) engine: Engine,
    pub(super) hostname: String,
    pub(super) order: JobOrder,
    pub(super) commands: Arc<SharedCommands>,
    /// Time of the snapshot, unless the backup is a paused one.
    pub(super) moment: Timestamp,
}

impl Work {
    pub(super) async fn run(self, mut cues: mpsc::UnboundedReceiver<Cue>) {
        let result = match &self.order.job {
            Job::Save { marker, method, details, commands } => {
                self.between(commands, Box::pin(self.save(marker, method, details, &mut cues))).await
            }
            Job::SaveState { details } => self.save_state(details).await,
            Job::Restore { snapshot, marker, labels, .. } => self.restore(snapshot, marker, labels).await,
            Job::Upkeep { trial, retention, keep, owner } => self.tidy(trial.as_deref(), *retention, keep, owner).await,
        };
        self.processes.reporter.send(Event::Ended(self.volume().to_owned(), result));
    }

    fn volume(&self) -> &str {
        &self.processes.volume
    }

    fn repository(&self) -> Repository {
        Repository { name: self.order.job.repository(self.volume()).to_owned(), password: self.order.password.clone() }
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
        marker: &Marker,
        method: &Method,
        details: &Details,
        cues: &mut mpsc::UnboundedReceiver<Cue>,
    ) -> Result<JobResult> {
        let check = || self.check_marker(marker);
        check()?;
        let folder = self.engine.volumes().inspect(self.volume()).map_err(|error| sentence(&error))?.mountpoint;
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
                let input = Input::Hook { engine: &self.engine, container: task.id.as_str(), command };
                self.back_up(Source::Hook { file_name: file_name.clone(), moment }, details, input).await
            }
        }
    }

    async fn save_state(&self, details: &Details) -> Result<JobResult> {
        let manager = self.member.upgrade().and_then(|member| member.manager());
        let manager = manager.ok_or("cannot back up the swarm's state: this node is no longer a manager")?;
        let key = BackupKey { passphrase: self.order.password.expose().to_owned(), ..BackupKey::default() };
        let sealed = self.processes.cancel.run_until_cancelled(manager.backup(key)).await.ok_or(CANCELLED)?;
        drop(manager);
        let parts = sealed.map_err(|error| format!("cannot back up the swarm's state: {}", sentence(&error)))?;
        let parts: Vec<Vec<u8>> = blocking(move || parts.collect()).await;
        let source = Source::Hook { file_name: SWARM_STATE_FILE.to_owned(), moment: self.moment };
        self.back_up(source, details, Input::Parts(&parts)).await
    }

    async fn back_up(&self, source: Source, details: &Details, input: Input<'_>) -> Result<JobResult> {
        let backup = Backup { source, host: self.hostname.clone(), details: details.clone() };
        match self.processes.perform(Action::Backup { repository: self.repository(), backup }, input).await? {
            Outcome::Saved { snapshot, added_bytes } => Ok(JobResult::Saved { snapshot, added_bytes, pause: None }),
            _ => Err(UNEXPECTED.to_owned()),
        }
    }

    async fn restore(&self, snapshot: &str, marker: &Marker, labels: &Labels) -> Result<JobResult> {
        self.check_only_tasks()?;
        let scratch = self.scratch_folder().await?;
        let action =
            Action::Restore { repository: self.repository(), snapshot: snapshot.to_owned(), folder: scratch.data() };
        self.processes.perform(action, Input::Nothing).await?;
        // The leader stops the tasks next, and a restore can take hours.
        self.check_only_tasks()?;

        // The leader acts on the copy as soon as it is reported, and has it deleted if the run was cancelled meanwhile.
        let store = self.engine.volumes().clone();
        let (name, marker, labels) = (self.volume().to_owned(), marker.clone(), labels.clone());
        let keep = move || store.keep_aside(scratch.path(), &name, &marker, labels, crate::clock::now());
        blocking(keep).await.map_err(|error| format!("cannot keep the restored files: {}", sentence(&error)))?;
        Ok(JobResult::Restored)
    }

    async fn tidy(&self, trial: Option<&str>, retention: Retention, keep: &[String], owner: &str) -> Result<JobResult> {
        if let Some(snapshot) = trial {
            let scratch = self.scratch_folder().await?;
            let action = Action::Verify {
                repository: self.repository(),
                snapshot: snapshot.to_owned(),
                scratch: Some(scratch.data()),
            };
            self.processes.perform(action, Input::Nothing).await?;
        }
        let action =
            Action::Forget { repository: self.repository(), retention, owner: owner.to_owned(), keep: keep.to_vec() };
        let count = |length: usize| u32::try_from(length).unwrap_or(u32::MAX);
        match self.processes.perform(action, Input::Nothing).await? {
            Outcome::Forgotten { removed, kept } => {
                Ok(JobResult::Tidied { kept: count(kept.len()), removed: count(removed.len()) })
            }
            _ => Err(UNEXPECTED.to_owned()),
        }
    }

    async fn scratch_folder(&self) -> Result<ScratchFolder> {
        let store = self.engine.volumes().clone();
        blocking(move || store.scratch_folder()).await.map_err(|error| sentence(&error))
    }

    /// Keeps an empty or outdated copy from becoming the newest snapshot.
    fn check_marker(&self, marker: &Marker) -> Result<()> {
        let name = self.volume();
        if self.engine.volumes().marker(name).as_ref() == Some(marker) {
            return Ok(());
        }
        Err(format!(
            "the node lacks the current data of the volume {name}; `skep volume inspect {name}` shows its copies"
        ))
    }

    /// Returns the containers that have the volume mounted, the newest first.
    fn users(&self) -> impl Iterator<Item = Arc<ContainerRecord>> {
        let running = self.engine.list(ListOptions { all: false }).into_iter();
        running.filter(|record| record.mounts.iter().any(|mount| mount.kind == "volume" && mount.name == self.volume()))
    }

    fn task_of(&self, service: &ServiceId) -> Result<Arc<ContainerRecord>> {
        let is_of_service = |record: &ContainerRecord| {
            let main = self.engine.inspect(record.main_id().as_str());
            main.is_ok_and(|main| main.config.labels.get(LABEL_SERVICE_ID).is_some_and(|id| id == service.as_str()))
        };
        let running = self
            .users()
            .filter(|record| record.task.is_some() && is_of_service(record) && record.state.status == Status::Running);
        // In a pod the main container goes first, if it has the volume.
        running.min_by_key(|record| *record.main_id() != record.id).ok_or_else(|| {
            format!(
                "cannot run the hook: no task of its service runs with the volume {}; start one, and back up again",
                self.volume()
            )
        })
    }

    /// The leader stops only tasks. Another container would go on using the files that the restore replaces.
    fn check_only_tasks(&self) -> Result<()> {
        match self.users().find(|record| record.task.is_none()) {
            None => Ok(()),
            Some(container) => Err(format!(
                "the container {} uses the volume {} and is no task of a service; stop it, and restore again",
                container.name,
                self.volume()
            )),
        }
    }
}

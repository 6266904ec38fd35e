//! Freezes the containers that write to given volumes, so that a backup, or a standby copy on another host, gets all
//! files as they were at one instant.
//!
//! The supervisor process does the freezing and thawing, so a fault of the daemon cannot leave a container frozen.
//! Unlike `docker pause`, a freeze leaves the status "running" and causes no events. `docker start`, `exec`, `pause`,
//! and `cp` into a container wait for the thaw (`volume/gate.rs`). A stop, a kill or an unpause does not wait: it thaws
//! all the containers, and the freeze counts as failed.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use skep_os::{blocking, clock, locked};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Engine;
use crate::boxed;
use crate::cgroup::Freezer;
use crate::container::{ContainerRecord, Status};
use crate::error::{EngineError, Result};
use crate::handle::Container;
use crate::supervisor::client::Connection;
use crate::volume::gate::{Closure, Pass};

/// Time limit for starts, stops and uploads that are under way when a freeze is asked for. The default grace period of
/// a stop is 10 s.
const OPERATIONS_WAIT: Duration = Duration::from_secs(15);
/// Delays between the checks whether all processes are frozen. Each is twice the one before.
const FIRST_CHECK: Duration = Duration::from_millis(1);
const SLOWEST_CHECK: Duration = Duration::from_millis(50);

/// The length of the pause, or the reason why the freeze did not hold.
type Outcome = std::result::Result<Duration, String>;

/// A freeze that holds. Dropping it thaws.
#[derive(Debug)]
pub struct Frozen {
    release: DropGuard,
    outcome: watch::Receiver<Option<Outcome>>,
}

impl Frozen {
    /// Thaws, and returns the time for which containers were frozen. After an error, files that were read since
    /// [`Engine::freeze`] may be of different instants. Nothing stays frozen in either case.
    #[boxed]
    pub async fn thaw(self) -> Result<Duration> {
        drop(self.release);
        outcome_of(self.outcome).await
    }

    /// Waits until the freeze has failed, so that a caller can give up early. Returns the error of [`Self::thaw`].
    #[boxed]
    pub async fn failed(&self) -> EngineError {
        match outcome_of(self.outcome.clone()).await {
            Err(error) => error,
            // Only a release ends a freeze well, and that takes `self`.
            Ok(_) => std::future::pending().await,
        }
    }
}

async fn outcome_of(mut outcome: watch::Receiver<Option<Outcome>>) -> Result<Duration> {
    let ended = outcome.wait_for(Option::is_some).await.ok().and_then(|ended| ended.clone());
    ended.unwrap_or_else(|| Err("the freeze ended because the daemon stops".to_owned())).map_err(EngineError::Conflict)
}

/// A folder of the host is named by its path, and a mount counts for all folders above it.
fn written_volumes(record: &ContainerRecord) -> BTreeSet<String> {
    let written = |kind| record.mounts.iter().filter(move |mount| mount.kind == kind && mount.rw);
    let folders = written("bind").flat_map(|mount| Path::new(&mount.source).ancestors());
    let folders = folders.map(|folder| skep_model::path::clean(&folder.to_string_lossy()));
    written("volume").map(|mount| mount.name.clone()).chain(folders).collect()
}

impl Engine {
    /// Freezes every running container that has one of the volumes mounted for writing, and returns once all their
    /// processes stand still. They are thawed after `max_pause` at the latest. Freezes may overlap.
    #[boxed]
    pub async fn freeze(&self, volumes: BTreeSet<String>, max_pause: Duration) -> Result<Frozen> {
        // A process that waits for a frozen device cannot be frozen, and the others would pause in vain.
        for name in &volumes {
            self.inner.volumes.await_usable(name).await?;
        }
        let connection = self.supervisor_that_freezes().await?;
        let released = CancellationToken::new();
        let (report, outcome) = watch::channel(None);
        let frozen = Frozen { release: released.clone().drop_guard(), outcome };
        let closure = self.inner.volumes.gate().close(volumes.clone());
        let freeze = Freeze { engine: self.clone(), connection, volumes, max_pause, closure, released };
        let (announce, announced) = oneshot::channel();
        // A task of its own, so that the thaw is sent even if the caller is cancelled.
        self.inner.tasks.spawn(async move {
            let outcome = freeze.run(announce).await;
            report.send_replace(Some(outcome));
        });
        match announced.await {
            Ok(()) => Ok(frozen),
            Err(_) => Err(frozen.failed().await),
        }
    }

    /// Returns the names by which [`Self::freeze`] finds the writers of a host's folder: its path, and the volumes that
    /// bind a part of it.
    pub fn names_of_folder(&self, folder: &str) -> BTreeSet<String> {
        let volumes = self.inner.volumes.list(&Default::default()).unwrap_or_default().into_iter();
        let binding =
            volumes.filter(|volume| volume.options.get("device").is_some_and(|it| Path::new(it).starts_with(folder)));
        binding.map(|volume| volume.name).chain([folder.to_owned()]).collect()
    }

    /// Returns the containers that run and may write to a folder of the host.
    pub fn writers_of_folder(&self, folder: &str) -> Vec<Arc<ContainerRecord>> {
        let names = self.names_of_folder(folder);
        let running = self.list(crate::container::ListOptions { all: false }).into_iter();
        running.filter(|record| !written_volumes(record).is_disjoint(&names)).collect()
    }

    /// A supervisor of an older release would drop the connection at the unknown request. The daemon replaces it when
    /// it starts, but is refused while a process is being started.
    async fn supervisor_that_freezes(&self) -> Result<Connection> {
        let connection = self.connection()?;
        if !connection.freezes()
            && let Ok(program) = std::fs::canonicalize(&self.inner.config.supervisor_exe)
            && let Err(error) = connection.upgrade(&program.to_string_lossy()).await
        {
            tracing::warn!(%error, "cannot upgrade the supervisor; the old one goes on running");
        }
        if !connection.freezes() {
            return Err(EngineError::Unavailable(
                "this host's container supervisor is of an older release, and cannot freeze containers; restart the \
                 daemon to upgrade it"
                    .to_owned(),
            ));
        }
        Ok(connection)
    }

    /// Waits until no volume that the container writes to is frozen. None is frozen while the pass exists.
    pub(super) async fn wait_for_thaw(&self, container: &Container) -> Pass {
        self.inner.volumes.gate().enter(&written_volumes(&container.record())).await
    }

    /// Like [`Self::wait_for_thaw`], but ends the freezes. `action` is a word such as "stopped".
    pub(super) fn interrupt_freezes(&self, container: &Container, action: &str) -> Pass {
        let record = container.record();
        let reason = format!("the container {} was {action} during the freeze; try again", record.name);
        self.inner.volumes.gate().interrupt(&written_volumes(&record), &reason)
    }

    /// Thaws a container that an earlier daemon has left frozen, although no user has paused it.
    pub(super) fn thaw_unless_paused(&self, record: &ContainerRecord) {
        if record.state.status == Status::Running
            && let Some(freezer) = self.cgroup(record).freezer()
            && let Err(error) = freezer.set(false)
        {
            tracing::warn!(container.id = %record.id, %error, "could not thaw a container");
        }
    }
}

struct Freeze {
    engine: Engine,
    connection: Connection,
    volumes: BTreeSet<String>,
    max_pause: Duration,
    closure: Closure,
    released: CancellationToken,
}

/// The running containers of a freeze.
struct Writers {
    containers: Vec<Arc<Container>>,
    freezers: Vec<Freezer>,
}

impl Writers {
    /// Returns the name of a container that has a process that is not frozen.
    async fn first_awake(&self) -> Option<String> {
        let freezers = self.freezers.clone();
        let index = blocking(move || freezers.iter().position(|freezer| !freezer.is_still())).await?;
        self.containers.get(index).map(|container| container.name())
    }
}

impl Freeze {
    /// Sends `announce` once all writers are frozen, and returns when they are thawed.
    async fn run(self, announce: oneshot::Sender<()>) -> Outcome {
        tokio::select! {
            () = self.closure.hold() => {}
            () = tokio::time::sleep(OPERATIONS_WAIT) => return Err(format!(
                "a container that writes to {} is still being started or stopped after {} s, or files are being \
                 uploaded; try again when that has ended",
                self.shown_volumes(),
                OPERATIONS_WAIT.as_secs()
            )),
            () = self.released.cancelled() => return Err("the freeze was cancelled".to_owned()),
            reason = self.interrupted() => return Err(reason),
        }
        let writers = self.writers()?;
        let began = Instant::now();
        let until = clock::since_boot() + self.max_pause;
        writers.containers.iter().for_each(|container| locked(&container.frozen_time).begin());
        let held = tokio::select! {
            biased;
            reason = self.interrupted() => Err(reason),
            () = tokio::time::sleep_until(began + self.max_pause) => Err(self.too_long()),
            held = self.hold(&writers, until, announce) => held,
        };
        let thawed = self.thaw(&writers).await;
        let pause = if writers.containers.is_empty() { Duration::ZERO } else { began.elapsed() };
        writers.containers.iter().for_each(|container| locked(&container.frozen_time).end());
        held.and(thawed).and(self.closure.interruption().map_or(Ok(pause), Err))
    }

    async fn interrupted(&self) -> String {
        tokio::select! {
            reason = self.closure.interrupted() => reason,
            () = self.engine.inner.closing.cancelled() => "the freeze ended because the daemon stops".to_owned(),
        }
    }

    /// Containers that a user has paused are left out, so that the thaw leaves them paused.
    fn writers(&self) -> std::result::Result<Writers, String> {
        let mut writers = Writers { containers: Vec::new(), freezers: Vec::new() };
        for container in self.engine.containers() {
            let record = container.record();
            if record.state.status != Status::Running || written_volumes(&record).is_disjoint(&self.volumes) {
                continue;
            }
            let Some(freezer) = self.engine.cgroup(&record).freezer() else {
                return Err("this host has no cgroup freezer; mount that controller, or set the label \
                            skep.backup.consistency=live"
                    .to_owned());
            };
            writers.freezers.push(freezer);
            writers.containers.push(container);
        }
        Ok(writers)
    }

    /// Freezes the writers, and returns at the release.
    async fn hold(
        &self,
        writers: &Writers,
        until: Duration,
        announce: oneshot::Sender<()>,
    ) -> std::result::Result<(), String> {
        let mut delay = FIRST_CHECK;
        loop {
            // The request is repeated, because cgroup v1 can miss a process that is forking.
            let requested = self.connection.freeze(self.closure.number(), &writers.freezers, until).await;
            requested.map_err(|error| format!("cannot freeze the writers of {}: {error}", self.shown_volumes()))?;
            tokio::time::sleep(delay).await;
            if writers.first_awake().await.is_none() || self.released.is_cancelled() {
                break;
            }
            delay = SLOWEST_CHECK.min(delay * 2);
        }
        let _ = announce.send(());
        self.released.cancelled().await;
        match writers.first_awake().await {
            None => Ok(()),
            Some(_) if clock::since_boot() >= until => Err(self.too_long()),
            Some(name) => Err(format!("another program thawed the container {name} during the freeze; try again")),
        }
    }

    async fn thaw(&self, writers: &Writers) -> std::result::Result<(), String> {
        if writers.freezers.is_empty() {
            return Ok(());
        }
        match self.connection.thaw(self.closure.number()).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(self.too_long()),
            Err(error) => {
                writers.containers.iter().for_each(|container| self.engine.thaw_unless_paused(&container.record()));
                Err(format!("the freeze of {} ended early: {error}", self.shown_volumes()))
            }
        }
    }

    fn too_long(&self) -> String {
        format!(
            "the writers of {} were thawed after {:?}, the longest pause allowed; raise the label skep.volume.max-pause",
            self.shown_volumes(),
            self.max_pause
        )
    }

    fn shown_volumes(&self) -> String {
        match (self.volumes.first(), self.volumes.len()) {
            (Some(name), 1) => format!("the volume {name}"),
            (Some(name), count) => format!("the volume {name} and {} more", count - 1),
            (None, _) => "no volume".to_owned(),
        }
    }
}

//! Starts the engine: reconciles the container records on disk with the containers that the supervisor process still
//! runs.
//!
//! The supervisor knows which containers run, and the records hold all other state. Leftovers that belong to no running
//! container and no record are removed. The previous daemon may have been killed at any moment, so this module handles
//! every state that a kill can leave.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use skep_image::{EventSink, ImageStore, ImageStoreConfig, ObjectKind};
use skep_model::ContainerId;
use skep_model::services::task_error::SUPERVISOR_DIED;
use skep_os::{locked, try_blocking, write_locked};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::restart::starts_with_daemon;
use super::run::kill_all;
use super::{Engine, Inner, Registry};
use crate::boxed;
use crate::config::{EngineConfig, SandboxDriver};
use crate::container::*;
use crate::error::{EngineError, Result};
use crate::event::{EventBus, EventKind};
use crate::handle::{Container, load};
use crate::rootfs::overlay::Overlay;
use crate::supervisor::client::{Connection, Known};
use crate::supervisor::protocol::Exit;
use crate::volume::{Access, VolumeStore};

/// The exit code of a process whose end nobody saw.
const UNKNOWN_EXIT: i32 = 255;

/// The cause of an end that the supervisor has not reported.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LostWith {
    /// The daemon has just started, most likely in a boot.
    Host,
    /// The daemon ran all the time.
    Supervisor,
}

impl Engine {
    /// Loads the records, finds or starts the supervisor, adopts the containers that still run, handles the end of all
    /// others, and applies the restart policies.
    #[boxed]
    pub async fn open(config: EngineConfig, sandboxes: Arc<dyn SandboxDriver>) -> Result<Self> {
        let engine = Self::take_over(config, sandboxes).await?;
        engine.inner.settled.store(true, Ordering::Release);
        engine.apply_policies();
        Ok(engine)
    }

    /// Opens the engine for [`Engine::stop_with_host`] alone: no container starts, whatever its restart policy.
    #[boxed]
    pub async fn open_to_stop(config: EngineConfig, sandboxes: Arc<dyn SandboxDriver>) -> Result<Self> {
        let engine = Self::take_over(config, sandboxes).await?;
        engine.inner.ends_with_host.store(true, Ordering::Release);
        Ok(engine)
    }

    async fn take_over(config: EngineConfig, sandboxes: Arc<dyn SandboxDriver>) -> Result<Self> {
        config.check()?;
        let containers = config.data_root.join("containers");
        std::fs::create_dir_all(&containers).map_err(EngineError::file("failed to create", containers))?;
        // Images and volumes have set-user-ID programs and devices, and a runtime spec has the container's variables.
        let private = [
            config.data_root.clone(),
            config.exec_root.join("bundles"),
            crate::supervisor::directory(&config.exec_root),
        ];
        for directory in private {
            let closed = std::fs::create_dir_all(&directory).and_then(|()| {
                std::fs::set_permissions(&directory, std::os::unix::fs::PermissionsExt::from_mode(0o710))
            });
            closed.map_err(EngineError::file("failed to set the mode of", directory))?;
        }
        let overlay = {
            let (data_root, without) = (config.data_root.clone(), config.kernel_without.clone());
            try_blocking(move || Overlay::probe(&data_root, &without)).await?
        };
        let events = Arc::new(EventBus::default());
        let sink = object_events(&events);
        let images = ImageStore::open(ImageStoreConfig {
            registries: config.registries.clone(),
            boot: skep_os::boot::of_host(&config.exec_root),
            ..ImageStoreConfig::new(&config.data_root, Arc::clone(&sink))
        })
        .await?;
        let volumes = VolumeStore::open(&config.data_root, sink).await?;
        let (connection, known, reader) = Connection::open(&config).await?;
        let features = crate::spec::HostFeatures {
            time_namespace: !config.kernel_without.contains(skep_model::nodes::kernel::KernelFeature::TimeNamespace)
                && crate::kernel::has_time_namespaces(),
            thermal_counters: crate::kernel::thermal_counters(),
            ..crate::cgroup::detect(&config.cgroup_parent, &config.kernel_without)
        };
        let engine = Self {
            inner: Arc::new(Inner {
                features,
                overlay,
                filters: crate::seccomp::Filters::new(config.exec_root.join("seccomp")),
                events,
                sandboxes,
                images,
                volumes,
                metrics: Default::default(),
                registry: RwLock::new(Registry::default()),
                execs: Mutex::default(),
                connection: RwLock::new(Some(connection)),
                settled: AtomicBool::new(false),
                ends_with_host: AtomicBool::new(false),
                tasks: TaskTracker::new(),
                closing: CancellationToken::new(),
                config,
            }),
        };
        engine.load_all();
        engine.adopt_all(known).await?;
        engine.remove_stale().await;
        if let Err(error) = engine.inner.images.sweep().await {
            // Most likely the disk is full. The next removal of an image tries again.
            tracing::warn!(error = &error as &dyn std::error::Error, "could not remove unused layers");
        }
        engine.watch_supervisor(reader);
        Ok(engine)
    }

    /// Makes the supervisor execute the program at `exe`. All containers go on running.
    #[boxed]
    pub async fn upgrade_supervisor(&self, exe: &Path) -> Result<()> {
        self.connection()?.upgrade(&exe.to_string_lossy()).await
    }

    /// Process id of the supervisor, for memory figures.
    pub fn supervisor_pid(&self) -> Option<i32> {
        self.connection().ok().map(|c| c.supervisor_pid)
    }

    fn load_all(&self) {
        let folder = self.inner.config.data_root.join("containers");
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            let dir = entry.path();
            let record = match load(&dir) {
                Ok(record) => {
                    super::durable::keep_at_start(&dir, &record);
                    record
                }
                Err(error) if dir.join("config.json").exists() && super::durable::may_have_data(&dir) => {
                    // The container's data is worth more than a tidy directory.
                    tracing::error!(path = %dir.display(), %error, "could not read the record of a container, its files are kept");
                    continue;
                }
                Err(error) => {
                    // The container was being created or removed when the daemon ended.
                    tracing::info!(path = %dir.display(), %error, "removed the files of a container without a record");
                    crate::rootfs::unmount(&dir.join("merged"));
                    let _ = std::fs::remove_dir_all(&dir);
                    continue;
                }
            };
            if let Ok(image) = record.image_id.parse() {
                let _ = self.inner.images.hold(record.id.as_str(), &image);
            }
            self.hold_mounted_images(&record);
            for mount in record.mounts.iter().filter(|m| m.kind == "volume") {
                self.inner.volumes.adopt_reference(&mount.name, record.id.as_str());
                self.inner.volumes.note_successor(&mount.name, &record.config.labels, &mount.destination);
            }
            for mount in record.mounts.iter().filter(|mount| mount.kind == "bind" && mount.rw) {
                self.inner.volumes.note_compose_folder(&record.config.labels, &mount.source);
            }
            if record.state.status.is_alive() {
                self.adopt_mounts(&record);
            }
            let mut registry = self.registry_mut();
            registry.by_name.insert(record.name.clone(), record.id.clone());
            registry.by_id.insert(record.id.clone(), Arc::new(Container::new(dir, record)));
        }
    }

    fn adopt_mounts(&self, record: &ContainerRecord) {
        for mount in record.mounts.iter().filter(|mount| mount.kind == "volume") {
            self.inner.volumes.adopt_mount(&mount.name, record.id.as_str(), Access::of(mount.rw));
        }
        for (name, access) in self.devices_by_path(record) {
            self.inner.volumes.adopt_mount(&name, record.id.as_str(), access);
        }
    }

    async fn adopt_all(&self, known: Vec<Known>) -> Result<()> {
        let connection = self.connection()?;
        let mut known: HashMap<String, Known> = known.into_iter().map(|k| (k.id.clone(), k)).collect();
        for container in self.containers() {
            match known.remove(container.id.as_str()) {
                Some(known) => self.adopt(&container, &connection, known).await?,
                None => self.end_lost_run(&container, &connection, LostWith::Host).await,
            }
        }
        // The daemon died before it had stored the container, or while it removed it.
        for (id, known) in known {
            if known.exit.is_none() {
                let _ = connection.signal(&id, "", libc::SIGKILL).await;
            }
            let _ = connection.forget(&id, "").await;
        }
        Ok(())
    }

    /// Adopts a container whose process, or at least its exit code and last output, the supervisor still has.
    async fn adopt(&self, container: &Arc<Container>, connection: &Connection, known: Known) -> Result<()> {
        let record = container.record();
        let seen = record.state.finished_at.0 >= known.started_at && !record.state.status.is_alive();
        if known.exit.is_some() && seen {
            // Everything is recorded, but the supervisor was not told.
            return connection.forget(&known.id, "").await;
        }
        let record = container.update_or_warn(|r| {
            let started_at = skep_model::Timestamp(known.started_at);
            if !r.state.status.is_alive() || r.state.pid != known.pid {
                // The previous daemon died before it had recorded that the container runs.
                r.state = super::run::running(r, known.pid, started_at);
            }
        });
        self.adopt_mounts(&record);
        self.adopt_occupant(&record);
        self.thaw_unless_paused(&record);
        let log = self.open_log(&record, false).await.unwrap_or_else(|error| {
            tracing::warn!(container.id = %container.id, %error, "could not log the output of a container");
            None
        });
        *locked(&container.log) = log;
        container.update_run_state(|run_state| run_state.alive = true);
        self.attach_run(container, known.stdio);
        match known.exit {
            Some(exit) => self.end_run(container, connection, exit).await,
            None => self.watch_run(container)?,
        }
        Ok(())
    }

    /// Handles a container that is marked as running, but whose process the supervisor does not have.
    async fn end_lost_run(&self, container: &Arc<Container>, connection: &Connection, lost_with: LostWith) {
        if container.record().state.status == Status::Removing {
            self.remove_later(container);
            return;
        }
        if !container.record().state.status.is_alive() {
            return;
        }
        let cgroup = self.cgroup(&container.record());
        kill_all(cgroup).await;
        let file = crate::supervisor::exits_directory(&self.inner.config.exec_root).join(container.id.as_str());
        let written = std::fs::read(file).ok().and_then(|text| serde_json::from_slice(&text).ok());
        let lost = Exit { code: UNKNOWN_EXIT, signal: 0, at: skep_os::clock::now().0 };
        let exit = written.unwrap_or_else(|| {
            // The container did not fail by itself, so its restart policy does not count this end.
            container.change(|r| r.restart_count = 0);
            if lost_with == LostWith::Supervisor {
                container.change(|r| r.state.error = SUPERVISOR_DIED.to_owned());
            }
            lost
        });
        self.end_run(container, connection, exit).await;
    }

    /// Removes what a dead daemon or a reboot has left of containers that do not run: mounts, cgroups, bundles and
    /// runtime state.
    async fn remove_stale(&self) {
        let containers = self.containers();
        let living: Vec<ContainerId> =
            containers.iter().filter(|c| c.record().state.status.is_alive()).map(|c| c.id.clone()).collect();
        let with_sandbox = [&living[..], &self.adopt_pods().await].concat();
        if let Err(error) = self.inner.sandboxes.retain(&with_sandbox).await {
            tracing::warn!(%error, "could not remove network sandboxes without a container");
        }
        let alive = move |name: &str| living.iter().any(|id| id.as_str() == name);
        let engine = self.clone();
        let _ = try_blocking(move || {
            for container in containers.iter().filter(|c| !alive(c.id.as_str())) {
                crate::rootfs::unmount(&container.dir.join("merged"));
            }
            let inner = &engine.inner;
            let parent = engine.cgroup_parent();
            // Only groups named like a container: the parent group may be the user's, and have others in it.
            let ours = |name: &&String| name.len() == 64 && name.parse::<ContainerId>().is_ok() && !alive(name);
            for name in crate::cgroup::groups_of(&inner.features, parent).iter().filter(ours) {
                let group = crate::cgroup::Cgroup::new(&inner.features, &format!("{parent}/{name}"));
                group.kill_all();
                group.remove();
            }
            engine.remove_workspaces();
            let folders =
                [inner.config.exec_root.join("bundles"), crate::supervisor::state_root(&inner.config.exec_root)];
            for entry in folders.iter().flat_map(std::fs::read_dir).flatten().flatten() {
                if !alive(&entry.file_name().to_string_lossy()) {
                    super::start::BUNDLE_MOUNTS
                        .iter()
                        .for_each(|name| crate::rootfs::unmount(&entry.path().join(name)));
                    let _ = std::fs::remove_dir_all(entry.path());
                }
            }
            Ok::<_, EngineError>(())
        })
        .await;
    }

    /// Starts the containers that were waiting for a restart, and those that must run according to their policy.
    fn apply_policies(&self) {
        for container in self.containers() {
            let record = container.record();
            let waiting = record.state.status == Status::Restarting;
            let stopped = record.state.status == Status::Exited;
            if record.state.status == Status::Created && record.host_config.auto_remove {
                // As in Docker. After a power failure, this may also be an outdated record of one that ran.
                self.remove_later(&container);
            }
            if !waiting && !stopped {
                continue;
            }
            if starts_with_daemon(&record) {
                let _ = container.update(|r| r.state.status = Status::Restarting);
                container.update_run_state(|run_state| run_state.restarting = true);
                self.restart_after(&container, Duration::ZERO);
            } else if waiting {
                let _ = container.update(|r| r.state.status = Status::Exited);
            } else if record.host_config.auto_remove {
                self.remove_later(&container);
            }
        }
    }

    /// Reconnects after the supervisor has crashed or was upgraded, and brings all containers up to date.
    fn watch_supervisor(&self, reader: tokio::task::JoinHandle<()>) {
        let engine = self.clone();
        self.inner.tasks.spawn(async move {
            let mut reader = reader;
            loop {
                tokio::select! {
                    _ = &mut reader => {}
                    () = engine.inner.closing.cancelled() => return,
                }
                tracing::warn!("connection to the supervisor lost");
                let Some(next) = engine.reconnect().await else { return };
                reader = next;
            }
        });
    }

    async fn reconnect(&self) -> Option<tokio::task::JoinHandle<()>> {
        loop {
            match Connection::open(&self.inner.config).await {
                Ok((connection, known, reader)) => {
                    *write_locked(&self.inner.connection) = Some(connection.clone());
                    self.resume_all(&connection, known).await;
                    return Some(reader);
                }
                Err(error) => tracing::warn!(%error, "could not connect to the supervisor"),
            }
            tokio::select! {
                () = tokio::time::sleep(Duration::from_secs(1)) => {}
                () = self.inner.closing.cancelled() => return None,
            }
        }
    }

    /// The output still comes from the open pipes, so only the ends of the runs have to be awaited again.
    async fn resume_all(&self, connection: &Connection, known: Vec<Known>) {
        let known: BTreeMap<String, Known> = known.into_iter().map(|k| (k.id.clone(), k)).collect();
        for container in self.containers() {
            if !container.record().state.status.is_alive() {
                continue;
            }
            match known.get(container.id.as_str()) {
                Some(Known { exit: Some(exit), .. }) => self.end_run(&container, connection, *exit).await,
                Some(_) => {
                    let _ = self.watch_run(&container);
                }
                None => self.end_lost_run(&container, connection, LostWith::Supervisor).await,
            }
        }
    }
}

fn object_events(events: &Arc<EventBus>) -> EventSink {
    let events = Arc::clone(events);
    Arc::new(move |event| {
        let kind = match event.kind {
            ObjectKind::Image => EventKind::Image,
            ObjectKind::Volume => EventKind::Volume,
        };
        events.emit(kind, event.action, event.id, event.attributes);
    })
}

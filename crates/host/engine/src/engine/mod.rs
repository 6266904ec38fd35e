//! The API of the container engine. [`Engine`] is a handle that is cheap to clone. Its methods are in one file per
//! group of operations.

mod adopt;
mod alias;
mod attach;
mod create;
mod defaults;
mod devices;
mod docker_root;
mod durable;
mod exec;
mod files;
mod forward;
mod freeze;
mod health;
mod hook;
mod host_memory;
mod image_mounts;
mod imported;
mod lifecycle;
mod links;
mod low_priority;
mod merge;
mod mounts;
mod observe;
mod occupancy;
mod pod;
mod pod_commands;
mod pod_volumes;
mod remove;
mod restart;
mod run;
mod saturation;
mod security;
mod shipped;
mod shutdown;
mod signal;
mod socket_mounts;
mod start;
mod task_logs;
mod termination;
mod validate;
mod workspace;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, RwLock};

use skep_image::{ImageId, ImageStore};
use skep_model::ContainerId;
use skep_model::nodes::kernel::KernelFeature;
use skep_os::{locked, read_locked, try_blocking, write_locked};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::devices::kill_users_without_daemon;
pub use self::files::{ExtractOptions, FileStat};
pub use self::freeze::Frozen;
pub use self::hook::Hook;
pub use self::start::step::{BuildStep, StepEnd};
pub use self::workspace::Workspace;
use crate::boxed;
use crate::cgroup::Cgroup;
use crate::config::{EngineConfig, SandboxDriver};
use crate::container::*;
use crate::error::{EngineError, Result};
use crate::event::{EventBus, EventKind};
use crate::handle::Container;
use crate::metrics::{Counters, Metrics};
use crate::rootfs::overlay::{Durability, Overlay};
use crate::seccomp::Filters;
use crate::spec::HostFeatures;
use crate::spec::support::Limit;
use crate::supervisor::client::Connection;
use crate::volume::VolumeStore;

use exec::Exec;

/// Cheap to clone; all clones are the same engine.
///
/// `key` is always an id, an unambiguous beginning of one, or a name (with or without slash).
#[derive(Clone)]
pub struct Engine {
    inner: Arc<Inner>,
}

struct Inner {
    config: EngineConfig,
    features: HostFeatures,
    overlay: Overlay,
    events: Arc<EventBus>,
    sandboxes: Arc<dyn SandboxDriver>,
    images: ImageStore,
    volumes: VolumeStore,
    metrics: Metrics,
    filters: Filters,
    registry: RwLock<Registry>,
    execs: Mutex<HashMap<String, Arc<Exec>>>,
    connection: RwLock<Option<Connection>>,
    /// True once the previous daemon's containers are up to date. Before that, no restart policy starts anything.
    settled: AtomicBool,
    /// True while containers are stopped because the host goes down.
    ends_with_host: AtomicBool,
    tasks: TaskTracker,
    closing: CancellationToken,
}

#[derive(Default)]
struct Registry {
    by_id: BTreeMap<ContainerId, Arc<Container>>,
    by_name: HashMap<String, ContainerId>,
}

impl Engine {
    pub fn config(&self) -> &EngineConfig {
        &self.inner.config
    }

    /// Limits that this host's kernel can set for containers.
    pub fn limits(&self) -> &BTreeSet<Limit> {
        &self.inner.features.limits
    }

    pub fn has_cgroup_v2(&self) -> bool {
        self.inner.features.cgroup_v2
    }

    /// Names of optional kernel features that this host lacks or has switched off.
    pub fn missing_features(&self) -> impl Iterator<Item = &'static str> {
        let has = [
            (KernelFeature::OverlayVolatile, self.inner.overlay.is_volatile()),
            (KernelFeature::CgroupKill, self.inner.features.cgroup_kill),
            (KernelFeature::TimeNamespace, self.inner.features.time_namespace),
        ];
        has.into_iter().filter(|(_, is_there)| !is_there).map(|(feature, _)| feature.name())
    }

    pub fn events(&self) -> &Arc<EventBus> {
        &self.inner.events
    }

    pub fn images(&self) -> &ImageStore {
        &self.inner.images
    }

    pub fn volumes(&self) -> &VolumeStore {
        &self.inner.volumes
    }

    /// Newest first.
    pub fn list(&self, options: ListOptions) -> Vec<Arc<ContainerRecord>> {
        let mut records: Vec<_> = self.containers().iter().map(|c| self.shown(c)).collect();
        if !options.all {
            records.retain(|r| r.state.status.is_alive());
        }
        records.sort_by_key(|r| std::cmp::Reverse(r.created_at));
        records
    }

    pub fn inspect(&self, key: &str) -> Result<Arc<ContainerRecord>> {
        let container = self.find(key).or_else(|error| self.find_by_link(key).ok_or(error))?;
        Ok(self.with_shown_links(self.shown(&container)))
    }

    /// Sizes of the writable layer and of the whole root file system, in bytes (`inspect?size=1`, `ps -s`).
    #[boxed]
    pub async fn sizes(&self, key: &str) -> Result<(u64, u64)> {
        let graph = self.graph(&*self.find(key)?);
        try_blocking(move || {
            let upper = crate::rootfs::size_of(&graph.upper);
            let lower: u64 = graph.lower.iter().map(|l| crate::rootfs::size_of(l)).sum();
            Ok((upper, upper + lower))
        })
        .await
    }

    /// Containers of an image (given by id), and whether they run. Used to refuse the removal of the image.
    pub fn containers_of_image(&self, image_id: &str) -> Vec<skep_image::ContainerUse> {
        let uses = |c: Arc<Container>| {
            let record = c.record();
            let is_mounted = record.mounts.iter().any(|mount| mount.kind == "image" && mount.source == image_id);
            (record.image_id == image_id || is_mounted).then(|| skep_image::ContainerUse {
                container_id: record.id.to_string(),
                running: record.state.status.is_alive(),
            })
        };
        self.containers().into_iter().filter_map(uses).collect()
    }

    // ---- used by the other files of this module ----

    fn registry(&self) -> std::sync::RwLockReadGuard<'_, Registry> {
        read_locked(&self.inner.registry)
    }

    fn registry_mut(&self) -> std::sync::RwLockWriteGuard<'_, Registry> {
        write_locked(&self.inner.registry)
    }

    fn containers(&self) -> Vec<Arc<Container>> {
        self.registry().by_id.values().cloned().collect()
    }

    /// Finds a container by full id, name, task's alias, or beginning of an id, in this order.
    fn find(&self, key: &str) -> Result<Arc<Container>> {
        let registry = self.registry();
        let key = key.strip_prefix('/').unwrap_or(key);
        if key.is_empty() {
            return Err(EngineError::Invalid("invalid container name or ID: value is empty".to_owned()));
        }
        let exact = key.parse().ok().and_then(|id: ContainerId| registry.by_id.get(&id));
        let named = || registry.by_name.get(key).and_then(|id| registry.by_id.get(id));
        if let Some(found) = exact.or_else(named) {
            return Ok(Arc::clone(found));
        }
        if let Some(found) = alias::find(registry.by_id.values(), key)? {
            return Ok(Arc::clone(found));
        }
        let mut candidates = registry.by_id.values().filter(|c| c.id.as_str().starts_with(key));
        match (candidates.next(), candidates.next()) {
            (Some(found), None) => Ok(Arc::clone(found)),
            (Some(_), Some(_)) => Err(EngineError::AmbiguousPrefix(key.to_owned())),
            (None, _) => Err(EngineError::NoSuchContainer(key.to_owned())),
        }
    }

    /// Returns the record with the fields that are not on disk.
    fn shown(&self, container: &Container) -> Arc<ContainerRecord> {
        let execs = locked(&self.inner.execs);
        let mut exec_ids: Vec<String> =
            execs.values().filter(|e| e.container_id == container.id && !e.has_ended()).map(|e| e.id.clone()).collect();
        drop(execs);
        exec_ids.sort();
        let graph = self.graph(container);
        container.change(|record| {
            record.exec_ids = exec_ids;
            record.graph = graph;
        })
    }

    fn graph(&self, container: &Container) -> GraphDirs {
        let image: Option<ImageId> = container.record().image_id.parse().ok();
        let lower = image.and_then(|id| self.inner.images.rootfs_layers(&id).ok()).unwrap_or_default();
        crate::rootfs::graph(&container.dir, lower)
    }

    pub fn counters(&self) -> Counters {
        self.inner.metrics.read()
    }

    /// Names of this host's CDI devices. Blocks.
    pub fn cdi_devices(&self) -> Vec<String> {
        crate::spec::cdi::Registry::read(&self.inner.config.cdi_spec_dirs).devices().into_keys().collect()
    }

    fn cgroup_path(&self, record: &ContainerRecord) -> String {
        format!("{}/{}", self.cgroup_parent_of(record), record.id)
    }

    fn cgroup_parent_of(&self, record: &ContainerRecord) -> String {
        match record.host_config.cgroup_parent.as_str() {
            "" => self.cgroup_parent().to_owned(),
            own => crate::cgroup::parent_path(own),
        }
    }

    fn cgroup_parent(&self) -> &str {
        &self.inner.config.cgroup_parent
    }

    fn cgroup(&self, record: &ContainerRecord) -> Cgroup {
        Cgroup::new(&self.inner.features, &self.cgroup_path(record))
    }

    fn oci_bundle(&self, id: &ContainerId) -> PathBuf {
        self.inner.config.exec_root.join("bundles").join(id.as_str())
    }

    fn connection(&self) -> Result<Connection> {
        read_locked(&self.inner.connection)
            .clone()
            .ok_or_else(|| EngineError::Unavailable("the container supervisor is not connected".to_owned()))
    }

    /// Emits an event for each network of a container that starts or ends.
    fn emit_for_networks(&self, record: &ContainerRecord, action: &str) {
        for endpoint in record.sandbox.iter().flat_map(|sandbox| &sandbox.endpoints) {
            let attributes =
                [("container", record.id.as_str()), ("name", &endpoint.network_name), ("type", &endpoint.driver)];
            let attributes = attributes.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            self.inner.events.emit(EventKind::Network, action, endpoint.network_id.to_string(), attributes);
        }
    }

    /// Emits an event of a container, with the attributes that moby adds to all of them.
    pub fn emit(&self, record: &ContainerRecord, action: impl Into<String>, extra: &[(&str, String)]) {
        let mut attributes: BTreeMap<String, String> = record.config.labels.clone();
        attributes.insert("name".to_owned(), record.name.clone());
        attributes.insert("image".to_owned(), record.config.image.clone());
        for (key, value) in extra {
            attributes.insert((*key).to_owned(), value.clone());
        }
        self.inner.events.emit(EventKind::Container, action, record.id.to_string(), attributes);
    }
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine").field("data_root", &self.inner.config.data_root).finish_non_exhaustive()
    }
}

/// The containers of swarm tasks and of `--rm` do not outlive a crash of the host anyway.
fn durability(record: &ContainerRecord) -> Durability {
    if record.task.is_some() || record.host_config.auto_remove { Durability::Discarded } else { Durability::Kept }
}

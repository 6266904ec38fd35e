//! State that all routes share.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, RwLock};

use skep_builder::Builder;
use skep_deployer::Deployer;
use skep_engine::Engine;
use skep_engine::volume::VolumeStore;
use skep_image::ImageStore;
use skep_installer::Installer;
use skep_model::{NodeId, Timestamp};
use skep_node::Node;
use skep_observer::Observer;
use skep_os::{read_locked, write_locked};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::auth::Caller;

/// Facts about the daemon for `/info` and `/version`.
#[derive(Clone, Debug, Default)]
pub struct About {
    /// Id of this engine, which survives restarts. The CLI shows it as `ID`.
    pub id: String,
    /// `Server Version` in `docker info`.
    pub version: String,
    pub git_commit: String,
    pub build_time: String,
    pub started_at: Timestamp,
    /// `--label`.
    pub labels: Vec<String>,
    /// `--node-generic-resource`.
    pub generic_resources: Vec<skep_model::nodes::generic::GenericResource>,
    pub debug: bool,
    pub live_restore: bool,
    pub data_root: PathBuf,
    pub exec_root: PathBuf,
    pub insecure_registries: Vec<String>,
    pub registry_mirrors: Vec<String>,
    /// `--seccomp-profile`.
    pub seccomp_profile: String,
    /// Warnings about the daemon's options that `docker info` shows.
    pub warnings: Vec<String>,
    /// `HTTP_PROXY` and similar variables, as `docker info` shows them.
    pub proxies: BTreeMap<String, String>,
    /// Driver -> default options of the swarm's networks (`--default-network-opt`).
    pub default_network_options: BTreeMap<String, BTreeMap<String, String>>,
}

/// Cheap to clone.
#[derive(Clone)]
pub struct ServerState {
    inner: Arc<Inner>,
}

struct Inner {
    node: Node,
    engine: Engine,
    builder: Builder,
    installer: Arc<Installer>,
    about: RwLock<Arc<About>>,
    /// Execs on other nodes that were made through this one, oldest first.
    execs: Mutex<VecDeque<(String, NodeId)>>,
    /// Execs that operators made, oldest first.
    exec_owners: Mutex<VecDeque<(String, Caller)>>,
    observer: Arc<Observer>,
    deployer: Arc<Deployer>,
    /// The open port of the Kubernetes API, or why it is not open. `None` while it should not be.
    kubernetes_port: watch::Sender<Option<Result<u16, String>>>,
    /// Ends all streams and hijacked connections.
    stop: CancellationToken,
    /// Work that outlives its connection: hijacked streams, and changes whose client has disconnected.
    work: TaskTracker,
}

impl ServerState {
    pub fn new(node: Node, builder: Builder, installer: Arc<Installer>, about: About) -> Self {
        let engine = node.engine().clone();
        let observer = Arc::new(Observer::new(node.clone(), about.data_root.clone(), about.started_at));
        let deployer = Arc::new(Deployer::new(node.clone(), &about.data_root));
        Self {
            inner: Arc::new(Inner {
                node,
                engine,
                builder,
                installer,
                about: RwLock::new(Arc::new(about)),
                execs: Mutex::default(),
                exec_owners: Mutex::default(),
                observer,
                deployer,
                kubernetes_port: watch::Sender::default(),
                stop: CancellationToken::new(),
                work: TaskTracker::new(),
            }),
        }
    }

    pub(crate) fn node(&self) -> &Node {
        &self.inner.node
    }

    pub(crate) fn engine(&self) -> &Engine {
        &self.inner.engine
    }

    pub(crate) fn builder(&self) -> &Builder {
        &self.inner.builder
    }

    pub(crate) fn installer(&self) -> &Installer {
        &self.inner.installer
    }

    pub(crate) fn execs(&self) -> &Mutex<VecDeque<(String, NodeId)>> {
        &self.inner.execs
    }

    pub(crate) fn exec_owners(&self) -> &Mutex<VecDeque<(String, Caller)>> {
        &self.inner.exec_owners
    }

    pub(crate) fn observer(&self) -> &Arc<Observer> {
        &self.inner.observer
    }

    pub(crate) fn deployer(&self) -> &Arc<Deployer> {
        &self.inner.deployer
    }

    pub(crate) fn kubernetes_port(&self) -> &watch::Sender<Option<Result<u16, String>>> {
        &self.inner.kubernetes_port
    }

    pub(crate) fn images(&self) -> &ImageStore {
        self.inner.engine.images()
    }

    pub(crate) fn volumes(&self) -> &VolumeStore {
        self.inner.engine.volumes()
    }

    pub(crate) fn about(&self) -> Arc<About> {
        read_locked(&self.inner.about).clone()
    }

    /// Changes these facts when the daemon's configuration is reloaded.
    pub fn change_about(&self, change: impl FnOnce(&mut About)) -> Arc<About> {
        let mut about = write_locked(&self.inner.about);
        change(Arc::make_mut(&mut about));
        about.clone()
    }

    pub(crate) fn stop(&self) -> &CancellationToken {
        &self.inner.stop
    }

    pub(crate) fn work(&self) -> &TaskTracker {
        &self.inner.work
    }
}

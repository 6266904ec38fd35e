//! The real [`Executor`], through which the agent acts on its host. It runs tasks as containers of this host's engine,
//! and configures their networks through the crate `net`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use skep_agent::slot::Found;
use skep_agent::spec::{self, ContainerPlan, FileMount, LABEL_TASK_ID, LABEL_TASK_NAME, PullRequest};
use skep_agent::task::{Exit, Observation, Started, TaskEvent};
use skep_boxed::boxed;
use skep_cluster::message::LogRequest;
use skep_cluster::transport::HostsNetwork;
use skep_engine::container::{
    ContainerRecord, CreateRequest, ListOptions, PodPlace, RemoveOptions, Status, StopOptions, TaskExtras, TaskFile,
    WaitCondition,
};
use skep_engine::volume::{Seals, Volume};
use skep_engine::{Engine, EngineError};
use skep_image::{ImageError, ProgressSender, PullOptions, RegistryAuth};
use skep_model::ErrorKind;
use skep_model::containers::container::MountPoint;
use skep_model::containers::secret::SecretBytes;
use skep_model::nodes::generic::GenericResource;
use skep_model::nodes::kernel;
use skep_model::nodes::node::NodeDescription;
use skep_model::worker::images::is_bare_id;
use skep_model::worker::images::pin_of;
use skep_model::worker::plan::HostPlan;

use skep_model::data::volume::Marker;
use skep_model::data::volume::occupancy::{KnownHomes, Occupants};
use skep_model::data::volume_owner::ExistingVolume;
use skep_model::services::storage::is_shared_volume;
use skep_model::services::task::Task;
use skep_model::services::task_error::START_FAILED;
use skep_model::{ContainerId, Labels, TaskId};
use skep_net::Net;
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, watch};

use super::executor::{Executor, LogLines, TaskContext};
use super::pods::{self, Pods};
use super::records::{self, exit_of, facts_of, health_of};
use super::{plan_journal, shipped, task_logs};
use crate::config::NodeConfig;
use crate::disk_report::DiskReport;
use crate::disk_reserve::{Need, Reserve};
use crate::hostname::Hostname;
use crate::proxy::{HostProxy, containers};

/// Pulls with the logins that the swarm has at that moment.
pub(crate) trait ServiceImages: Send + Sync {
    /// Gets the image of a service. `own` is the login in its task or order, which is tried after the swarm's.
    fn pull<'a>(&'a self, image: &'a str, own: Option<&'a SecretBytes>) -> BoxFuture<'a, Result<(), ImageError>>;
}

/// What an image is pulled for. A service also has the swarm's logins, a Kubernetes pod only its `imagePullSecrets`.
#[derive(Clone, Copy)]
enum User {
    Service,
    KubernetesPod,
}

pub(crate) struct EngineExecutor {
    pub(crate) engine: Engine,
    service_images: Arc<dyn ServiceImages>,
    net: Net,
    disk: Arc<DiskReport>,
    pub(crate) proxy: Arc<HostProxy>,
    containers_for_leader: containers::Watch,
    containers_for_proxy: containers::Watch,
    plan_journal: PathBuf,
    exec_root: PathBuf,
    hostname: Hostname,
    labels: watch::Receiver<Labels>,
    generic_resources: Vec<GenericResource>,
    version: String,
    connections: mpsc::Sender<DuplexStream>,
    /// One lock per image, so that it is pulled only once; the others then find it here.
    pulls: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

impl EngineExecutor {
    /// `connections` receives managers' connections to the API of this host's containers.
    pub(crate) fn new(
        config: &NodeConfig,
        engine: Engine,
        service_images: Arc<dyn ServiceImages>,
        net: Net,
        disk: Arc<DiskReport>,
        connections: mpsc::Sender<DuplexStream>,
    ) -> Self {
        Self {
            proxy: HostProxy::new(net.proxy_sockets(), config.hostname.clone()),
            containers_for_leader: containers::Watch::new(&engine),
            containers_for_proxy: containers::Watch::new(&engine),
            engine,
            service_images,
            net,
            disk,
            exec_root: config.exec_root.clone(),
            plan_journal: config.exec_root.join(plan_journal::FILE),
            hostname: config.hostname.clone(),
            labels: config.labels.subscribe(),
            generic_resources: config.generic_resources.clone(),
            version: config.engine_version.clone(),
            connections,
            pulls: Mutex::default(),
        }
    }

    fn container_of(&self, task_id: &TaskId) -> Option<Arc<ContainerRecord>> {
        self.engine
            .list(ListOptions { all: true })
            .into_iter()
            .find(|c| c.config.labels.get(LABEL_TASK_ID).is_some_and(|id| id == task_id.as_str()))
    }

    fn pull_turn(&self, image: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut pulls = self.pulls.lock().unwrap_or_else(PoisonError::into_inner);
        pulls.retain(|_, turn| Arc::strong_count(turn) > 1);
        pulls.entry(image.to_owned()).or_default().clone()
    }

    /// Uses an image that is present without asking the registry: the tag was resolved to a digest when the service was
    /// written, and a digest cannot change. (moby pulls anyway, unless `DOCKER_SERVICE_PREFER_OFFLINE_IMAGE` is set.)
    pub(crate) async fn get_image(&self, request: &PullRequest) -> Result<(), ImageError> {
        self.get_image_for(User::Service, request).await
    }

    async fn get_image_for(&self, user: User, request: &PullRequest) -> Result<(), ImageError> {
        /// Time for which a node keeps trying before a task fails for its image.
        const PATIENCE: std::time::Duration = std::time::Duration::from_mins(2);
        let attempt = || self.try_to_get_image(user, request).boxed();
        skep_outbound::retry::patiently(PATIENCE, ImageError::is_temporary, attempt).await
    }

    async fn try_to_get_image(&self, user: User, request: &PullRequest) -> Result<(), ImageError> {
        let images = self.engine.images();
        if images.resolve(&request.image).is_ok() {
            return images.renew_borrowed(&request.image).await;
        }
        let turn = self.pull_turn(&request.image);
        let _turn = turn.lock().await;
        if images.resolve(&request.image).is_ok() {
            return Ok(());
        }
        if let Some(id) = request.image.parse().ok().filter(|_| is_bare_id(&request.image)) {
            return images.fetch_by_id(&id).await;
        }
        match user {
            User::Service => self.service_images.pull(&request.image, request.auth.as_ref()).await,
            User::KubernetesPod => images.pull_for_task(&request.image, auth_of(request)?.as_slice()).await,
        }
    }

    /// Pulls an image that the host has. That copy serves while the registry cannot be reached, but not if it refuses.
    async fn refresh_image(&self, request: &PullRequest) -> Result<(), ImageError> {
        // The first caller downloads what is new. The others then only ask, all at once.
        let turn = self.pull_turn(&request.image);
        let first = turn.try_lock();
        if first.is_err() {
            drop(turn.lock().await);
        }
        let options = PullOptions { auth: auth_of(request)?, platform: None };
        match self.engine.images().pull(&request.image, options, ProgressSender::silent()).await {
            Err(error) if error.is_without_verdict() => {
                tracing::info!(image = request.image, %error, "cannot reach the registry: using the host's image");
                Ok(())
            }
            pulled => pulled.map(drop),
        }
    }

    /// Same as [`Self::get_image`], with Docker's text for a task's error.
    pub(crate) async fn pull_image(&self, request: &PullRequest) -> Result<(), String> {
        match self.get_image(request).await {
            Ok(()) => Ok(()),
            Err(ImageError::Invalid(reason) | ImageError::LoginRefused(reason)) => Err(reason),
            // The image exists or may exist, so Docker's text below would mislead.
            Err(error)
                if error.is_disk_full() || error.is_wrong_content() || matches!(error, ImageError::Unavailable(_)) =>
            {
                Err(format!("cannot get image {}: {}", familiar(&request.image), error.sentence()))
            }
            Err(error) => {
                tracing::warn!(image = request.image, %error, "cannot pull");
                Err(format!("No such image: {}", familiar(&request.image)))
            }
        }
    }

    /// Checks that the task may use those of its named volumes that exist.
    fn check_volumes(&self, mounts: &[MountPoint]) -> Result<(), String> {
        for mount in mounts.iter().filter(|mount| mount.kind == "volume") {
            let Some(asked) = &mount.volume_options else { continue };
            let Ok(Volume { name, driver, options, labels, .. }) = &self.engine.volumes().inspect(&mount.source) else {
                continue;
            };
            ExistingVolume { name, driver, options, labels }.check_mount(&asked.labels)?;
        }
        Ok(())
    }

    async fn pull_for_container(&self, task: &Task) -> Result<(), String> {
        for image in task.spec.container.shipped.iter().filter_map(|shipped| shipped.image()) {
            let pulled = self.pull_image(&PullRequest { image: image.to_owned(), auth: None }).await;
            pulled.map_err(|reason| format!("cannot get shipped files from another node: {reason}"))?;
        }
        for request in spec::mounted_images(task) {
            self.pull_image(&request).await?;
        }
        self.pull_image(&spec::pull(task)).await
    }

    async fn create_container(
        &self,
        task: &Task,
        context: &TaskContext,
        plan: ContainerPlan,
        pod: Option<PodPlace>,
    ) -> Result<ContainerId, String> {
        Reserve::of(&self.engine.config().data_root).release(Need::Task);
        self.check_volumes(&plan.host_config.mounts)?;
        // Otherwise the engine would fail only when it starts the container.
        for endpoint in &plan.endpoints {
            self.net.ensure_of_swarm(endpoint).await.map_err(|error| error.to_string())?;
        }
        let files = task_files(plan.files);
        let shipped = shipped::archives(task, context, self.engine.images()).await?;
        let request = CreateRequest {
            name: Some(plan.name),
            config: plan.config,
            host_config: plan.host_config,
            endpoints: plan.endpoints,
            task: Some(TaskExtras { task_id: task.id.to_string(), alias: plan.alias, files, shipped, pod }),
            platform: String::new(),
        };
        self.engine.create(request).await.map(|created| created.id).map_err(|error| error.to_string())
    }

    /// Returns the container, with the others of its pod.
    fn with_pod(&self, container_id: &str) -> Vec<Arc<ContainerRecord>> {
        let Ok(record) = self.engine.inspect(container_id) else { return Vec::new() };
        match record.task.as_ref().filter(|task| task.pod.is_some()) {
            Some(task) => self.engine.containers_of_task(&task.task_id),
            None => vec![record],
        }
    }

    /// They go before the main container, whose namespaces and folders they use.
    async fn remove_members(&self, task_id: &TaskId) -> Result<(), String> {
        for record in self.engine.containers_of_task(task_id.as_str()) {
            if *record.main_id() != record.id {
                self.remove_container(record.id.as_str()).await?;
            }
        }
        Ok(())
    }

    async fn remove_container(&self, key: &str) -> Result<(), String> {
        match self.engine.remove(key, RemoveOptions { force: true, volumes: true }).await {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error.to_string()),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

fn auth_of(request: &PullRequest) -> Result<Option<RegistryAuth>, ImageError> {
    request.auth.as_ref().map_or(Ok(None), |header| RegistryAuth::from_header(&String::from_utf8_lossy(&header.0)))
}

fn plan(task: &Task, context: &TaskContext) -> Result<ContainerPlan, String> {
    spec::container(task, &context.node, &context.secrets, &context.configs, &context.networks)
}

fn task_files(files: Vec<FileMount>) -> Vec<TaskFile> {
    let convert = |FileMount { target, uid, gid, mode, data }| TaskFile { target: target.into(), uid, gid, mode, data };
    files.into_iter().map(convert).collect()
}

fn cpus() -> i64 {
    std::thread::available_parallelism().ok().and_then(|n| i64::try_from(n.get()).ok()).unwrap_or(1)
}

/// Returns true if the error of `stop` or `kill` means that there was nothing to stop.
fn already(error: &EngineError) -> bool {
    matches!(error.kind(), ErrorKind::NotModified | ErrorKind::NotFound | ErrorKind::Conflict)
}

#[boxed]
impl Executor for EngineExecutor {
    async fn describe(&self, root_pem: &str, address: Option<IpAddr>) -> NodeDescription {
        let plugin = |kind: &str, name: &str| (kind.to_owned(), name.to_owned());
        let missing = self.net.missing_features().await.into_iter().chain(self.engine.missing_features());
        let mut engine_labels = kernel::labels_of_missing(missing);
        engine_labels.extend(self.labels.borrow().clone());
        engine_labels.extend(self.disk.labels());
        let (engine, net) = (self.engine.clone(), self.net.clone());
        let inventory = skep_os::blocking(move || super::inventory::read(&engine, &net)).await;
        let exec_root = self.exec_root.clone();
        NodeDescription {
            inventory,
            crashes: skep_os::blocking(move || skep_os::crashes::list(&exec_root)).await,
            containers: self.routed_containers(),
            hostname: self.hostname.get(),
            os: "linux".into(),
            architecture: skep_os::machine::architecture().into(),
            nano_cpus: cpus() * 1_000_000_000,
            memory_bytes: i64::try_from(skep_os::memory::total_bytes()).unwrap_or(i64::MAX),
            generic: self.generic_resources.clone(),
            engine_version: self.version.clone(),
            engine_labels,
            plugins: [
                plugin("Log", "json-file"),
                plugin("Network", "bridge"),
                plugin("Network", "host"),
                plugin("Network", "ipvlan"),
                plugin("Network", "macvlan"),
                plugin("Network", "null"),
                plugin("Network", "overlay"),
                plugin("Volume", "local"),
            ]
            .into_iter()
            // Plugins are not asked what they are: one that hangs would delay the heartbeats.
            .chain(skep_client::plugin::installed().keys().map(|name| plugin("Volume", name)))
            .collect(),
            tls_trust_root_pem: root_pem.to_owned(),
            link_mtu: address.and_then(|address| self.net.underlay_mtu(address)),
            ..NodeDescription::default()
        }
    }

    async fn description_changed(&self) {
        tokio::select! {
            _ = self.disk.changed() => {}
            () = self.containers_for_leader.changed() => {}
        }
    }

    fn hosts_network(&self) -> HostsNetwork {
        HostsNetwork::new(self.net.hosts_network())
    }

    fn routed_containers(&self) -> Vec<skep_model::routing::proxy::RoutedContainer> {
        containers::list(&self.engine)
    }

    async fn routed_containers_changed(&self) {
        self.containers_for_proxy.changed().await;
    }

    async fn observe(&self, task: &Task) -> Observation {
        if task.spec.pod.is_some() {
            return Pods::new(self.engine.clone()).observe(task);
        }
        match self.container_of(&task.id) {
            None => Observation::Absent,
            Some(record) => Observation::Known { container_id: record.id.to_string(), state: facts_of(&record) },
        }
    }

    async fn pull(&self, task: &Task) -> Result<(), String> {
        for own in spec::pod::by_container(task).collect::<Vec<_>>() {
            self.pull_for_container(&own).await?;
        }
        Ok(())
    }

    async fn pull_for_pod(&self, request: &PullRequest, refreshes: bool) -> Result<(), String> {
        let is_refresh =
            refreshes && !spec::is_builtin(&request.image) && self.engine.images().resolve(&request.image).is_ok();
        let pulled = match is_refresh {
            true => self.refresh_image(request).await,
            false => self.get_image_for(User::KubernetesPod, request).await,
        };
        pulled.map_err(|error| error.sentence())
    }

    async fn create(&self, task: &Task, context: &TaskContext) -> Result<String, String> {
        let main = match self.container_of(&task.id) {
            Some(record) => record.id.clone(),
            None => self.create_container(task, context, plan(task, context)?, pods::place(task, 0, None)).await?,
        };
        for (index, own) in spec::pod::by_container(task).enumerate().skip(1).collect::<Vec<_>>() {
            let Some(place) = pods::place(task, index, Some(main.clone())) else { continue };
            let mut plan = plan(&own, context)?;
            spec::pod::adapt_member(task, &place.name, &mut plan);
            if self.engine.inspect(&plan.name).is_err() {
                let name = place.name.clone();
                self.create_container(&own, context, plan, Some(place))
                    .await
                    .map_err(|error| format!("container {name}: {error}"))?;
            }
        }
        Ok(main.to_string())
    }

    fn restore_files(&self, task: &Task, context: &TaskContext, container_id: &str) -> Result<(), String> {
        if !spec::has_files(&task.spec.container) {
            return Ok(());
        }
        self.engine.restore_task_files(container_id, || Ok(task_files(plan(task, context)?.files)))
    }

    fn pods(&self) -> Option<Pods> {
        Some(Pods::new(self.engine.clone()))
    }

    fn cpu_time(&self, container_id: &str) -> Option<Duration> {
        self.with_pod(container_id)
            .iter()
            .filter_map(|record| self.engine.cpu_time(record.id.as_str()))
            .reduce(Duration::saturating_add)
    }

    fn working_set(&self, container_id: &str) -> Option<u64> {
        let records = self.with_pod(container_id);
        records.iter().filter_map(|record| self.engine.working_set(record.id.as_str())).reduce(u64::saturating_add)
    }

    fn has_shared_volume(&self, container_id: &str) -> bool {
        let records = self.with_pod(container_id);
        let written =
            records.iter().flat_map(|record| &record.mounts).filter(|mount| mount.rw && mount.kind == "volume");
        let mut volumes = written.filter_map(|mount| self.engine.volumes().inspect(&mount.name).ok());
        volumes.any(|volume| is_shared_volume(&volume.driver, &volume.options))
    }

    async fn volume_marker(&self, name: &str) -> Option<Marker> {
        let (volumes, name) = (self.engine.volumes().clone(), name.to_owned());
        skep_os::blocking(move || volumes.marker(&name)).await
    }

    fn recheck_volumes(&self) {
        self.engine.volumes().note_change();
    }

    fn follow_homes(&self, homes: KnownHomes, is_fresh: bool) {
        if is_fresh || self.engine.volumes().homes().node.is_none() {
            self.engine.volumes().follow_homes(homes);
        }
    }

    fn occupants(&self) -> tokio::sync::watch::Receiver<Occupants> {
        self.engine.volumes().occupants()
    }

    fn use_seals(&self, seals: Seals) {
        self.engine.volumes().use_seals(seals);
    }

    async fn start(&self, _task: &Task, container_id: &str) -> Result<Started, String> {
        // A volume may have come between the first check and the container. Now the container holds them all.
        if let Ok(record) = self.engine.inspect(container_id) {
            self.check_volumes(&record.host_config.mounts)?;
        }
        // Another writer may have taken the room that was freed for the container's creation.
        Reserve::of(&self.engine.config().data_root).release(Need::Task);
        match self.engine.start(container_id).await {
            // moby's prefix to the engine's error.
            Err(error) if error.kind() != ErrorKind::NotModified => {
                return Err(format!("{START_FAILED}: {error}"));
            }
            Ok(()) | Err(_) => {}
        }
        let record = self.engine.inspect(container_id).map_err(|error| error.to_string())?;
        let (images, name) = (self.engine.images(), &record.config.image);
        let is_only_on_nodes =
            images.borrowed(name).is_some() || name.parse().is_ok_and(|name| images.unpublished(&name).is_some());
        let unpublished_image = (is_only_on_nodes && pin_of(name).is_none()).then(|| record.image_id.clone());
        Ok(Started { unpublished_image, ..records::started(&record) })
    }

    async fn listening(&self, container_id: &str, ports: &[u16], at_most: Duration) {
        let running = || self.engine.inspect(container_id).ok().filter(|r| r.state.status == Status::Running);
        let checked = |record: &ContainerRecord| record.state.health.is_some();
        if let Some(record) = running().filter(|r| !checked(r)) {
            super::sockets::listening(record.state.pid, ports, at_most, || running().is_some()).await;
        }
    }

    async fn watch(&self, container_id: &str, events: mpsc::Sender<TaskEvent>) {
        let mut changes = self.engine.health_changes(container_id).fuse();
        let wait = self.engine.wait(container_id, WaitCondition::NotRunning);
        tokio::pin!(wait);
        let outcome = loop {
            if let Ok(record) = self.engine.inspect(container_id)
                && let Some(health) = &record.state.health
                && record.state.status.is_alive()
            {
                let _ = events.send(TaskEvent::Checked(records::failed_check(&record))).await;
                let _ = events.send(TaskEvent::HealthChanged(health_of(health.status))).await;
            }
            tokio::select! {
                outcome = &mut wait => break outcome,
                Some(()) = changes.next() => {}
            }
        };
        let exit = match (outcome, self.engine.inspect(container_id)) {
            (_, Ok(record)) => task_logs::with_failed_exec(&self.engine, container_id, exit_of(&record)).await,
            (Ok(outcome), Err(_)) => Exit { code: i64::from(outcome.exit_code), cause: outcome.error },
            (Err(error), Err(_)) => Exit { code: 137, cause: error.to_string() },
        };
        let _ = events.send(TaskEvent::Exited(exit)).await;
    }

    async fn stop(&self, container_id: &str, drain: skep_agent::drain::Drain, grace: Duration) -> Result<(), String> {
        if !drain.limit.is_zero()
            && let Ok(record) = self.engine.inspect(container_id)
        {
            super::open_requests::await_end(record.state.pid, drain, self.proxy.clone()).await;
        }
        let timeout_secs = i64::try_from(grace.as_secs_f64().ceil() as u64).ok();
        match self.engine.stop(container_id, StopOptions { timeout_secs, signal: None }).await {
            Err(error) if !already(&error) => Err(error.to_string()),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    async fn kill(&self, container_id: &str) -> Result<(), String> {
        match self.engine.kill(container_id, "KILL").await {
            Err(error) if !already(&error) => Err(error.to_string()),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    async fn lease(&self, container_id: &str, until: Duration) -> Result<(), String> {
        self.engine.lease(container_id, until).await.map_err(|error| error.to_string())
    }

    async fn remove(&self, task: &Task, container_id: Option<&str>) -> Result<(), String> {
        if task.spec.pod.is_some() {
            self.remove_members(&task.id).await?;
        }
        match container_id {
            Some(id) => self.remove_container(id).await,
            None => match self.container_of(&task.id) {
                Some(record) => self.remove_container(record.id.as_str()).await,
                None => Ok(()),
            },
        }
    }

    async fn found(&self) -> Vec<Found> {
        let found = |record: &Arc<ContainerRecord>| {
            let labels = &record.config.labels;
            Some(Found {
                task_id: labels.get(LABEL_TASK_ID).or(record.task.as_ref().map(|task| &task.task_id))?.parse().ok()?,
                task_name: labels.get(LABEL_TASK_NAME).unwrap_or(&record.name).clone(),
                is_running: record.state.status.is_alive(),
            })
        };
        self.engine.list(ListOptions { all: true }).iter().filter_map(found).collect()
    }

    async fn remove_stray(&self, task: &TaskId) -> Result<(), String> {
        self.remove_members(task).await?;
        match self.container_of(task) {
            Some(record) => self.remove_container(record.id.as_str()).await,
            None => Ok(()),
        }
    }

    async fn apply(&self, plan: &Arc<HostPlan>) -> bool {
        let report = self.net.apply(plan).await;
        for problem in &report.failures {
            tracing::warn!(?problem, "the network plan was applied only in part");
        }
        !report.misdirected
    }

    fn plan_journal(&self) -> Option<PathBuf> {
        Some(self.plan_journal.clone())
    }

    fn proxy(&self) -> Option<Arc<HostProxy>> {
        Some(self.proxy.clone())
    }

    async fn serve(&self, connection: DuplexStream) {
        let _ = self.connections.send(connection).await;
    }

    async fn logs(&self, task: &TaskId, request: &LogRequest) -> Result<LogLines, String> {
        let Some(record) = self.container_of(task) else {
            // In Docker too, the log of a removed container is empty, not missing.
            return Ok(stream::empty().boxed());
        };
        task_logs::open(&self.engine, &record, self.with_pod(record.id.as_str()), request).await
    }
}

/// Returns the reference as Docker shows it, with `:latest` if it has no tag.
fn familiar(image: &str) -> String {
    let name = image.rsplit('/').next().unwrap_or(image);
    if name.contains(':') || name.contains('@') { image.to_owned() } else { format!("{image}:latest") }
}

//! [`Executor`] of the daemon: containers of this host's engine, and the kernel state of its `net`.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use skep_agent::slot::Found;
use skep_agent::spec::{self, LABEL_SERVICE_ID, LABEL_TASK_ID, LABEL_TASK_NAME, PullRequest};
use skep_agent::task::{ContainerFacts, Exit, Health, Observation, Started, TaskEvent};
use skep_boxed::boxed;
use skep_cluster::message::LogRequest;
use skep_cluster::transport::HostsNetwork;
use skep_engine::container::{
    ContainerRecord, CreateRequest, HealthStatus, ListOptions, LogsRequest, RemoveOptions, Status, StdStream,
    StopOptions, TaskExtras, TaskFile, WaitCondition,
};
use skep_engine::volume::{Seals, Volume};
use skep_engine::{Engine, EngineError};
use skep_image::{ImageError, RegistryAuth};
use skep_model::ErrorKind;
use skep_model::container::MountPoint;
use skep_model::generic::GenericResource;
use skep_model::images::is_bare_id;
use skep_model::kernel;
use skep_model::node::NodeDescription;
use skep_model::plan::HostPlan;
use skep_model::service::{PortConfig, Protocol, PublishMode};
use skep_model::storage::is_shared_volume;
use skep_model::task::Task;
use skep_model::task_error::START_FAILED;
use skep_model::volume::Marker;
use skep_model::volume_owner::ExistingVolume;
use skep_model::{Labels, NetworkId, TaskId};
use skep_net::Net;
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, watch};

use super::executor::{Executor, LogLine, LogLines, TaskContext};
use super::shipped;
use crate::config::NodeConfig;
use crate::disk_report::DiskReport;
use crate::hostname::Hostname;
use crate::proxy::{HostProxy, containers};

/// In uname's spelling, as Docker shows it (`x86_64`).
pub(crate) const ARCHITECTURE: &str = std::env::consts::ARCH;

pub(crate) struct EngineExecutor {
    engine: Engine,
    net: Net,
    disk: Arc<DiskReport>,
    pub(crate) proxy: Arc<HostProxy>,
    containers_for_leader: containers::Watch,
    containers_for_proxy: containers::Watch,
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
        net: Net,
        disk: Arc<DiskReport>,
        connections: mpsc::Sender<DuplexStream>,
    ) -> Self {
        Self {
            proxy: HostProxy::new(net.proxy_sockets(), config.hostname.clone()),
            containers_for_leader: containers::Watch::new(&engine),
            containers_for_proxy: containers::Watch::new(&engine),
            engine,
            net,
            disk,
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
        let auth = match &request.auth {
            Some(header) => RegistryAuth::from_header(&String::from_utf8_lossy(&header.0))?,
            None => None,
        };
        images.pull_for_task(&request.image, auth).await
    }

    /// Same as [`Self::get_image`], with Docker's text for a task's error.
    pub(crate) async fn pull_image(&self, request: &PullRequest) -> Result<(), String> {
        match self.get_image(request).await {
            Ok(()) => Ok(()),
            Err(ImageError::Invalid(reason)) => Err(reason),
            // The image exists, so Docker's text below would mislead.
            Err(error) if error.is_disk_full() || error.is_wrong_content() => {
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

    async fn remove_container(&self, key: &str) -> Result<(), String> {
        match self.engine.remove(key, RemoveOptions { force: true, volumes: true }).await {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error.to_string()),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

fn cpus() -> i64 {
    std::thread::available_parallelism().ok().and_then(|n| i64::try_from(n.get()).ok()).unwrap_or(1)
}

fn facts_of(record: &ContainerRecord) -> ContainerFacts {
    match record.state.status {
        Status::Created => ContainerFacts::Created,
        Status::Running | Status::Paused | Status::Restarting => ContainerFacts::Running {
            pid: i64::from(record.state.pid),
            health: record.state.health.as_ref().map(|h| health_of(h.status)),
            host_ports: host_ports(record),
            addresses: addresses(record),
        },
        Status::Exited | Status::Dead | Status::Removing => ContainerFacts::Exited(exit_of(record)),
    }
}

fn health_of(status: HealthStatus) -> Health {
    match status {
        HealthStatus::Starting => Health::Starting,
        HealthStatus::Healthy => Health::Healthy,
        HealthStatus::Unhealthy => Health::Unhealthy,
    }
}

fn exit_of(record: &ContainerRecord) -> Exit {
    let cause = match (record.state.oom_killed, record.state.error.as_str()) {
        (true, _) => "OOM killed".to_owned(),
        (false, error) => error.to_owned(),
    };
    Exit { code: i64::from(record.state.exit_code), cause }
}

/// Addresses that this host assigned to the container, on networks that each host makes for itself.
fn addresses(record: &ContainerRecord) -> BTreeMap<NetworkId, Ipv4Addr> {
    let made_here: Vec<&str> =
        record.endpoints.iter().filter(|e| e.made_from.is_some()).map(|e| e.network.as_str()).collect();
    let there = record.sandbox.iter().flat_map(|s| &s.endpoints);
    there
        .filter(|e| made_here.contains(&e.network_id.as_str()))
        .filter_map(|e| Some((e.network_id.clone(), e.ipv4()?)))
        .collect()
}

fn host_ports(record: &ContainerRecord) -> Vec<PortConfig> {
    let published = record.sandbox.iter().flat_map(|s| &s.published);
    published
        // A port on all addresses is listed for both IP versions.
        .filter(|p| p.host_ip.is_ipv4() || !p.host_ip.is_unspecified())
        .map(|p| PortConfig {
            name: String::new(),
            protocol: match p.protocol {
                Protocol::Tcp => Protocol::Tcp,
                Protocol::Udp => Protocol::Udp,
                Protocol::Sctp => Protocol::Sctp,
            },
            target_port: p.container_port,
            published_port: p.host_port,
            mode: PublishMode::Host,
            host_ip: None,
        })
        .collect()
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
        NodeDescription {
            inventory,
            containers: self.routed_containers(),
            hostname: self.hostname.get(),
            os: "linux".into(),
            architecture: ARCHITECTURE.into(),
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

    fn routed_containers(&self) -> Vec<skep_model::proxy::RoutedContainer> {
        containers::list(&self.engine)
    }

    async fn routed_containers_changed(&self) {
        self.containers_for_proxy.changed().await;
    }

    async fn observe(&self, task: &Task) -> Observation {
        match self.container_of(&task.id) {
            None => Observation::Absent,
            Some(record) => Observation::Known { container_id: record.id.to_string(), state: facts_of(&record) },
        }
    }

    async fn pull(&self, task: &Task) -> Result<(), String> {
        for image in task.spec.container.shipped.iter().filter_map(|shipped| shipped.image()) {
            let pulled = self.pull_image(&PullRequest { image: image.to_owned(), auth: None }).await;
            pulled.map_err(|reason| format!("cannot get shipped files from another node: {reason}"))?;
        }
        for request in spec::mounted_images(task) {
            self.pull_image(&request).await?;
        }
        self.pull_image(&spec::pull(task)).await
    }

    async fn create(&self, task: &Task, context: &TaskContext) -> Result<String, String> {
        if let Some(record) = self.container_of(&task.id) {
            return Ok(record.id.to_string());
        }
        let plan = spec::container(task, &context.node, &context.secrets, &context.configs, &context.networks)?;
        self.check_volumes(&plan.host_config.mounts)?;
        // Otherwise the engine would fail only when it starts the container.
        for endpoint in &plan.endpoints {
            self.net.ensure_of_swarm(endpoint).await.map_err(|error| error.to_string())?;
        }
        let files = plan.files.into_iter().map(|f| TaskFile {
            target: f.target.into(),
            uid: f.uid,
            gid: f.gid,
            mode: f.mode,
            data: f.data,
        });
        let shipped = shipped::archives(task, context, self.engine.images()).await?;
        let request = CreateRequest {
            name: Some(plan.name),
            config: plan.config,
            host_config: plan.host_config,
            endpoints: plan.endpoints,
            task: Some(TaskExtras { task_id: task.id.to_string(), alias: plan.alias, files: files.collect(), shipped }),
            platform: String::new(),
        };
        self.engine.create(request).await.map(|created| created.id.to_string()).map_err(|error| error.to_string())
    }

    fn cpu_time(&self, container_id: &str) -> Option<Duration> {
        self.engine.cpu_time(container_id)
    }

    fn has_shared_volume(&self, container_id: &str) -> bool {
        let Ok(record) = self.engine.inspect(container_id) else { return false };
        let written = record.mounts.iter().filter(|mount| mount.rw && mount.kind == "volume");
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

    fn use_seals(&self, seals: Seals) {
        self.engine.volumes().use_seals(seals);
    }

    async fn start(&self, _task: &Task, container_id: &str) -> Result<Started, String> {
        // A volume may have come between the first check and the container. Now the container holds them all.
        if let Ok(record) = self.engine.inspect(container_id) {
            self.check_volumes(&record.host_config.mounts)?;
        }
        match self.engine.start(container_id).await {
            // moby's prefix to the engine's error.
            Err(error) if error.kind() != ErrorKind::NotModified => {
                return Err(format!("{START_FAILED}: {error}"));
            }
            Ok(()) | Err(_) => {}
        }
        let record = self.engine.inspect(container_id).map_err(|error| error.to_string())?;
        Ok(Started {
            pid: i64::from(record.state.pid),
            has_health_check: record.state.health.as_ref().is_some_and(|h| h.status != HealthStatus::Healthy),
            host_ports: host_ports(&record),
            addresses: addresses(&record),
            exposed_ports: record.config.exposed_ports.keys().cloned().collect(),
        })
    }

    async fn listening(&self, container_id: &str, ports: &[u16], at_most: Duration) {
        let running = || self.engine.inspect(container_id).ok().filter(|r| r.state.status == Status::Running);
        let checked = |record: &ContainerRecord| record.state.health.is_some();
        if let Some(record) = running().filter(|r| !checked(r)) {
            super::sockets::listening(record.state.pid, ports, at_most, || running().is_some()).await;
        }
    }

    async fn watch(&self, container_id: &str, events: mpsc::Sender<TaskEvent>) {
        let (_, mut happened) = self.engine.events().subscribe(None);
        let wait = self.engine.wait(container_id, WaitCondition::NotRunning);
        tokio::pin!(wait);
        // The health may have changed before this subscription.
        if let Some(health) = self.engine.inspect(container_id).ok().and_then(|r| r.state.health.clone())
            && health.status != HealthStatus::Starting
        {
            let _ = events.send(TaskEvent::HealthChanged(health_of(health.status))).await;
        }
        let outcome = loop {
            tokio::select! {
                outcome = &mut wait => break outcome,
                event = happened.recv() => {
                    if let Ok(event) = event && !(event.actor_id == container_id && event.action.starts_with("health_status")) {
                        continue;
                    }
                    // It is about this container, or events were missed: read the health from the record.
                    if let Some(health) = self.engine.inspect(container_id).ok().and_then(|r| r.state.health.clone()) {
                        let _ = events.send(TaskEvent::HealthChanged(health_of(health.status))).await;
                    }
                }
            }
        };
        let exit = match (outcome, self.engine.inspect(container_id)) {
            (_, Ok(record)) => exit_of(&record),
            (Ok(outcome), Err(_)) => Exit { code: i64::from(outcome.exit_code), cause: outcome.error },
            (Err(error), Err(_)) => Exit { code: 137, cause: error.to_string() },
        };
        let _ = events.send(TaskEvent::Exited(exit)).await;
    }

    async fn stop(&self, container_id: &str, drain: Duration, grace: Duration) -> Result<(), String> {
        if !drain.is_zero()
            && let Ok(record) = self.engine.inspect(container_id)
        {
            super::sockets::quiet(record.state.pid, drain).await;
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
                task_id: labels.get(LABEL_TASK_ID)?.parse().ok()?,
                task_name: labels.get(LABEL_TASK_NAME).unwrap_or(&record.name).clone(),
                is_running: record.state.status.is_alive(),
            })
        };
        self.engine.list(ListOptions { all: true }).iter().filter_map(found).collect()
    }

    async fn remove_stray(&self, task: &TaskId) -> Result<(), String> {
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
        let service_id = record
            .config
            .labels
            .get(LABEL_SERVICE_ID)
            .and_then(|id| id.parse().ok())
            .ok_or_else(|| "its container names no service".to_owned())?;
        let wanted = LogsRequest {
            stdout: request.stdout,
            stderr: request.stderr,
            follow: request.follow,
            tail: request.tail.and_then(|n| usize::try_from(n).ok()),
            since: (!request.since.is_zero()).then_some(request.since),
            until: None,
        };
        let lines = self.engine.logs(record.id.as_str(), wanted).await.map_err(|error| error.to_string())?;
        Ok(lines
            .map(move |line: Result<_, EngineError>| {
                line.map(|line| LogLine {
                    service_id: skep_model::ServiceId::clone(&service_id),
                    stderr: line.stream == StdStream::Stderr,
                    at: line.time,
                    data: line.data,
                    attributes: line.attributes,
                })
                .map_err(|error| error.to_string())
            })
            .boxed())
    }
}

/// Returns the reference as Docker shows it, with `:latest` if it has no tag.
fn familiar(image: &str) -> String {
    let name = image.rsplit('/').next().unwrap_or(image);
    if name.contains(':') || name.contains('@') { image.to_owned() } else { format!("{image}:latest") }
}

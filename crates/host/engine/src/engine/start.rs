//! `docker start`: mounts the container's root file system, sets up its network and volumes, writes the OCI runtime
//! spec, and asks the supervisor process to run it.
//!
//! If a step fails, everything is undone.

mod confinement;
mod secrets;
pub(super) mod step;
mod values;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use skep_model::services::service::Protocol;
use skep_model::services::storage::is_system_path;
use skep_model::services::task::SEALED_LABEL;
use skep_model::worker::sandbox::{EndpointRequest, NetworkMode, PublishRequest, Sandbox, SandboxRequest};
use skep_os::{locked, try_blocking};

use super::links::Linked;
use super::mounts::find_bind_source;
use super::{Engine, restart};
use crate::boxed;
use crate::container::*;
use crate::error::{EngineError, Result};
use crate::handle::Container;
use crate::rootfs::{self, RootDir};
use crate::spec::mounts::SpecMount;
use crate::spec::user::ResolvedUser;
use crate::spec::{self, Namespace, SpecInput, cdi, devices};
use crate::supervisor::client::Launched;
use crate::supervisor::protocol::{Launch, Security, UserNamespace, WorkingDir};
use crate::volume::{Access, MissingDisk, Populate};

impl Engine {
    #[boxed]
    pub async fn start(&self, key: &str) -> Result<()> {
        let container = self.find(key)?;
        let _operation = container.operation.lock().await;
        self.await_end_in_pod(&container).await;
        container.update(|r| {
            r.manually_stopped = false;
            r.restart_count = 0;
        })?;
        self.start_locked(&container).await?;
        container.sync_record().await;
        Ok(())
    }

    /// Gives a task's container its secrets and configs again if it has none. They are only in a daemon's memory.
    pub fn restore_task_files<E>(
        &self,
        key: &str,
        files: impl FnOnce() -> std::result::Result<Vec<TaskFile>, E>,
    ) -> std::result::Result<(), E> {
        if let Ok(container) = self.find(key)
            && locked(&container.task_files).is_empty()
        {
            *locked(&container.task_files) = files()?;
        }
        Ok(())
    }

    /// The caller holds the container's operation lock.
    pub(super) async fn start_locked(&self, container: &Arc<Container>) -> Result<()> {
        let record = container.record();
        match record.state.status {
            Status::Running => {
                return Err(EngineError::NotModified(format!("container {} is already started", record.id)));
            }
            Status::Paused => {
                return Err(EngineError::Conflict("cannot start a paused container, try unpause instead".to_owned()));
            }
            Status::Removing | Status::Dead => {
                return Err(EngineError::Conflict("container is marked for removal and cannot be started".to_owned()));
            }
            Status::Created | Status::Exited | Status::Restarting => {}
        }
        container.cancel_token();
        let _pass = self.wait_for_thaw(container).await;
        let begun = Instant::now();
        match self.try_start(container, &record).await {
            Ok(launched) => {
                container.failed_starts.store(0, Ordering::Relaxed);
                self.begin_run(container, launched).await?;
                self.inner.metrics.container_action("start", begun);
                self.update_linking(&container.record());
                Ok(())
            }
            Err(error) => {
                let failed = container.failed_starts.fetch_add(1, Ordering::Relaxed);
                self.clean_up(container).await;
                let exit_code = match &error {
                    EngineError::StartFailed { exit_code, .. } => *exit_code,
                    _ => 128,
                };
                let again = !matches!(error, EngineError::NoSuchImage(_))
                    && restart::retries_failed_start(&container.record(), exit_code)
                    && !self.ends_with_host();
                container.update_or_warn(|r| {
                    r.end_sandbox();
                    r.state.error = error.to_string();
                    r.state.exit_code = exit_code;
                    match r.state.status {
                        Status::Restarting if again => r.restart_count += 1,
                        Status::Restarting => r.state.status = Status::Exited,
                        _ => {}
                    }
                });
                container.hub.end();
                container.update_run_state(|run_state| {
                    run_state.restarting = again;
                    run_state.exit_code = exit_code;
                    run_state.error = error.to_string();
                });
                if again {
                    self.restart_after(container, restart::backoff(failed));
                } else if record.host_config.auto_remove {
                    self.remove_later(container);
                }
                Err(error)
            }
        }
    }

    async fn try_start(&self, container: &Arc<Container>, record: &Arc<ContainerRecord>) -> Result<Launched> {
        self.occupy(record).await?;
        for (name, access) in self.devices_by_path(record) {
            self.inner.volumes.mount(&name, record.id.as_str(), access, None).await?;
        }
        let connection = self.connection()?;
        let image = record.image_id.parse().map_err(|_| EngineError::NoSuchImage(record.image_id.clone()))?;
        let lower = self.inner.images.hold(record.id.as_str(), &image)?;
        let graph = rootfs::graph(&container.dir, lower);
        let unmounting = locked(&container.unmounting).take();
        if let Some(unmounting) = unmounting {
            let _ = unmounting.await;
        }
        let pod_sandbox = self.prepare_run_in_pod(record, &graph).await?;
        let mounting = {
            let graph = graph.clone();
            let durability = super::durability(record);
            let overlay = self.inner.overlay;
            try_blocking(move || {
                let root = overlay.mount(&graph, durability).and_then(|()| RootDir::open(&graph.merged));
                root.map(|root| root.add_docker_files()).map_err(EngineError::file("failed to mount", &graph.merged))
            })
        };

        let features = self.inner.features.clone();
        self.inner.tasks.spawn_blocking(move || crate::cgroup::warm_up(&features));
        let connecting = async {
            match pod_sandbox {
                Some(sandbox) => Ok(sandbox),
                None => self.set_up_sandbox(record).await,
            }
        };
        let (mounted, sandbox) = tokio::join!(mounting, connecting);
        // Stored before anything else can fail, so that the clean-up removes the sandbox. It is also on disk: if this
        // daemon dies, the next one finds the container running and knows its network.
        let mut sandbox = sandbox?;
        mounted?;
        if record.pod().is_none() {
            container.update(|r| r.sandbox = Some(sandbox.clone()))?;
        }
        let linked = self.linked(record)?;
        linked.iter().for_each(|linked| sandbox.hosts_file += &linked.hosts_line());
        self.give_imported_files(record, &graph.merged).await?;
        self.unpack_shipped(record, &container.dir, &graph.merged).await?;
        let mut mounts = Vec::new();
        for mount in &record.mounts {
            mounts.push(self.mount(record, mount, &graph.merged).await?);
        }
        self.note_hidden_files(container, record, &graph.merged).await?;
        self.add_pod_mounts(record, &mut mounts);
        self.add_shared_shm(record, &mut mounts)?;
        let files = locked(&container.task_files).clone();
        let job = Preparation {
            engine: self.clone(),
            record: Arc::clone(record),
            graph,
            mounts,
            files,
            namespaces: self.namespaces(record, &sandbox)?,
            sandbox,
            linked,
            seals: connection.seals(),
            reads_variables: connection.reads_variables(),
            sealed: Vec::new(),
        };
        let launch = try_blocking(move || job.prepare()).await?;
        self.check_devices_open(record)?;
        self.note_use_of_devices(record)?;
        let log = self.open_log(record, true).await?;
        *locked(&container.log) = log;
        let launched = connection.launch(launch).await;
        // The container has its own copy of these mounts. If each container added some to the host's mount table, all
        // would get slower.
        let bundle = self.oci_bundle(&record.id);
        self.inner
            .tasks
            .spawn_blocking(move || BUNDLE_MOUNTS.iter().for_each(|name| rootfs::unmount(&bundle.join(name))));
        match launched? {
            Ok(launched) => Ok(launched),
            Err(failure) => Err(EngineError::StartFailed {
                message: format!(
                    "unable to start container process: {}",
                    values::without_secrets(record, failure.message)
                ),
                exit_code: failure.exit_code,
            }),
        }
    }

    /// Keeps a task from starting on the empty mount point of the disk that has its folder.
    async fn check_disk(&self, source: &str) -> Result<()> {
        let folder = PathBuf::from(source);
        if is_system_path(source) || folder.starts_with(&self.inner.config.data_root) {
            return Ok(());
        }
        let volumes = self.inner.volumes.clone();
        try_blocking(move || match volumes.missing_disk(&folder) {
            None => Ok(volumes.note_disk(&folder)?),
            Some(MissingDisk { mount_point, note }) => Err(EngineError::Invalid(format!(
                "the folder {} is empty, because its disk is not mounted at {}: mount it. To start empty, run `rm {}` \
                 on this host",
                folder.display(),
                mount_point.display(),
                note.display()
            ))),
        })
        .await
    }

    /// Records the volumes of a task that cover newer files of its image.
    async fn note_hidden_files(&self, container: &Container, record: &ContainerRecord, merged: &Path) -> Result<()> {
        for (index, mount) in record.mounts.iter().enumerate().filter(|_| record.task.is_some()) {
            let is_filled = mount.kind == "volume" && mount.subpath.is_empty() && !mount.mode.contains("nocopy");
            let Some(volume) = self.inner.volumes.inspect(&mount.name).ok().filter(|_| is_filled) else { continue };
            let image = Populate { rootfs: merged.to_owned(), target: PathBuf::from(&mount.destination) };
            let find = move || crate::volume::hidden::first_hidden(&image, &volume.mountpoint, volume.created_at);
            if let Some(path) = skep_os::blocking(find).await {
                container.update(|r| r.mounts[index].hidden_file = Some(path.to_string_lossy().into_owned()))?;
            }
        }
        Ok(())
    }

    async fn mount(&self, record: &ContainerRecord, mount: &MountRecord, merged: &Path) -> Result<SpecMount> {
        match mount.kind.as_str() {
            "tmpfs" => Ok(SpecMount::tmpfs(&mount.destination, &mount.mode)),
            "image" => {
                let root = self.oci_bundle(&record.id).join(IMAGE);
                self.mount_image(record, mount, root.clone()).await?;
                let source = self.subpath(record, mount, root.clone()).await;
                skep_os::blocking(move || rootfs::unmount(&root)).await;
                Ok(SpecMount::bind(&mount.destination, source?, "rprivate", true))
            }
            "volume" => {
                let copies = !mount.mode.split(',').any(|o| o == "nocopy");
                let populate =
                    copies.then(|| Populate { rootfs: merged.to_owned(), target: PathBuf::from(&mount.destination) });
                let whole = populate.clone().filter(|_| mount.subpath.is_empty());
                let access = Access::of(mount.rw);
                let mut source = self.inner.volumes.mount(&mount.name, record.id.as_str(), access, whole).await?;
                if !mount.subpath.is_empty() {
                    source = self.subpath(record, mount, source).await?;
                    if let Some(populate) = populate.filter(|_| source.is_dir()) {
                        let part = source.clone();
                        try_blocking(move || crate::volume::fill(&populate, &part)).await?;
                    }
                }
                Ok(SpecMount::bind(&mount.destination, source, &mount.propagation, !mount.rw))
            }
            _ => {
                if record.task.is_some() {
                    self.check_disk(&mount.source).await?;
                }
                let (source, creates) = (PathBuf::from(&mount.source), creates_source(record, mount));
                try_blocking(move || find_bind_source(&source, creates)).await?;
                let mut bind = SpecMount::bind(&mount.destination, &mount.source, &mount.propagation, !mount.rw);
                if mount.non_recursive {
                    bind = bind.non_recursive();
                }
                if !mount.rw && !mount.read_only_non_recursive {
                    bind = bind.read_only_below();
                }
                Ok(bind)
            }
        }
    }

    /// Binds a part of a volume at a place where no container can change the path to it.
    async fn subpath(&self, record: &ContainerRecord, mount: &MountRecord, volume: PathBuf) -> Result<PathBuf> {
        let folder = self.oci_bundle(&record.id).join(SUBPATHS);
        let name = record.mounts.iter().take_while(|other| other.destination != mount.destination).count().to_string();
        let subpath = mount.subpath.clone();
        let links = if mount.kind == "volume" { rootfs::Links::Beneath } else { rootfs::Links::InRoot };
        try_blocking(move || {
            let shown = volume.join(&subpath);
            rootfs::mount_subpath(&volume, &subpath, links, &folder, &name)
                .map_err(EngineError::file("cannot access path", shown))
        })
        .await
    }

    pub(super) async fn set_up_sandbox(&self, record: &ContainerRecord) -> Result<Sandbox> {
        let request = self.sandbox_request(record)?;
        self.inner.metrics.network_action("allocate", self.inner.sandboxes.setup(&request)).await
    }

    /// Request for the container's network sandbox.
    pub(super) fn sandbox_request(&self, record: &ContainerRecord) -> Result<SandboxRequest> {
        let host = &record.host_config;
        let mut endpoints = record.endpoints.clone();
        let mode = match NetworkChoice::of(host) {
            _ if record.config.network_disabled == Some(true) => {
                endpoints.clear();
                NetworkMode::None
            }
            NetworkChoice::None if endpoints.is_empty() => NetworkMode::None,
            NetworkChoice::Host => NetworkMode::Host,
            NetworkChoice::Container(key) => NetworkMode::Container(self.joined(key)?.id.clone()),
            NetworkChoice::None | NetworkChoice::DefaultBridge | NetworkChoice::Named(_) => {
                if let Some(name) = record.network_of_mode() {
                    endpoints.push(EndpointRequest { network: name.to_owned(), ..EndpointRequest::default() });
                }
                NetworkMode::Private
            }
        };
        Ok(SandboxRequest {
            container_id: record.id.clone(),
            container_name: record.name.clone(),
            hostname: record.short_hostname().to_owned(),
            domainname: record.setup().map_or(&record.config.domainname, |setup| &setup.domain).clone(),
            mode,
            is_task: record.task.is_some(),
            is_pod: record.setup().is_some(),
            is_sealed: record.task.is_some() && record.config.labels.contains_key(SEALED_LABEL),
            endpoints,
            publish: publishes(record)?,
            dns: host.dns.clone(),
            dns_search: host.dns_search.clone(),
            dns_options: host.dns_options.clone(),
            extra_hosts: host.extra_hosts.clone(),
        })
    }

    /// Finds the container whose namespace another one joins. It must be running.
    fn joined(&self, key: &str) -> Result<Arc<Container>> {
        let other = self.find(key)?;
        if !other.record().state.status.is_alive() {
            return Err(EngineError::Conflict(format!(
                "cannot join namespace of a non running container: {}",
                other.id
            )));
        }
        Ok(other)
    }

    fn namespaces(&self, record: &ContainerRecord, sandbox: &Sandbox) -> Result<Namespaces> {
        let host = &record.host_config;
        let of_container = |key: &str, kind: &str| -> Result<Namespace> {
            let pid = self.joined(key)?.record().state.pid;
            Ok(Namespace::Path(format!("/proc/{pid}/ns/{kind}").into()))
        };
        let of_mode = |mode: &str, kind: &str| match mode.strip_prefix("container:") {
            Some(key) => of_container(key, kind),
            None if mode == "host" => Ok(Namespace::Host),
            None => Ok(Namespace::Private),
        };
        let choice = NetworkChoice::of(host);
        let network = match (&sandbox.netns, choice) {
            (Some(path), _) => Namespace::Path(path.clone()),
            (None, NetworkChoice::Host) => Namespace::Host,
            // A pod without a namespace of its own is on the host's network.
            (None, NetworkChoice::Container(_)) if record.pod().is_some() => Namespace::Host,
            (None, NetworkChoice::Container(key)) => of_container(key, "net")?,
            (None, _) => Namespace::Private,
        };
        let uts_mode = if choice == NetworkChoice::Host && host.uts_mode.is_empty() { "host" } else { &host.uts_mode };
        Ok(Namespaces {
            network,
            pid: of_mode(&host.pid_mode, "pid")?,
            ipc: self
                .pod_ipc(record)
                .map_or_else(|| of_mode(&host.ipc_mode, "ipc"), |path| Ok(Namespace::Path(path)))?,
            uts: of_mode(uts_mode, "uts")?,
        })
    }
}

/// A Kubernetes pod outlasts a reboot, and the folders that were made for it in `/run` or `/tmp` do not.
fn creates_source(record: &ContainerRecord, mount: &MountRecord) -> bool {
    let asked = record.host_config.mounts.iter().find(|point| point.target == mount.destination);
    let options = asked.and_then(|point| point.bind_options.as_ref());
    record.setup().is_some() && options.is_some_and(|options| options.create_mountpoint)
}

/// Mounts below a container's OCI bundle, which exist only while it starts.
const CGROUP_VIEW: &str = "cgroup";
const SUBPATHS: &str = "subpaths";
const IMAGE: &str = "image";
const SECRETS: &str = "secrets";
const SHIFTED: &str = "shifted";
pub(super) const BUNDLE_MOUNTS: [&str; 5] = [SHIFTED, CGROUP_VIEW, IMAGE, SUBPATHS, SECRETS];

#[derive(Debug)]
struct Namespaces {
    network: Namespace,
    pid: Namespace,
    ipc: Namespace,
    uts: Namespace,
}

/// Published ports of a container: the bound ones, and with `-P` all exposed ones.
fn publishes(record: &ContainerRecord) -> Result<Vec<PublishRequest>> {
    let host = &record.host_config;
    let mut requests = Vec::new();
    for (port, bindings) in &host.port_bindings {
        for binding in bindings.iter().flatten() {
            let invalid = || EngineError::Invalid(format!("invalid port specification: \"{}\"", binding.host_port));
            let range = match binding.host_port.split_once('-') {
                _ if binding.host_port.is_empty() => (0, 0),
                Some((first, last)) => (first.parse().map_err(|_| invalid())?, last.parse().map_err(|_| invalid())?),
                None => binding.host_port.parse().map(|p| (p, p)).map_err(|_| invalid())?,
            };
            let host_ip = match binding.host_ip.as_str() {
                "" => None,
                text => Some(text.parse().map_err(|_| EngineError::Invalid(format!("invalid IP address: {text}")))?),
            };
            let (container_port, protocol) = parse_port(port)?;
            requests.push(PublishRequest { container_port, protocol, host_ip, host_ports: range });
        }
    }
    if host.publish_all_ports {
        let is_bound =
            |port: &str| [port, port.trim_end_matches("/tcp")].iter().any(|key| host.port_bindings.contains_key(*key));
        for port in record.config.exposed_ports.keys().filter(|p| !is_bound(p)) {
            let (container_port, protocol) = parse_port(port)?;
            requests.push(PublishRequest { container_port, protocol, host_ip: None, host_ports: (0, 0) });
        }
    }
    Ok(requests)
}

/// Parses `80/tcp`.
fn parse_port(text: &str) -> Result<(u16, Protocol)> {
    let invalid = || EngineError::Invalid(format!("invalid containerPort: {text}"));
    let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = match protocol {
        "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        "sctp" => Protocol::Sctp,
        _ => return Err(invalid()),
    };
    Ok((number.parse().map_err(|_| invalid())?, protocol))
}

/// The part of a start that only reads and writes files. Runs on a blocking thread.
struct Preparation {
    engine: Engine,
    record: Arc<ContainerRecord>,
    graph: GraphDirs,
    mounts: Vec<SpecMount>,
    files: Vec<TaskFile>,
    namespaces: Namespaces,
    sandbox: Sandbox,
    linked: Vec<Linked>,
    /// True if the supervisor can make single files read-only ([`Security::sealed`]).
    seals: bool,
    /// True if the supervisor supports [`Launch::more_variables`].
    reads_variables: bool,
    sealed: Vec<String>,
}

impl Preparation {
    fn prepare(mut self) -> Result<Launch> {
        let record = Arc::clone(&self.record);
        let host = &record.host_config;
        let root =
            RootDir::open(&self.graph.merged).map_err(EngineError::file("failed to open", &self.graph.merged))?;
        root.make_system_folders().map_err(EngineError::file("failed to prepare", &self.graph.merged))?;
        let mut user = resolve_user(&root, &record.config.user, &host.group_add)?;
        let edits = match host.device_requests.as_deref() {
            None | Some([]) => cdi::Edits::default(),
            Some(requests) => cdi::Registry::read(&self.engine.inner.config.cdi_spec_dirs).resolve(requests)?,
        };
        user.additional_gids.extend(&edits.additional_gids);
        self.mounts.extend(edits.mounts());
        // The working directory is made in the root even if a mount covers it, as in Docker.
        let working_dir = spec::working_dir(&record.config.working_dir);
        root.create_dir_all(&root.mount_point(Path::new(working_dir)))
            .map_err(EngineError::file("failed to create the working directory", working_dir))?;
        self.network_files()?;
        self.secret_files(&root)?;
        for (destination, options) in &host.tmpfs {
            self.mounts.push(SpecMount::tmpfs(destination, options));
        }
        let mut args = vec![record.path.clone()];
        args.extend(record.args.iter().cloned());
        if host.init.unwrap_or(self.engine.inner.config.containers.init) {
            let exe = crate::init::file_of(&self.engine.inner.config.init_exe)
                .map_err(EngineError::file("failed to find", &self.engine.inner.config.init_exe))?;
            self.mounts.push(SpecMount::bind("/sbin/docker-init", exe, "rprivate", true));
            let separator = if values::has_secret_command(&record) { crate::init::PRIVATE } else { "--" };
            args.splice(0..0, ["/sbin/docker-init", "init", separator].map(str::to_owned));
        }
        let mut env = environment(&record, &self.linked, record.config.tty);
        self.apply_run_values(user.uid, &mut args, &mut env)?;
        edits.set_variables(&mut env);
        let capabilities = self.engine.run_capabilities(&record, host.privileged)?;
        let mut security = self.security(capabilities)?;
        let bundle = self.engine.oci_bundle(&record.id);
        let parent = self.engine.cgroup_parent_of(&record);
        crate::cgroup::keep_parent(&self.engine.inner.features, &parent)
            .map_err(EngineError::file("failed to create the control group", &parent))?;
        let writable_cgroups = super::security::has_writable_cgroups(host)?;
        let cgroup_view = self.cgroup_view(&bundle, writable_cgroups)?;
        crate::throttle::apply(&self.engine.cgroup(&record), None, host)?;
        let mut mounts = std::mem::take(&mut self.mounts);
        spec::mount_targets::resolve(&mut mounts, &root)?;
        security.sealed = std::mem::take(&mut self.sealed);
        security.propagation = mounts.iter().filter_map(SpecMount::propagation).collect();
        let engine = self.engine.clone();
        let is_supervisor_new = engine.connection()?.makes_working_dirs();
        if !is_supervisor_new {
            security.moved = spec::mounts::stage_dev(&mut mounts);
        }
        let mut spec = spec::build(&SpecInput {
            config: &record.config,
            host_config: host,
            features: &engine.inner.features,
            rootfs: &self.graph.merged,
            hostname: &record.config.hostname,
            args,
            env,
            user,
            cgroup: self.engine.cgroup_path(&record),
            cgroup_view,
            writable_cgroups,
            network: self.namespaces.network.clone(),
            pid: self.namespaces.pid.clone(),
            ipc: self.namespaces.ipc.clone(),
            uts: self.namespaces.uts.clone(),
            mounts: mounts.clone(),
            devices: self.devices(&edits)?,
        });
        edits.add_hooks(&mut spec);
        let first_id = self.confine(&mut spec, &mut security, root)?;
        security.root_id = first_id;
        if is_supervisor_new {
            security.moved = spec::mount_targets::stage(&mut spec, &mounts);
        }
        if working_dir != "/" && is_supervisor_new {
            spec["process"]["cwd"] = "/".into();
            let path = skep_model::path::clean(working_dir).into();
            security.working_dir = Some(WorkingDir { path, root_id: first_id });
        }
        let text = serde_json::to_vec(&spec)
            .map_err(|e| EngineError::Internal(format!("failed to encode the runtime spec: {e}")))?;
        std::fs::create_dir_all(&bundle)
            .and_then(|()| std::fs::write(bundle.join("config.json"), text))
            .map_err(EngineError::file("failed to write", &bundle))?;
        let state_root = crate::supervisor::state_root(&self.engine.inner.config.exec_root);
        // A crash may have left this directory, and libcontainer refuses an existing one.
        let _ = std::fs::remove_dir_all(state_root.join(record.id.as_str()));
        Ok(Launch {
            id: record.id.to_string(),
            bundle: bundle.to_string_lossy().into_owned(),
            state_root: state_root.to_string_lossy().into_owned(),
            tty: record.config.tty,
            stdin: record.config.open_stdin,
            output: true,
            keep: true,
            user_namespace: (first_id != 0).then_some(UserNamespace::New { first_id }),
            more_variables: self.engine.links_file(&record),
            device_cgroup: self.engine.cgroup(&record).v2_directory().to_string_lossy().into_owned(),
            oom_control: self.oom_control().unwrap_or_default().to_string_lossy().into_owned(),
            security,
            ..Launch::default()
        })
    }

    fn security(&self, capabilities: u64) -> Result<Security> {
        super::security::security(
            &self.engine,
            &self.record.host_config,
            capabilities,
            self.record.host_config.privileged,
        )
    }

    /// File that switches off the OOM killer, if the container asks for that and the kernel has it.
    fn oom_control(&self) -> Option<PathBuf> {
        let is_wanted = self.record.host_config.oom_kill_disable == Some(true)
            && self.engine.limits().contains(&spec::support::Limit::OomKillDisable);
        self.engine.cgroup(&self.record).path("memory", "memory.oom_control").filter(|_| is_wanted)
    }

    fn cgroup_view(&self, bundle: &Path, writable: bool) -> Result<Option<PathBuf>> {
        let cgroup = self.engine.cgroup(&self.record);
        if cgroup.is_v2() {
            return Ok(None);
        }
        let view = bundle.join(CGROUP_VIEW);
        cgroup.mount_view(&view, writable).map_err(EngineError::file("failed to mount the cgroup view", &view))?;
        Ok(Some(view))
    }

    fn devices(&self, edits: &cdi::Edits) -> Result<Vec<devices::Device>> {
        let host = &self.record.host_config;
        let mut found = if host.privileged { devices::of_host() } else { Vec::new() };
        let mapped = host.devices.iter().map(devices::mapped).collect::<Result<Vec<_>>>()?;
        for device in mapped.into_iter().flatten().chain(edits.devices()?) {
            found.retain(|d| d.path != device.path);
            found.push(device);
        }
        Ok(found)
    }

    /// Mounts the engine's `/etc/hostname`, `/etc/hosts` and `/etc/resolv.conf`, unless the user mounts others.
    fn network_files(&mut self) -> Result<()> {
        let record = &self.record;
        let files = [
            (&record.hostname_path, format!("{}\n", record.config.hostname), "/etc/hostname"),
            (&record.hosts_path, self.sandbox.hosts_file.clone(), "/etc/hosts"),
            (&record.resolv_conf_path, self.sandbox.resolv_conf.clone(), "/etc/resolv.conf"),
        ];
        for (path, text, target) in files.into_iter().filter(|(path, ..)| !path.as_os_str().is_empty()) {
            // Written in place, because a container that joins this one's network binds the same file.
            // Those of a pod are written when it opens, and keep what a VPN's container has made of them.
            if record.pod().is_none() || *path == record.hostname_path {
                std::fs::write(path, text).map_err(EngineError::file("failed to write", path))?;
            }
            if !self.mounts.iter().any(|m| m.destination == Path::new(target)) {
                self.mounts.push(SpecMount::bind(target, path, "rprivate", record.host_config.readonly_rootfs));
            }
        }
        Ok(())
    }
}

pub(super) fn resolve_user(root: &RootDir, user: &str, groups: &[String]) -> Result<ResolvedUser> {
    spec::user::resolve(user, groups, &root.read("/etc/passwd"), &root.read("/etc/group"))
}

const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Environment of a process: PATH, HOSTNAME and TERM as Docker sets them, those of linked containers, then the
/// container's own variables.
pub(super) fn environment(record: &ContainerRecord, linked: &[Linked], tty: bool) -> Vec<String> {
    let own = &record.config.env;
    let has = |name: &str| own.iter().any(|e| e.split('=').next() == Some(name));
    let mut env = Vec::new();
    if !has("PATH") {
        env.push(DEFAULT_PATH.to_owned());
    }
    if !has("HOSTNAME") {
        env.push(format!("HOSTNAME={}", record.config.hostname));
    }
    if tty && !has("TERM") {
        env.push("TERM=xterm".to_owned());
    }
    let of_links = linked.iter().flat_map(Linked::environment);
    env.extend(of_links.filter(|variable| !has(variable.split('=').next().unwrap_or_default())));
    // `NAME` without a value removes a variable.
    env.extend(own.iter().filter(|e| e.contains('=')).cloned());
    env
}

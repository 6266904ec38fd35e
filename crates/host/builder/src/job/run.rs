//! Performs a Dockerfile's `RUN` step: prepares the mounts, runs the command in a container, and turns the changed
//! files into a layer.

mod cache_mounts;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use skep_build::step::{Mount, MountKind, Permissions, Run, Secret};
use skep_build::tree::{is_directory, resolve};
use skep_engine::container::{MountRecord, StdStream, TaskFile};
use skep_engine::{BuildStep, StepEnd, Workspace};
use skep_image::Lease;
use skep_model::containers::container::{DeviceRequest, StringOrList};
use skep_model::containers::secret::SecretBytes;
use skep_model::nodes::disk::{Mark, Space};
use skep_model::nodes::node::BUILDER_LABEL;
use tokio_util::sync::CancellationToken;

use super::{Content, Job};
use crate::error::{BuildError, Result, invalid};
use crate::files::{Destination, Disk, Selected};
use crate::progress::Task;
use crate::session::Agent;

/// A container that is being set up.
#[derive(Default)]
struct Setup {
    step: BuildStep,
    environment: BTreeMap<String, String>,
    /// Directories that must exist in the step, and get into its layer only if it changes them.
    volumes: Vec<String>,
    /// Directories, locks and sockets that must outlive the process.
    held: Vec<Box<dyn Send + Sync>>,
}

impl Setup {
    fn bind(&mut self, mount: &Mount, directory: &Path, subpath: &str) {
        self.step.binds.push(MountRecord {
            source: directory.to_string_lossy().into_owned(),
            subpath: subpath.to_owned(),
            destination: mount.target.clone(),
            rw: !mount.is_read_only,
            ..MountRecord::default()
        });
    }
}

impl Job {
    pub(super) async fn run(
        self: &Arc<Self>,
        run: Run,
        below: Lease,
        inputs: Vec<(Content, Selected)>,
        task: &Task,
    ) -> Result<Lease> {
        let mut setup = self.set_up(&run, inputs).await?;
        let (setup, root) =
            self.blocking(move |job| job.mount_root(&mut setup, below).map(|root| (setup, root))).await?;
        let (engine, has_own_limit) = (self.host.engine.clone(), setup.step.host_config.memory > 0);
        let task = task.clone();
        let cancel = CancellationToken::new();
        let kills_when_dropped = cancel.clone().drop_guard();
        // A task of its own cleans up after the process, also if the build is cancelled.
        let mut running = tokio::spawn(async move {
            let output = |stream, data: &[u8]| task.output(data, stream == StdStream::Stderr);
            let code = engine.run_step(&root, setup.step, &output, &cancel).await;
            drop(setup.held);
            (root, code)
        });
        let command = run.command.join(" ");
        let failed = format!("process {command:?} did not complete successfully");
        let ended = tokio::select! {
            ended = &mut running => ended,
            space = self.disk_runs_out() => {
                drop(kills_when_dropped);
                let _ = running.await;
                return Err(invalid(failed).hint(&format!(
                    "no space left on device ({space}): a build is stopped before the services' writes fail. \
                     `skep node df` shows what can go"
                )));
            }
        };
        match ended.map_err(std::io::Error::other)? {
            // A script may ignore the end of a process, and its result would then stay in the cache.
            (_, Ok(StepEnd { was_out_of_memory: true, .. })) if !has_own_limit => Err(invalid(format!(
                "{failed}: the host ran out of memory, and a build is killed before the services. \
                 Run fewer jobs at once, add swap, or give a larger node the label {BUILDER_LABEL}=true"
            ))),
            (root, Ok(StepEnd { code: 0, .. })) => {
                self.blocking(move |job| Ok(job.images().adopt_layer(root.unmount())?)).await
            }
            (_, Ok(StepEnd { code, .. })) => {
                let error = invalid(format!("{failed}: exit code: {code}"));
                // Not every program says why it failed, and its files are gone when the user looks at the disk.
                let space = self.images().space();
                if space.falls_below(Mark::Reserve, 0) {
                    return Err(error.hint(&format!("no space left on device ({space})")));
                }
                Err(BuildError { exit: Some((command, code)), ..error })
            }
            (_, Err(error)) => Err(BuildError::from(error).context(failed)),
        }
    }

    /// Returns when the disk is down to its reserve, and has less room than when the step began.
    async fn disk_runs_out(&self) -> Space {
        const PERIOD: std::time::Duration = std::time::Duration::from_millis(50);
        /// A step that writes less may run on a disk that is full already.
        const HARMLESS_BYTES: u64 = 1 << 20;
        let at_first = self.images().space();
        loop {
            tokio::time::sleep(PERIOD).await;
            let space = self.images().space();
            if space.falls_below(Mark::Reserve, 0) && space.free + HARMLESS_BYTES < at_first.free {
                return space;
            }
        }
    }

    async fn set_up(self: &Arc<Self>, run: &Run, inputs: Vec<(Content, Selected)>) -> Result<Setup> {
        let mut setup = Setup { environment: run.proxies.clone(), volumes: run.volumes.clone(), ..Setup::default() };
        setup.environment.extend(run.environment.clone());
        setup.step.host_config = self.request.host_config()?;
        let mut inputs = inputs.into_iter();
        let mut caches = Vec::new();
        for mount in &run.mounts {
            match (&mount.kind, mount.input().and_then(|_| inputs.next())) {
                (MountKind::Bind(input), Some((content, selected))) => {
                    let path = input.selection.path.clone();
                    let (files, subpath) = self.blocking(move |job| job.bound_files(&content, selected, path)).await?;
                    setup.bind(mount, files.root(), &subpath);
                    setup.held.push(Box::new(files));
                }
                (MountKind::Bind(_), None) => return Err(invalid("a bind mount has no source")),
                (MountKind::Cache(cache), seed) => caches.push((cache, mount, seed)),
                (MountKind::Tmpfs { bytes }, _) => {
                    let size = if *bytes > 0 { format!(",size={bytes}") } else { String::new() };
                    let access = if mount.is_read_only { "ro" } else { "rw" };
                    setup.step.host_config.tmpfs.insert(mount.target.clone(), format!("exec,{access}{size}"));
                }
                (MountKind::Secret { secret, variable }, _) => {
                    self.add_secret(&mut setup, mount, secret, variable).await?
                }
                (MountKind::Ssh(agent), _) => self.add_agent(&mut setup, mount, agent).await?,
            }
        }
        self.add_caches(&mut setup, caches).await?;
        let BuildStep { config, host_config, .. } = &mut setup.step;
        config.cmd = Some(StringOrList(run.command.clone()));
        config.env = setup.environment.iter().map(|(name, value)| format!("{name}={value}")).collect();
        if !setup.environment.contains_key("HOSTNAME") {
            // A name without a value keeps the engine from adding the variable.
            config.env.push("HOSTNAME".to_owned());
        }
        config.user = run.user.clone();
        config.working_dir = run.directory.clone();
        config.hostname = run.hostname.clone();
        host_config.network_mode = run.network.clone();
        host_config.privileged = run.is_privileged;
        let is_present = |name| self.host.engine.cdi_devices().contains(name);
        let devices = run.devices.iter().filter(|(name, is_required)| *is_required || is_present(name));
        let request = |name: &String| DeviceRequest {
            driver: "cdi".into(),
            device_ids: vec![name.clone()],
            ..Default::default()
        };
        host_config.device_requests = Some(devices.map(|(name, _)| request(name)).collect());
        Ok(setup)
    }

    /// Prepares the source of a bind mount. Returns a writable copy, which is discarded after the step, and the path in
    /// it to mount. Blocks.
    fn bound_files(&self, content: &Content, selected: Selected, path: String) -> Result<(Workspace, String)> {
        if let Content::Layers(snapshot) = content {
            return Ok((self.mount(&snapshot.layers)?, path));
        }
        let copy = self.scratch()?;
        Destination::new(copy.root()).replicate(&selected, "source")?;
        Ok((copy, "source".to_owned()))
    }

    /// Mounts the step's root. Mount points are in a layer of their own below the writable one, so that none gets into
    /// the image and nothing has to be removed from a tree that the step has changed. Blocks.
    fn mount_root(&self, setup: &mut Setup, below: Lease) -> Result<Workspace> {
        let points = self.mount(&below)?;
        let step = &setup.step;
        let destination = Destination::new(points.root());
        let directories = step.host_config.tmpfs.keys().chain(&setup.volumes).map(String::as_str);
        for path in ["/dev", "/proc", "/sys"].into_iter().chain(directories) {
            destination.make_mount_point(path, true)?;
        }
        for bind in &step.binds {
            // Another step may be changing a shared cache. That can only make this answer wrong, and the mount fail.
            let source = Disk::at(Path::new(&bind.source));
            let is_directory = is_directory(&source, &resolve(&source, Path::new(&bind.subpath))?)?;
            destination.make_mount_point(&bind.destination, is_directory)?;
        }
        let secrets = step.secrets.iter().filter_map(|secret| secret.target.to_str());
        for path in ["/etc/hosts", "/etc/resolv.conf"].into_iter().chain(secrets) {
            destination.make_mount_point(path, false)?;
        }
        let lower = [vec![points.unmount().to_owned()], self.images().layer_dirs(below.layers())?].concat();
        setup.held.push(Box::new((points, below)));
        self.workspace(lower)
    }

    pub(super) async fn secret(&self, id: &str) -> Result<Option<Vec<u8>>> {
        match self.session().await? {
            Some(session) => session.secret(id).await,
            None => Ok(self.request.secrets.get(id).cloned()),
        }
    }

    async fn add_secret(&self, setup: &mut Setup, mount: &Mount, secret: &Secret, variable: &str) -> Result<()> {
        let data = match self.secret(&secret.id).await? {
            Some(data) => data,
            None if secret.is_required => return Err(invalid(format!("secret {}: not found", secret.id))),
            None => return Ok(()),
        };
        if !variable.is_empty() {
            // The runtime's own error would repeat the value.
            let text = str::from_utf8(&data).ok().filter(|text| !text.contains('\0'));
            let text = text.ok_or_else(|| invalid(format!("secret {} is not text: mount it as a file", secret.id)))?;
            setup.environment.insert(variable.to_owned(), text.to_owned());
        }
        if !mount.target.is_empty() {
            let Permissions { uid, gid, mode } = secret.permissions;
            setup.step.secrets.push(TaskFile {
                target: (&mount.target).into(),
                uid,
                gid,
                mode,
                data: SecretBytes(data),
            });
        }
        Ok(())
    }

    pub(super) async fn agent(&self, id: &str, permissions: Permissions) -> Result<Option<(Agent, Workspace)>> {
        let Some(session) = self.session().await? else { return Ok(None) };
        let directory = self.scratch()?;
        Ok(session.agent(id, directory.root(), permissions).await?.map(|agent| (agent, directory)))
    }

    async fn add_agent(
        &self,
        setup: &mut Setup,
        mount: &Mount,
        Secret { id, is_required, permissions }: &Secret,
    ) -> Result<()> {
        if let Some((agent, directory)) = self.agent(id, *permissions).await? {
            setup.bind(mount, directory.root(), Agent::SOCKET);
            setup.environment.entry("SSH_AUTH_SOCK".to_owned()).or_insert_with(|| mount.target.clone());
            setup.held.push(Box::new((agent, directory)));
        } else if *is_required {
            return Err(invalid(format!("no SSH key {id:?} forwarded from the client: build with --ssh {id}")));
        }
        Ok(())
    }
}

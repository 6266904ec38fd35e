//! Runs a build step in a temporary container that has no record on disk, no log and no events. If the daemon dies
//! meanwhile, the next daemon kills and removes this unrecorded container.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use skep_boxed::boxed;
use skep_model::ContainerId;
use skep_model::containers::container::{ContainerConfig, HostConfig};
use skep_os::{locked, try_blocking};
use tokio::io::Interest;
use tokio_util::sync::CancellationToken;

use super::Preparation;
use crate::container::{ContainerRecord, MountRecord, StdStream, TaskFile, asynchronous, read_chunk};
use crate::engine::Engine;
use crate::engine::workspace::Workspace;
use crate::error::{EngineError, Result};
use crate::handle::Container;
use crate::spec::mounts::SpecMount;
use crate::spec::support::Limit;
use crate::supervisor::protocol::Launch;

#[derive(Default)]
pub struct BuildStep {
    /// Has the command in `cmd`.
    pub config: ContainerConfig,
    pub host_config: HostConfig,
    /// Each binds `subpath` of the directory `source`. Links do not lead out of that directory.
    pub binds: Vec<MountRecord>,
    pub secrets: Vec<TaskFile>,
}

pub struct StepEnd {
    pub code: i32,
    /// True if the kernel has killed any of its processes for lack of memory.
    pub was_out_of_memory: bool,
}

type Output<'a> = &'a (dyn Fn(StdStream, &[u8]) + Sync);

impl Engine {
    /// Runs the step in `root`, which needs at least one layer, and returns its end. The future must not be
    /// dropped: `cancel` kills the step.
    #[boxed]
    pub async fn run_step(
        &self,
        root: &Workspace,
        step: BuildStep,
        output: &(dyn Fn(StdStream, &[u8]) + Sync),
        cancel: &CancellationToken,
    ) -> Result<StepEnd> {
        let _closing_waits = self.inner.tasks.token();
        let BuildStep { config, mut host_config, binds, secrets } = step;
        // Every step has weights, and a kernel without their controllers is no news for the user.
        if !self.limits().contains(&Limit::CpuShares) {
            host_config.cpu_shares = 0;
        }
        if !self.limits().contains(&Limit::BfqWeight) {
            host_config.blkio_weight = 0;
        }
        for warning in self.validate(&config, &mut host_config)? {
            output(StdStream::Stderr, format!("WARNING: {warning}\n").as_bytes());
        }
        let (path, args) = crate::engine::merge::command(&config)?;
        let id = ContainerId::from_bits(rand::random());
        let mut blank = ContainerRecord::new(id.clone(), format!("build-{}", id.short()), &root.directory);
        // As in BuildKit, a step sees and may change the image's own `/etc/hostname`.
        blank.hostname_path.clear();
        let record =
            ContainerRecord { config, host_config, path, args, mounts: binds, graph: root.graph.clone(), ..blank };
        let container = Arc::new(Container::new(root.directory.clone(), record));
        let ran =
            async { self.launch_step(self.prepare_step(container.record(), secrets).await?, output, cancel).await };
        let code = ran.await;
        let was_out_of_memory = self.cgroup(&container.record()).oom_kills() > 0;
        self.clean_up(&container).await;
        // The upper directory must be free before it is mounted as a layer.
        let unmounting = locked(&container.unmounting).take();
        if let Some(unmounting) = unmounting {
            let _ = unmounting.await;
        }
        code.map(|code| StepEnd { code, was_out_of_memory })
    }

    async fn prepare_step(&self, record: Arc<ContainerRecord>, files: Vec<TaskFile>) -> Result<Launch> {
        let features = self.inner.features.clone();
        self.inner.tasks.spawn_blocking(move || crate::cgroup::warm_up(&features));
        let sandbox = self.inner.sandboxes.setup(&self.sandbox_request(&record)?).await?;
        let mut mounts = Vec::new();
        for bind in &record.mounts {
            let source = self.subpath(&record, bind, bind.source.clone().into()).await?;
            mounts.push(SpecMount::bind(&bind.destination, source, "rprivate", !bind.rw));
        }
        let job = Preparation {
            engine: self.clone(),
            graph: record.graph.clone(),
            namespaces: self.namespaces(&record, &sandbox)?,
            record,
            mounts,
            files,
            sandbox,
            linked: Vec::new(),
            seals: false,
            reads_variables: false,
            sealed: Vec::new(),
        };
        try_blocking(move || job.prepare()).await
    }

    async fn launch_step(&self, launch: Launch, output: Output<'_>, cancel: &CancellationToken) -> Result<i32> {
        let connection = self.connection()?;
        let id = launch.id.clone();
        let launched = connection.launch(launch).await?;
        let stdio = launched
            .map_err(|failure| EngineError::StartFailed { message: failure.message, exit_code: failure.exit_code })?
            .stdio;
        let exit = async {
            // One wait for both cases: the exit would be lost between two.
            let mut exited = std::pin::pin!(connection.exited(&id, ""));
            tokio::select! {
                exit = &mut exited => return exit,
                () = cancel.cancelled() => {}
                () = self.inner.closing.cancelled() => {}
            }
            connection.signal(&id, "", libc::SIGKILL).await?;
            exited.await
        };
        let (stdout, stderr) =
            (pump(stdio.stdout, StdStream::Stdout, output), pump(stdio.stderr, StdStream::Stderr, output));
        let (exit, (), ()) = tokio::try_join!(exit, stdout, stderr)?;
        connection.forget(&id, "").await?;
        Ok(exit.code)
    }
}

async fn pump(pipe: Option<OwnedFd>, stream: StdStream, output: Output<'_>) -> Result<()> {
    if let Some(Ok(pipe)) = pipe.map(|pipe| asynchronous(pipe, Interest::READABLE)) {
        while read_chunk(&pipe, |data| output(stream, data)).await.is_some() {}
    }
    Ok(())
}

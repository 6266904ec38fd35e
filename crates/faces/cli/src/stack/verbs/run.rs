//! `skep run`: runs a one-off command in a new container of a service (ADR 0050).
//!
//! The CLI asks the swarm for the container, attaches to the container before the command starts, and removes the
//! container afterwards.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use serde_json::{Value, json};
use skep_api::stack::ChoreReply;
use skep_api::task::Task;
use skep_model::deploys::stack::chores::{RUN_LEASE, RunRequest};
use skep_model::services::task_error::START_FAILED;
use tokio::time::sleep;

use super::process::ProcessFlags;
use super::run_project::Folder;
use crate::api::{Api, decode, escaped, is_temporary, query};
use crate::attach::{self, Streams};
use crate::output::{Line, to_stderr, to_stdout};
use crate::stack::choice::StackChoice;
use crate::stack::members::{container_path, has_ended};
use crate::stack::{path, warn};
use crate::system;

const RENEWAL_PERIOD: Duration = Duration::from_secs(10);
/// Time after which the user is told why the command has not begun.
const SILENT_WAIT: Duration = Duration::from_secs(3);
/// Time in which a container whose output has ended must have exited.
const EXIT_TIME: Duration = Duration::from_secs(10);
/// The exit code of a shell's command after Ctrl-C.
const INTERRUPTED: u8 = 130;

#[derive(Args)]
pub struct RunFlags {
    #[command(flatten)]
    process: ProcessFlags,
    /// Replace the image's entrypoint
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Do not start the stopped services that it depends on
    #[arg(long)]
    no_deps: bool,
    /// Remove the task at its end, which is the default
    #[arg(long)]
    rm: bool,
    #[arg(short, long, hide = true)]
    volume: Vec<String>,
    #[arg(long, hide = true)]
    service_ports: bool,
    /// Build and run the service as this folder describes it, without deploying it
    #[arg(long)]
    build: bool,
    /// Enable a profile when this folder is read; may be repeated [default: those of the last deploy]
    #[arg(long = "profile", value_name = "PROFILE", add = crate::complete::profiles())]
    profiles: Vec<String>,
    /// Name of the run, for `skep logs` and `skep stop` [default: a random one]
    #[arg(long)]
    name: Option<String>,
}

struct Run<'a> {
    api: &'a Api,
    stack: &'a str,
    /// The name of its service.
    name: String,
}

pub(super) async fn run(
    api: &Api,
    stack: &str,
    choice: &StackChoice,
    RunFlags { process, entrypoint, no_deps, volume, service_ports, build, profiles, name, .. }: RunFlags,
) -> anyhow::Result<ExitCode> {
    anyhow::ensure!(
        volume.is_empty(),
        "the command runs on a server, so -v cannot reach your files: use a pipe, or `skep cp`"
    );
    anyhow::ensure!(!service_ports, "a run publishes no ports: use `skep port-forward`");
    let streams = process.streams();
    let request = RunRequest {
        service: process.service().to_owned(),
        name: name.unwrap_or_default(),
        command: process.command(),
        entrypoint,
        env: process.variables(),
        user: process.user,
        working_dir: process.workdir,
        tty: streams.is_tty,
        stdin: streams.has_input,
        detach: process.detach,
        no_deps,
    };
    let folder = Folder { api, stack, choice, profiles };
    let answer = match build {
        true => Box::pin(folder.run(&request)).await?,
        false => match api.post(&format!("{}/run", path(stack)), &request).await {
            Ok(answer) => {
                folder.warn_of_unread_files()?;
                answer
            }
            Err(error) => Box::pin(folder.run_if_undeployed(&request, error)).await?,
        },
    };
    let mut reply: ChoreReply = decode(&answer)?;
    warn(&reply.warnings);
    let run = Run { api, stack, name: reply.services.pop().context("the daemon has made no run")? };
    let work = async { if request.detach { run.detached().await } else { run.attached(streams).await } };
    let (mut interrupts, mut hangups, mut terminations) =
        (system::interrupts()?, system::hangups()?, system::terminations()?);
    let result = tokio::select! {
        result = Box::pin(work) => Some(result),
        error = run.keep_lease() => Some(Err(error)),
        _ = interrupts.recv() => None,
        _ = hangups.recv() => None,
        _ = terminations.recv() => None,
    };
    if !(request.detach && matches!(result, Some(Ok(_)))) {
        // After a failure the lease ends it.
        let _ = api.call("DELETE", &format!("/services/{}", escaped(&run.name)), Vec::new()).await;
    }
    result.unwrap_or_else(|| {
        to_stderr(&[Line::text("The command gets its stop signal, and is killed after its grace period.")]);
        Ok(INTERRUPTED.into())
    })
}

/// Polls often at first, because a person waits.
async fn pause(began: Instant) {
    sleep((began.elapsed() / 10).clamp(Duration::from_millis(5), Duration::from_secs(1))).await;
}

impl Run<'_> {
    async fn detached(&self) -> anyhow::Result<ExitCode> {
        self.await_task(has_begun).await?;
        to_stdout(&[Line::text(&self.name)]);
        Ok(ExitCode::SUCCESS)
    }

    async fn attached(&self, streams: Streams) -> anyhow::Result<ExitCode> {
        let task = self.await_task(|task| task.status.state == "ready").await?;
        let container = container_path(&task).context("the task has no container")?;
        let attach =
            format!("{container}/attach?stream=1&stdout=1&stderr=1&skep-ends=1&stdin={}", u8::from(streams.has_input));
        let connection = self.api.upgrade(&attach, &()).await?;
        self.renew(true).await?;
        let output = async {
            attach::join(self.api, &container, connection, streams).await?;
            let task = format!("/tasks/{}", escaped(&task.id));
            let (code, task) = tokio::join!(self.exit_code(&container), self.api.get::<Task>(&task));
            // A program may exit with 0 on its stop signal.
            let is_wanted = task.context("the command's end is not known")?.desired_state == "complete";
            ensure!(is_wanted, "the swarm has stopped the command before its end: see `skep timeline {}`", self.stack);
            code
        };
        let start = async {
            // A short command should not share the manager's time with this check.
            sleep(Duration::from_millis(200)).await;
            self.await_task(has_begun).await
        };
        tokio::select! {
            code = output => code,
            Err(error) = start => Err(error),
        }
    }

    /// Fails if the task ends before.
    async fn await_task(&self, is_there: fn(&Task) -> bool) -> anyhow::Result<Task> {
        let path = format!("/tasks{}", query(&[("filters", &json!({ "service": [self.name] }).to_string())]));
        let (began, mut told) = (Instant::now(), String::new());
        loop {
            let reason = match self.api.get::<Vec<Task>>(&path).await.map(|mut tasks| tasks.pop()) {
                Ok(Some(task)) if is_there(&task) => return Ok(task),
                Ok(Some(task)) if has_ended(&task) => bail!("the command has not run: {}", cause(&task)),
                Ok(Some(task)) => cause(&task).to_owned(),
                Ok(None) => "the services that it depends on are starting".to_owned(),
                Err(error) if is_temporary(&error) => format!("{error:#}"),
                Err(error) => return Err(error),
            };
            if began.elapsed() > SILENT_WAIT && reason != told {
                to_stderr(&[Line::text(&format!("Waiting for the task: {reason}"))]);
                told = reason;
            }
            pause(began).await;
        }
    }

    /// The container knows it sooner than the task does.
    async fn exit_code(&self, container: &str) -> anyhow::Result<ExitCode> {
        let began = Instant::now();
        loop {
            let found: Value =
                self.api.get(&format!("{container}/json")).await.context("the command's end is not known")?;
            let state = &found["State"];
            if let Some(code) = state["ExitCode"].as_u64().filter(|_| state["Status"] == "exited") {
                return Ok(self.api.exit_code(code).await);
            }
            ensure!(began.elapsed() < EXIT_TIME, "the connection to the command was lost, so it is stopped");
            pause(began).await;
        }
    }

    async fn renew(&self, starts: bool) -> anyhow::Result<()> {
        let parameters = query(&[("run", &self.name), ("start", if starts { "1" } else { "" })]);
        self.api.post(&format!("{}/lease{parameters}", path(self.stack)), &()).await.map(drop)
    }

    /// Returns only when the lease is lost.
    async fn keep_lease(&self) -> anyhow::Error {
        let mut renewed_at = Instant::now();
        loop {
            sleep(RENEWAL_PERIOD).await;
            let answer = tokio::time::timeout(RENEWAL_PERIOD, self.renew(false)).await;
            match answer.unwrap_or_else(|_| Err(anyhow!("the daemon did not answer"))) {
                Ok(()) => renewed_at = Instant::now(),
                Err(error) if is_temporary(&error) && renewed_at.elapsed() < RUN_LEASE => {}
                Err(error) => return error.context("the swarm has ended the run, or will within a minute"),
            }
        }
    }
}

fn has_begun(task: &Task) -> bool {
    let status = &task.status;
    matches!(&*status.state, "running" | "complete" | "failed") && !status.error.contains(START_FAILED)
}

fn cause(task: &Task) -> &str {
    if task.status.error.is_empty() { &task.status.message } else { &task.status.error }
}

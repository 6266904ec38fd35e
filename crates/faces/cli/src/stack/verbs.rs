//! The counterparts of `docker compose` commands, such as `stop`, `exec` and `down`. They act on the stack of the
//! project in the current folder.

mod copy;
mod down;
mod lifecycle;
mod process;
mod run;
mod run_project;

use std::process::ExitCode;

use clap::{Args, Subcommand};

use self::lifecycle::{RestartFlags, Services, StartFlags, StopFlags};
use super::choice::OnStack;
use super::{lists, logs};
use crate::api::Api;

#[derive(Subcommand)]
pub enum Verb {
    /// List the project's tasks
    #[command(after_help = "Examples:
  skep ps
  skep ps --all        with the tasks that have ended
  skep ps -p shop      outside the project's folder")]
    Ps(OnStack<lists::TaskFlags>),
    /// Print the output of the project's services
    ///
    /// Without --follow, it prints at most the newest 10,000 lines of the stack, or of each service that is named.
    #[command(after_help = "Examples:
  skep logs -f web
  skep logs --since 1h --search error")]
    #[command(mut_arg("file", |file| file.short(None)))]
    Logs(OnStack<logs::LogFlags>),
    /// Run a command once, in a new task of a service
    ///
    /// The task has the deployed service's image, variables, secrets, networks and volumes, but none of its ports,
    /// aliases or sidecars. It is removed at its end, or a minute after this machine was last heard from.
    /// A service that is not deployed, as one in a profile, is built and run from the files in this folder.
    #[command(after_help = "Examples:
  skep run web ./manage.py createsuperuser
  skep run db pg_dump -h db -U shop >dump.sql
  skep run --detach web ./manage.py reindex")]
    Run(OnStack<run::RunFlags>),
    /// Run a command in a running task of a service
    #[command(after_help = "Examples:
  skep exec web sh
  skep exec db psql -U shop")]
    Exec(OnStack<process::ExecFlags>),
    /// Copy files between this machine and a service
    #[command(after_help = "Examples:
  skep cp web:/app/report.csv .
  skep cp ./uploads/. web:/app/uploads")]
    Cp(OnStack<copy::CopyFlags>),
    /// Restart services, task by task as in an update
    #[command(after_help = "Examples:
  skep restart web
  skep restart         all services of the project")]
    Restart(OnStack<RestartFlags>),
    /// Stop services; their sites show a maintenance page
    ///
    /// Their schedules pause, and they raise no alert. `skep start` or a deploy starts them again.
    #[command(after_help = "Examples:
  skep stop worker
  skep stop            all services of the project")]
    Stop(OnStack<StopFlags>),
    /// Start stopped services, and those that they depend on
    #[command(after_help = "Examples:
  skep start worker
  skep start           all services of the project")]
    Start(OnStack<StartFlags>),
    /// Look for newer images, which the next deploy takes
    Pull(OnStack<Services>),
    /// Remove the project's services; its volumes stay, and with them its history
    #[command(after_help = "Examples:
  skep down
  skep down -p shop    outside the project's folder")]
    Down(OnStack<down::DownFlags>),
}

impl Verb {
    pub(crate) async fn run(self) -> anyhow::Result<ExitCode> {
        match self {
            Self::Ps(verb) => verb.perform(lists::tasks).await?,
            Self::Logs(verb) => verb.perform(logs::run).await?,
            Self::Run(verb) => {
                let choice = verb.choice.clone();
                return verb
                    .perform_awake(async |api: &Api, stack: &str, flags| run::run(api, stack, &choice, flags).await)
                    .await;
            }
            Self::Exec(verb) => {
                let takes_other_stacks = verb.choice.is_implicit();
                return verb
                    .perform_awake(async |api: &Api, stack: &str, flags| {
                        process::exec(api, stack, takes_other_stacks, flags).await
                    })
                    .await;
            }
            Self::Cp(verb) => verb.perform_awake(copy::run).await?,
            Self::Restart(verb) => verb.change(lifecycle::restart).await?,
            Self::Stop(verb) => verb.change(lifecycle::stop).await?,
            Self::Start(verb) => verb.change(lifecycle::start).await?,
            Self::Pull(verb) => verb.change(lifecycle::pull).await?,
            Self::Down(verb) => verb.change(down::run).await?,
        }
        Ok(ExitCode::SUCCESS)
    }
}

impl<T: Args> OnStack<T> {
    async fn perform_awake<R>(self, work: impl AsyncFnOnce(&Api, &str, T) -> anyhow::Result<R>) -> anyhow::Result<R> {
        self.perform(async |api: &Api, stack: &str, flags| {
            Box::pin(lifecycle::wake(api, stack)).await?;
            work(api, stack, flags).await
        })
        .await
    }
}

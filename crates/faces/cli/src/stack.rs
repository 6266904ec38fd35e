//! The commands for stacks, which are deployed Compose projects: `skep deploy`, `skep stack …`, and the counterparts of
//! the other `docker compose` commands ([`verbs`]).
//!
//! A deploy passes through four modules:
//!
//! ```text
//!   deploy --> build --> change --> watch
//! ```
//!
//! `deploy` reads the project, and `build` has its images built. `change` prints the plan and sends the request.
//! `watch` shows the progress until the rollout ends.

mod build;
mod change;
mod choice;
mod contents;
mod context;
mod deploy;
mod display;
mod flags;
mod folder;
mod last_deploys;
mod lists;
mod logs;
mod members;
mod previews;
mod project;
mod removal;
mod rollback;
mod seen;
mod variables;
mod verbs;
mod watch;
pub(crate) mod words;

use std::process::ExitCode;

use clap::builder::NonEmptyStringValueParser;
use clap::{Subcommand, value_parser};
use skep_api::stack::StackDiff;
use skep_model::deploys::stack::plan::PlannedAction;
use skep_model::monitoring::overview::{StackDetail, Tone};

use self::change::explain_old_daemon;
pub(crate) use self::change::warn;
pub(crate) use self::choice::StackChoice;
use self::choice::StackName;
use self::deploy::{ConfigFlags, DeployFlags, PlanFlags};
pub(crate) use self::deploy::{DEPLOY_ABOUT, DEPLOY_EXAMPLES, Deploy};
pub(crate) use self::flags::WaitFlags;
pub(crate) use self::previews::PreviewCommand;
pub(crate) use self::rollback::RollbackFlags;
pub(crate) use self::seen::progress_lines;
pub(crate) use self::variables::EnvCommand;
pub(crate) use self::verbs::Verb;
pub(crate) use self::watch::Watcher;
use crate::api::{Api, escaped, query};
use crate::complete;
use crate::consent::{self, Consent};
use crate::context::Daemon;
use crate::format::{Format, List};
use crate::output::Line;

#[derive(Subcommand)]
pub enum StackCommand {
    /// The same as `skep deploy`
    #[command(hide = true, long_about = DEPLOY_ABOUT, after_help = DEPLOY_EXAMPLES)]
    Deploy(Box<DeployFlags>),
    /// Print the project with its files merged and its variables put in, as `docker compose config` does
    ///
    /// It needs no daemon, so it lacks the variables of `skep env`.
    /// The output has the values of variables, passwords included.
    Config(ConfigFlags),
    /// The same as `skep deploy --dry-run`
    #[command(hide = true)]
    Plan(Box<PlanFlags>),
    /// List the stacks, also those of `docker stack deploy`
    #[command(visible_alias = "list")]
    Ls(List),
    /// The same as `skep ps`
    #[command(hide = true)]
    Ps {
        #[command(flatten)]
        stack: StackName,
        #[command(flatten)]
        flags: lists::TaskFlags,
    },
    /// The same as `skep logs`
    #[command(hide = true)]
    Logs {
        #[command(flatten)]
        stack: StackName,
        #[command(flatten)]
        flags: logs::LogFlags,
    },
    /// Show a stack's state, services, addresses and volumes
    Inspect {
        #[command(flatten)]
        stack: StackName,
        #[command(flatten)]
        format: Format,
    },
    /// List a stack's revisions, oldest first
    ///
    /// The newest ten are kept, and the last two that succeeded, with the deploys that backed their data up.
    History {
        #[command(flatten)]
        stack: StackName,
        #[command(flatten)]
        list: List,
    },
    /// Show the differences between two revisions
    Diff {
        #[command(flatten)]
        stack: StackName,
        /// The earlier revision [default: the one before the newest]
        #[arg(value_parser = value_parser!(u64).range(1..), add = complete::revisions())]
        from: Option<u64>,
        /// The later revision [default: the newest]
        #[arg(value_parser = value_parser!(u64).range(1..), add = complete::revisions())]
        to: Option<u64>,
        #[command(flatten)]
        format: Format,
    },
    /// The same as `skep rollback`
    #[command(hide = true)]
    Rollback(RollbackFlags),
    /// Remove stacks, as `skep down` does
    #[command(hide = true, alias = "remove")]
    Rm {
        /// [default: that of the project in this folder]
        #[arg(value_name = "STACK", value_parser = NonEmptyStringValueParser::new())]
        #[arg(add = complete::deployed_stacks())]
        stacks: Vec<String>,
        /// Do not wait until they are gone
        #[arg(short, long)]
        detach: bool,
        #[command(flatten)]
        consent: Consent,
    },
}

pub(crate) fn path(stack: &str) -> String {
    format!("/skep/stacks/{}", escaped(stack))
}

pub(crate) async fn run(daemon: &Daemon, command: StackCommand) -> anyhow::Result<ExitCode> {
    if let StackCommand::Config(flags) = &command {
        return deploy::config(flags).map(|()| ExitCode::SUCCESS);
    }
    let api = Api::signed_in(daemon).await?;
    let may_change = match &command {
        StackCommand::Deploy(flags) => !flags.wait.quiet,
        StackCommand::Rollback(flags) => !flags.wait.quiet,
        other => matches!(other, StackCommand::Plan(_) | StackCommand::Rm { .. }),
    };
    if may_change {
        daemon.announce()?;
    }
    let result = Box::pin(perform(&api, command)).await.map(ExitCode::from).map_err(explain_old_daemon);
    crate::suggest::near_names(&api, "/skep/stacks", result).await
}

async fn perform(api: &Api, command: StackCommand) -> anyhow::Result<u8> {
    let number = |revision: Option<u64>| revision.map(|number| number.to_string()).unwrap_or_default();
    match command {
        StackCommand::Config(flags) => deploy::config(&flags)?,
        StackCommand::Deploy(flags) => return deploy::deploy(api, &flags).await,
        StackCommand::Plan(flags) => return deploy::plan(api, &flags).await,
        StackCommand::Ls(list) => lists::stacks(api, &list).await?,
        StackCommand::Ps { mut stack, mut flags } => {
            flags.names.extend(stack.take_other_word());
            lists::tasks(api, &stack.name()?, flags).await?;
        }
        StackCommand::History { stack, list } => lists::history(api, &stack.name()?, &list).await?,
        StackCommand::Logs { mut stack, mut flags } => {
            flags.services.extend(stack.take_other_word());
            logs::run(api, &stack.name()?, flags).await?;
        }
        StackCommand::Inspect { stack, format } => {
            let detail: StackDetail = api.get(&path(&stack.name()?)).await?;
            format.report_lines(&detail, &words::detail(&detail))?;
        }
        StackCommand::Diff { mut stack, mut from, mut to, format } => {
            if to.is_none()
                && let Some(first) = stack.take_revision(api).await?
            {
                to = from.replace(first);
            }
            let stack = stack.name()?;
            let range = query(&[("from", &number(from)), ("to", &number(to))]);
            let diff: StackDiff = api.get(&format!("{}/diff{range}", path(&stack))).await?;
            format.report_lines(&diff, &diff_lines(&stack, &diff))?;
        }
        StackCommand::Rollback(flags) => return Box::pin(flags.run(api)).await,
        StackCommand::Rm { mut stacks, detach, consent } => {
            if stacks.is_empty() {
                // A script's empty variable must not mean the folder's stack.
                anyhow::ensure!(consent::has_terminal(), "name the stack, or use `skep down`");
                stacks.push(StackChoice::default().name()?);
                StackChoice::default().check_change(api).await?;
            }
            removal::confirm(api, &stacks, consent.force).await?;
            removal::remove(api, &stacks, detach).await?;
        }
    }
    Ok(0)
}

fn diff_lines(stack: &str, diff: &StackDiff) -> Vec<Line> {
    let StackDiff { from, to, services } = diff;
    if services.iter().all(|service| service.action == PlannedAction::Keep) {
        return vec![Line::text(&format!("The services of {stack} are the same in the revisions {from} and {to}."))];
    }
    let title = match from {
        0 => format!("Revision {to} of {stack}:"),
        _ => format!("From revision {from} to revision {to} of {stack}:"),
    };
    [vec![Line::new(Tone::Idle, &title, "")], words::services(services)].concat()
}

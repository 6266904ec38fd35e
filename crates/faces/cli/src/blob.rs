//! `skep secret …` and `skep config …`: list and remove secrets and configs, and give one a new value while it keeps
//! its name.

use std::io::IsTerminal;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::builder::NonEmptyStringValueParser;
use clap::{Subcommand, ValueHint};
use skep_api::stack::SetReply;
use skep_compose::Files;
use skep_model::monitoring::overview::BlobRow;

use crate::api::{Api, decode, escaped};
use crate::complete;
use crate::context::Daemon;
use crate::disk::Disk;
use crate::format::List;
use crate::output::Line;
use crate::stack::{WaitFlags, Watcher, warn};

/// Limit of the file that is read. The daemon's limits are lower, and it names them.
const MAX_BYTES: u64 = 4 << 20;

#[derive(Subcommand)]
pub enum BlobCommand {
    /// List them, with the services that use them
    #[command(visible_alias = "list")]
    Ls(List),
    /// Set a new value, and replace the tasks that use the old one
    ///
    /// The name is created if it does not exist. Each stack that uses it gets a revision, so a failure or a rollback
    /// brings the old value back. The command waits for these revisions, and has the exit codes of `skep deploy`.
    #[command(after_help = "Examples:
  skep secret set shop_db_password ./password.txt
  openssl rand -hex 32 | skep secret set shop_session_key
  skep config set shop_nginx ./nginx.conf")]
    Set {
        /// Full name, or the name in this folder's Compose file
        #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::blobs())]
        name: String,
        /// File with the value. Without a file, or with -, the value is read from standard input
        #[arg(value_hint = ValueHint::FilePath)]
        file: Option<String>,
        #[command(flatten)]
        wait: WaitFlags,
    },
    /// Remove those that no service uses
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, value_parser = NonEmptyStringValueParser::new(), add = complete::blobs())]
        names: Vec<String>,
    },
}

/// `kind` is `secret` or `config`.
pub(crate) async fn run(daemon: &Daemon, kind: &str, command: BlobCommand) -> anyhow::Result<ExitCode> {
    let (name, file, wait) = match command {
        BlobCommand::Ls(list) => {
            return crate::listing::blobs(&Api::of(daemon)?, kind, &list).await.and(Ok(ExitCode::SUCCESS));
        }
        BlobCommand::Rm { names } => {
            let api = Api::of(daemon)?;
            let existing = existing_names(&api, kind).await;
            let names = Vec::from_iter(names.into_iter().map(|name| full_name(name, existing.as_deref())));
            return api.remove(&format!("/{kind}s"), &names).await.and(Ok(ExitCode::SUCCESS));
        }
        BlobCommand::Set { name, file, wait } => (name, file, wait),
    };
    ensure!(file.is_some() || !std::io::stdin().is_terminal(), "name a file with the value, or pipe the value in");
    let file = file.as_deref().unwrap_or("-");
    let value = Disk::default().read(file, MAX_BYTES).with_context(|| format!("cannot read {file}"))?;
    let api = Api::of(daemon)?;
    let existing = existing_names(&api, kind).await;
    let name = full_name(name, existing.as_deref());
    let is_new = existing.is_some_and(|names| !names.contains(&name));
    let reply: SetReply = decode(&api.call("POST", &format!("/skep/{kind}s/{}/set", escaped(&name)), value).await?)?;
    warn(&reply.warnings);
    let mut watcher = Watcher::new(&api, wait)?;
    watcher.print(&[Line::text(&match (reply.changed, reply.services.join(", ").as_str()) {
        (false, _) => format!("The {kind} {name} has this value already."),
        (true, "") if is_new => format!("The {kind} {name} was created. No service uses it yet."),
        (true, "") => format!("The {kind} {name} has a new value. No service uses it."),
        (true, services) => format!("The {kind} {name} has a new value, for {services}."),
    })]);
    let mut worst = 0;
    for (stack, revision) in &reply.revisions {
        worst = worst.max(Box::pin(watcher.watch(stack, *revision)).await);
        if watcher.was_interrupted() {
            break;
        }
    }
    Ok(worst.into())
}

/// Returns `None` if the daemon is too old to list them.
async fn existing_names(api: &Api, kind: &str) -> Option<Vec<String>> {
    let rows: Vec<BlobRow> = api.get(&format!("/skep/{kind}s")).await.ok()?;
    Some(rows.into_iter().map(|row| row.name).collect())
}

/// In a project's folder, a name that nothing has stands for the project's own secret or config, if that exists.
fn full_name(typed: String, existing: Option<&[String]>) -> String {
    let Some(existing) = existing.filter(|names| !names.contains(&typed)) else { return typed };
    let in_stack = crate::names::stack_of_folder().map(|stack| format!("{stack}_{typed}"));
    in_stack.filter(|name| existing.contains(name)).unwrap_or(typed)
}

//! `skep swarm …`: commands that `docker swarm` lacks.

use clap::Subcommand;
use serde::Serialize;
use skep_api::join_token::{CreateRequest, Created, JoinToken};

use crate::api::{Api, decode};
use crate::complete;
use crate::context::Daemon;
use crate::format::List;
use crate::swarm_backup::{self, BackupCommand, ExportArgs, RestoreArgs};
use crate::time::seconds;
use crate::upgrade::Upgrade;

#[derive(Subcommand)]
pub enum SwarmCommand {
    /// Manage join tokens that expire or have limited uses
    #[command(subcommand)]
    JoinToken(JoinTokenCommand),
    /// The same as `skep backup state export`, but a context counts only if --context names it
    #[command(hide = true)]
    Backup(ExportArgs),
    /// The same as `skep backup state import`
    #[command(hide = true)]
    Restore(Box<RestoreArgs>),
    /// The same as `skep upgrade`
    #[command(hide = true)]
    Upgrade(Upgrade),
}

#[derive(Subcommand)]
pub enum JoinTokenCommand {
    /// Create a token for `docker swarm join`; it is shown only once
    Create {
        /// Role of the hosts that join with it
        #[arg(long, value_parser = ["worker", "manager"])]
        role: String,
        /// Time until it expires, such as 90s, 30m, 1h or 7d [default: never]
        #[arg(long, value_parser = seconds)]
        ttl: Option<u64>,
        /// Number of hosts that may join with it [default: unlimited]
        #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
        uses: Option<u32>,
        /// Print only the token
        #[arg(short, long)]
        quiet: bool,
    },
    /// List these tokens, including expired and used-up ones
    #[command(visible_alias = "list")]
    Ls(List),
    /// Remove tokens, so that no host can join with them any more
    Rm {
        #[arg(required = true, add = complete::names(JOIN_TOKENS, |token: JoinToken| token.id))]
        ids: Vec<String>,
    },
}

const JOIN_TOKENS: &str = "/skep/join-tokens";

pub(crate) async fn run(daemon: Daemon, command: SwarmCommand) -> anyhow::Result<()> {
    match command {
        SwarmCommand::JoinToken(command) => join_token(&Api::of(&daemon)?, command).await,
        SwarmCommand::Upgrade(upgrade) => Box::pin(upgrade.run(Api::of(&daemon)?)).await,
        SwarmCommand::Backup(arguments) => swarm_backup::run(daemon, BackupCommand::Backup(arguments)).await,
        SwarmCommand::Restore(arguments) => swarm_backup::run(daemon, BackupCommand::Import(arguments)).await,
    }
}

/// Hosts join at the address at which others reach this manager.
pub(crate) async fn join_command(api: &Api, token: &str) -> anyhow::Result<String> {
    let swarm = crate::listing::swarm_info(api).await?;
    let own = swarm.remote_managers.iter().flatten().find(|manager| manager.node_id == swarm.node_id);
    Ok(format!("docker swarm join --token {token} {}", own.map_or("MANAGER:2377", |manager| &manager.addr)))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TokenRow {
    #[serde(rename = "ID")]
    id: String,
    role: String,
    used: String,
    expires: String,
    status: &'static str,
}

impl From<JoinToken> for TokenRow {
    fn from(token: JoinToken) -> Self {
        Self {
            id: token.id,
            role: token.role,
            used: token.uses.map_or(token.used.to_string(), |uses| format!("{}/{uses}", token.used)),
            expires: token.expires_at.map_or("never".to_owned(), |time| time.0.to_string()),
            status: if token.usable { "usable" } else { "ended" },
        }
    }
}

async fn join_token(api: &Api, command: JoinTokenCommand) -> anyhow::Result<()> {
    match command {
        JoinTokenCommand::Create { role, ttl, uses, quiet } => {
            let body = CreateRequest { role: role.clone(), ttl_seconds: ttl.unwrap_or(0), uses: uses.unwrap_or(0) };
            let Created { token, .. } = decode(&api.post(JOIN_TOKENS, &body).await?)?;
            if quiet {
                println!("{token}");
            } else {
                let command = join_command(api, &token).await?;
                println!("To add a {role} to this swarm, run the following command:\n\n    {command}\n");
            }
            Ok(())
        }
        JoinTokenCommand::Ls(list) => {
            let tokens: Vec<JoinToken> = api.get(JOIN_TOKENS).await?;
            list.print(&["ID", "Role", "Used", "Expires", "Status"], tokens.into_iter().map(TokenRow::from))
        }
        JoinTokenCommand::Rm { ids } => api.remove(JOIN_TOKENS, &ids).await,
    }
}

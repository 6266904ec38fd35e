//! `skep swarm …`: commands that `docker swarm` lacks.

use anyhow::Context;
use clap::Subcommand;
use serde_json::json;

use crate::api::{Api, text};
use crate::backup::BackupCommand;
use crate::complete;
use crate::context::Daemon;
use crate::format::List;
use crate::time::seconds;

#[derive(Subcommand)]
pub enum SwarmCommand {
    /// Manage join tokens that expire or have limited uses
    #[command(subcommand)]
    JoinToken(JoinTokenCommand),
    #[command(flatten)]
    Backup(BackupCommand),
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
        #[arg(required = true, add = complete::names(JOIN_TOKENS, "/ID"))]
        ids: Vec<String>,
    },
}

const JOIN_TOKENS: &str = "/skep/join-tokens";

pub(crate) async fn run(mut daemon: Daemon, command: SwarmCommand) -> anyhow::Result<()> {
    match command {
        SwarmCommand::JoinToken(command) => join_token(&Api::of(&daemon)?, command).await,
        SwarmCommand::Backup(command) => {
            // Scripts from the first release mean this host, and a restore must never reach another swarm by accident.
            daemon.context.get_or_insert_with(|| "default".to_owned());
            crate::backup::run(&Api::of(&daemon)?, command).await
        }
    }
}

/// Hosts join at the address at which others reach this manager.
pub(crate) async fn join_command(api: &Api, token: &str) -> anyhow::Result<String> {
    let swarm = &api.get("/info").await?["Swarm"];
    let own = swarm["RemoteManagers"].as_array().into_iter().flatten().find(|it| it["NodeID"] == swarm["NodeID"]);
    Ok(format!("docker swarm join --token {token} {}", own.map_or("MANAGER:2377", |it| text(&it["Addr"]))))
}

async fn join_token(api: &Api, command: JoinTokenCommand) -> anyhow::Result<()> {
    match command {
        JoinTokenCommand::Create { role, ttl, uses, quiet } => {
            let body = json!({ "Role": role, "TTLSeconds": ttl.unwrap_or(0), "Uses": uses.unwrap_or(0) });
            let created = api.post(JOIN_TOKENS, &body).await?;
            let token = created["Token"].as_str().context("the daemon's answer has no token")?;
            if quiet {
                println!("{token}");
            } else {
                let command = join_command(api, token).await?;
                println!("To add a {role} to this swarm, run the following command:\n\n    {command}\n");
            }
            Ok(())
        }
        JoinTokenCommand::Ls(list) => {
            let rows = api.list(JOIN_TOKENS).await?.into_iter().map(|token| {
                let limit = token["Uses"].as_u64().map(|uses| format!("/{uses}")).unwrap_or_default();
                json!({
                    "ID": token["ID"],
                    "Role": token["Role"],
                    "Used": format!("{}{limit}", token["Used"]),
                    "Expires": token["ExpiresAt"].as_str().unwrap_or("never"),
                    "Status": if token["Usable"] == true { "usable" } else { "ended" },
                })
            });
            list.print(&["ID", "Role", "Used", "Expires", "Status"], rows.collect())
        }
        JoinTokenCommand::Rm { ids } => api.remove(JOIN_TOKENS, &ids).await,
    }
}

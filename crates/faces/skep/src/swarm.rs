//! `skep swarm …`: commands that `docker swarm` lacks, over the daemon's socket.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use serde_json::{Value, json};
use skep_client::BlockingClient;

use crate::args::{JoinTokenCommand, SwarmCommand};

/// Time limit for a response.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn run(host: &str, command: SwarmCommand) -> anyhow::Result<ExitCode> {
    match command {
        SwarmCommand::JoinToken(command) => join_token(host, command)?,
        SwarmCommand::Backup(command) => crate::backup::run(host, command)?,
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn ask(host: &str, method: &str, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
    Ok(BlockingClient::new(host, TIMEOUT)?.call(method, path, body)?)
}

/// Escapes any text as one segment of a path.
pub(crate) fn escaped(text: &str) -> String {
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
    text.bytes().map(|b| if plain(b) { char::from(b).to_string() } else { format!("%{b:02X}") }).collect()
}

fn join_token(host: &str, command: JoinTokenCommand) -> anyhow::Result<()> {
    match command {
        JoinTokenCommand::Create { role, ttl, uses, quiet } => {
            let body = json!({ "Role": role, "TTLSeconds": ttl.unwrap_or(0), "Uses": uses.unwrap_or(0) });
            let created = ask(host, "POST", "/skep/join-tokens", Some(&body))?;
            let token = created["Token"].as_str().context("the daemon's answer has no token")?;
            if quiet {
                println!("{token}");
                return Ok(());
            }
            // Hosts join at the address at which others reach this manager.
            let info = ask(host, "GET", "/info", None)?;
            let own = &info["Swarm"]["NodeID"];
            let managers = info["Swarm"]["RemoteManagers"].as_array().cloned().unwrap_or_default();
            let address = managers.iter().find(|m| m["NodeID"] == *own).and_then(|m| m["Addr"].as_str());
            println!("To add a {role} to this swarm, run the following command:\n");
            println!("    docker swarm join --token {token} {}\n", address.unwrap_or("MANAGER:2377"));
        }
        JoinTokenCommand::Ls => {
            let tokens = ask(host, "GET", "/skep/join-tokens", None)?;
            let mut table = tabwriter::TabWriter::new(std::io::stdout()).padding(3);
            writeln!(table, "ID\tROLE\tUSED\tEXPIRES\tSTATUS")?;
            for token in tokens.as_array().into_iter().flatten() {
                let text = |key: &str| token[key].as_str().unwrap_or_default();
                let used = match token["Uses"].as_u64() {
                    Some(uses) => format!("{}/{uses}", token["Used"]),
                    None => token["Used"].to_string(),
                };
                let expires = Some(text("ExpiresAt")).filter(|t| !t.is_empty()).unwrap_or("never");
                let status = if token["Usable"] == true { "usable" } else { "ended" };
                writeln!(table, "{}\t{}\t{used}\t{expires}\t{status}", text("ID"), text("Role"))?;
            }
            table.flush()?;
        }
        JoinTokenCommand::Rm { ids } => {
            for id in ids {
                ask(host, "DELETE", &format!("/skep/join-tokens/{}", escaped(&id)), None)?;
                println!("{id}");
            }
        }
    }
    Ok(())
}

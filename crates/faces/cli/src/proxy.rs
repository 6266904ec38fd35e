//! `skep proxy …`: the routes, certificates and settings of the built-in proxy.

use std::io::Write;

use anyhow::ensure;
use clap::Subcommand;
use serde_json::{Value, json};
use skep_model::proxy::ProxyStatus;
use skep_model::text::plain;

use crate::api::{Api, decode};
use crate::format::List;

#[derive(Subcommand)]
pub enum ProxyCommand {
    /// List the routers, highest priority first, and what is wrong with them
    #[command(visible_alias = "list")]
    Ls(List),
    /// List the certificates, and why an order failed
    Certificates(List),
    /// List the settings
    Settings(List),
    /// Change settings; they have the names of Traefik's flags
    #[command(after_help = "Examples:
  skep proxy set certificatesresolvers.default.acme.email=ops@example.com
  skep proxy set --entrypoints.web.http.redirections.entrypoint.to=websecure --accesslog
  skep proxy set enabled=false")]
    Set {
        /// A key alone means KEY=true; --host must come before the settings
        #[arg(required = true, allow_hyphen_values = true, value_name = "KEY=VALUE")]
        settings: Vec<String>,
    },
    /// Remove settings, with all that are below them
    Unset {
        #[arg(required = true, allow_hyphen_values = true, value_name = "KEY")]
        keys: Vec<String>,
    },
    /// Repeat failed orders of certificates now
    Retry,
    /// Print the root certificate of the authority for private names
    Ca,
}

pub(crate) async fn run(api: &Api, command: ProxyCommand) -> anyhow::Result<()> {
    let status: ProxyStatus = decode(match changes(&command) {
        Some(changes) => api.post("/skep/proxy/update", &changes).await?,
        None => api.get("/skep/proxy").await?,
    })?;
    match command {
        ProxyCommand::Ls(list) => {
            let mut rows = Vec::from_iter(status.routers.iter().map(|it| json!(it)));
            for row in &mut rows {
                row["Status"] = json!(if row["Enabled"] == true { "enabled" } else { "error" });
            }
            list.print(&["Name", "Service", "EntryPoint", "Protocol", "Status", "Rule"], rows)?;
        }
        ProxyCommand::Certificates(list) => {
            let mut rows = Vec::from_iter(status.certificates.iter().map(|it| json!(it)));
            rows.iter_mut().filter(|it| it["Expires"] == "").for_each(|it| it["Expires"] = json!("pending"));
            list.print(&["Name", "Issuer", "Expires", "Error"], rows)?;
        }
        ProxyCommand::Settings(list) => {
            let rows = status.settings.iter().map(|(key, value)| json!({ "Key": key, "Value": value }));
            list.print(&["Key", "Value"], rows.collect())?;
        }
        ProxyCommand::Ca => {
            ensure!(
                !status.authority.is_empty(),
                "there is no authority yet: it is made with the first account, or the first route that has a private \
                 name such as app.localhost"
            );
            write!(std::io::stdout(), "{}", status.authority)?;
        }
        ProxyCommand::Set { .. } | ProxyCommand::Unset { .. } | ProxyCommand::Retry => {}
    }
    status.warnings.iter().for_each(|warning| eprintln!("WARNING: {}", plain(warning)));
    Ok(())
}

fn changes(command: &ProxyCommand) -> Option<Value> {
    match command {
        ProxyCommand::Set { settings } => Some(
            settings
                .iter()
                .map(|it| it.trim_start_matches('-'))
                .filter(|it| !it.is_empty())
                .map(|it| it.split_once('=').unwrap_or((it, "true")))
                .collect(),
        ),
        ProxyCommand::Unset { keys } => {
            Some(keys.iter().map(|key| (key.trim_start_matches('-'), Value::Null)).collect())
        }
        ProxyCommand::Retry => Some(json!({})),
        _ => None,
    }
}

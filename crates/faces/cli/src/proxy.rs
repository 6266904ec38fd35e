//! `skep proxy …`: the routes, certificates and settings of the built-in proxy.

mod installation;
mod take_over;

use std::io::Write;

use anyhow::ensure;
use clap::Subcommand;
use serde::Serialize;
use skep_api::settings::Changes;
use skep_model::routing::proxy::{CertificateStatus, ProxyStatus, RouterStatus};
use skep_model::text::plain;

use crate::api::{Api, decode};
use crate::format::List;

pub(crate) const PROXY: &str = "/skep/proxy";

#[derive(Subcommand)]
pub enum ProxyCommand {
    /// List the routers, highest priority first, and what is wrong with them
    #[command(visible_alias = "list")]
    Ls(List),
    /// List the certificates, and why an order failed
    Certificates(List),
    /// List the settings, which `skep settings ls` has, too
    #[command(hide = true)]
    Settings(List),
    /// The same as `skep settings set proxy.KEY=VALUE`; it also takes Traefik's flags as they are
    #[command(hide = true)]
    Set {
        /// A key alone means KEY=true; --host must come before the settings
        #[arg(required = true, allow_hyphen_values = true, value_name = "KEY=VALUE")]
        settings: Vec<String>,
    },
    /// The same as `skep settings unset proxy.KEY`
    #[command(hide = true)]
    Unset {
        #[arg(required = true, allow_hyphen_values = true, value_name = "KEY")]
        keys: Vec<String>,
    },
    /// Take the routes, certificates and ports over from a running Traefik
    #[command(long_about = take_over::ABOUT, after_help = take_over::EXAMPLES)]
    TakeOver(take_over::TakeOver),
    /// Repeat failed orders of certificates now
    Retry,
    /// Print the root certificate of the authority for private names
    Ca,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RouterRow {
    #[serde(flatten)]
    router: RouterStatus,
    status: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SettingRow {
    key: String,
    value: String,
}

pub(crate) async fn run(api: &Api, command: ProxyCommand) -> anyhow::Result<()> {
    if let ProxyCommand::TakeOver(command) = &command {
        return Box::pin(command.run(api)).await;
    }
    let status: ProxyStatus = match changes(&command) {
        Some(changes) => update(api, &changes).await?,
        None => api.get(PROXY).await?,
    };
    match command {
        ProxyCommand::Ls(list) => {
            let row =
                |router: RouterStatus| RouterRow { status: if router.enabled { "enabled" } else { "error" }, router };
            let columns = ["Name", "Service", "EntryPoint", "Protocol", "Status", "Rule"];
            list.print(&columns, status.routers.into_iter().map(row))?;
        }
        ProxyCommand::Certificates(list) => {
            let row = |certificate: CertificateStatus| match certificate.expires.as_str() {
                "" => CertificateStatus { expires: "pending".to_owned(), ..certificate },
                _ => certificate,
            };
            list.print(&["Name", "Issuer", "Expires", "Error"], status.certificates.into_iter().map(row))?;
        }
        ProxyCommand::Settings(list) => {
            list.print(&["Key", "Value"], status.settings.into_iter().map(|(key, value)| SettingRow { key, value }))?;
        }
        ProxyCommand::Ca => {
            ensure!(
                !status.authority.is_empty(),
                "there is no authority yet: it is made with the first account, or the first route that has a private \
                 name such as app.localhost"
            );
            write!(std::io::stdout(), "{}", status.authority)?;
        }
        ProxyCommand::Retry => {
            eprintln!("Any failed order is repeated now. `skep proxy certificates` shows the result.")
        }
        ProxyCommand::Set { .. } | ProxyCommand::Unset { .. } | ProxyCommand::TakeOver(_) => {}
    }
    warn(&status.warnings);
    Ok(())
}

pub(crate) async fn update(api: &Api, changes: &Changes) -> anyhow::Result<ProxyStatus> {
    decode(&api.post(&format!("{PROXY}/update"), changes).await?)
}

pub(crate) fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| eprintln!("WARNING: {}", plain(warning)));
}

fn changes(command: &ProxyCommand) -> Option<Changes> {
    match command {
        ProxyCommand::Set { settings } => {
            let flags = settings.iter().map(|flag| flag.trim_start_matches('-')).filter(|flag| !flag.is_empty());
            let pairs = flags.map(|flag| flag.split_once('=').unwrap_or((flag, "true")));
            Some(pairs.map(|(key, value)| (key.to_owned(), Some(value.to_owned()))).collect())
        }
        ProxyCommand::Unset { keys } => {
            Some(keys.iter().map(|key| (key.trim_start_matches('-').to_owned(), None)).collect())
        }
        ProxyCommand::Retry => Some(Changes::new()),
        _ => None,
    }
}

//! `skep settings …` and `skep dashboard`.

use anyhow::Context;
use clap::Subcommand;
use clap_complete::ArgValueCandidates;
use skep_api::settings::{Changes, Dashboard, Setting};
use skep_model::text::plain;

use crate::api::Api;
use crate::credentials::{BYTE_ORDER_MARK, MAX_VALUE_KIB, read_text};
use crate::format::List;

pub(crate) const SETTINGS: &str = "/skep/settings";

#[derive(Subcommand)]
pub enum SettingsCommand {
    /// List all settings
    #[command(visible_alias = "list")]
    Ls(List),
    /// Change settings
    #[command(after_help = "Examples:
  skep settings set dashboard.port=8443
  skep settings set alerts.ntfy=https://ntfy.example.com/swarm
  skep settings set oidc.client-secret=@secret.txt")]
    Set {
        /// KEY=@FILE takes the value from a file
        #[arg(required = true, value_name = "KEY=VALUE", add = keys("="))]
        settings: Vec<String>,
    },
    /// Restore defaults
    Unset {
        #[arg(required = true, value_name = "KEY", add = keys(""))]
        keys: Vec<String>,
    },
}

fn keys(suffix: &'static str) -> ArgValueCandidates {
    ArgValueCandidates::new(move || {
        skep_model::settings::ALL.iter().map(|it| [it.key, suffix].concat().into()).collect()
    })
}

pub(crate) async fn run(api: &Api, command: SettingsCommand) -> anyhow::Result<()> {
    let changes: Changes = match command {
        SettingsCommand::Ls(list) => {
            return list.print(&["Key", "Value", "Description"], api.get::<Vec<Setting>>(SETTINGS).await?);
        }
        SettingsCommand::Set { settings } => settings.iter().map(|it| change(it)).collect::<Result<_, _>>()?,
        SettingsCommand::Unset { keys } => keys.into_iter().map(|key| (key, None)).collect(),
    };
    api.post(SETTINGS, &changes).await?;
    if changes.keys().any(|key| key.starts_with("dashboard.")) {
        announce_dashboard(api).await;
    }
    Ok(())
}

pub(crate) fn change(argument: &str) -> anyhow::Result<(String, Option<String>)> {
    let (key, value) = argument.split_once('=').context("write each setting as KEY=VALUE")?;
    let read = |path| {
        read_text(std::fs::File::open(path).with_context(|| format!("cannot read {path}"))?, path, MAX_VALUE_KIB)
    };
    let value = value.strip_prefix('@').map_or(Ok(value.to_owned()), read)?;
    Ok((key.to_owned(), Some(value.trim_start_matches(BYTE_ORDER_MARK).trim().to_owned())))
}

pub(crate) async fn dashboard_url(api: &Api) -> anyhow::Result<String> {
    Ok(plain(&api.get::<Dashboard>("/skep/dashboard").await?.url))
}

pub(crate) async fn announce_dashboard(api: &Api) {
    match dashboard_url(api).await {
        Ok(url) => eprintln!("The dashboard is at {url}"),
        Err(error) => eprintln!("WARNING: {error:#}"),
    }
}

//! `skep settings …` shows and changes the swarm's settings, and `skep dashboard` gives the dashboard's address.

use anyhow::{Context, ensure};
use clap::Subcommand;
use clap_complete::ArgValueCandidates;
use skep_api::settings::{Changes, Dashboard, Setting};
use skep_model::routing::proxy::ProxyStatus;
use skep_model::text::plain;

use crate::api::Api;
use crate::credentials::{BYTE_ORDER_MARK, MAX_VALUE_KIB, read_text};
use crate::format::List;
use crate::proxy;

pub(crate) const SETTINGS: &str = "/skep/settings";
/// The proxy's settings have a route of their own in the API, where their keys lack this prefix.
const OF_PROXY: &str = "proxy.";

#[derive(Subcommand)]
pub enum SettingsCommand {
    /// List all settings
    #[command(visible_alias = "list")]
    Ls(List),
    /// Change settings
    #[command(after_help = "Examples:
  skep settings set dashboard.port=8443
  skep settings set alerts.ntfy=https://ntfy.example.com/swarm
  skep settings set oidc.client-secret=@secret.txt
  skep settings set proxy.accesslog=true    after `proxy.` comes the name of one of Traefik's flags")]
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
        skep_model::admin::settings::ALL.iter().map(|it| [it.key, suffix].concat().into()).collect()
    })
}

pub(crate) async fn run(api: &Api, command: SettingsCommand) -> anyhow::Result<()> {
    let changes: Changes = match command {
        SettingsCommand::Ls(list) => return list.print(&["Key", "Value", "Description"], all(api).await?),
        SettingsCommand::Set { settings } => settings.iter().map(|it| change(it)).collect::<Result<_, _>>()?,
        SettingsCommand::Unset { keys } => keys.into_iter().map(|key| (key, None)).collect(),
    };
    let done = plain(&format!("Changed {}.", Vec::from_iter(changes.keys().map(String::as_str)).join(", ")));
    let (mut of_swarm, mut of_proxy) = (Changes::new(), Changes::new());
    for (key, value) in changes {
        match key.strip_prefix(OF_PROXY) {
            Some(key) => of_proxy.insert(key.to_owned(), value),
            None => of_swarm.insert(key, value),
        };
    }
    if !of_proxy.is_empty() {
        // Two requests could end with half of the change.
        ensure!(of_swarm.is_empty(), "nothing was changed: give the settings of the proxy a command of their own");
        proxy::warn(&proxy::update(api, &of_proxy).await?.warnings);
        eprintln!("{done}");
        return Ok(());
    }
    api.post(SETTINGS, &of_swarm).await?;
    eprintln!("{done}");
    if of_swarm.keys().any(|key| key.starts_with("dashboard.")) {
        announce_dashboard(api).await;
    }
    Ok(())
}

/// Returns the swarm's settings, and then those of the proxy that are set.
async fn all(api: &Api) -> anyhow::Result<Vec<Setting>> {
    let mut settings: Vec<Setting> = api.get(SETTINGS).await?;
    let of_proxy = api.get::<ProxyStatus>(proxy::PROXY).await?.settings.into_iter();
    settings.extend(of_proxy.map(|(key, value)| Setting {
        key: format!("{OF_PROXY}{key}"),
        value,
        ..Setting::default()
    }));
    Ok(settings)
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

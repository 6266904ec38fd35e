//! Chooses the daemon as docker does: by `--host`, `--context`, `DOCKER_HOST`, `DOCKER_CONTEXT`, or the current
//! context.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use clap_complete::{ArgValueCandidates, CompletionCandidate};
use hyper::header::{AUTHORIZATION, HeaderName};
use serde_json::Value;
use skep_client::Client;

const DEFAULT_HOST: &str = "unix:///var/run/docker.sock";

#[derive(Args)]
pub struct Daemon {
    /// Daemon to connect to: unix://, tcp:// or ssh:// [default: DOCKER_HOST, else docker's current context]
    #[arg(short = 'H', long, global = true, help_heading = "Connection")]
    pub(crate) host: Option<String>,
    /// Context of the docker CLI to use
    #[arg(short, long, global = true, conflicts_with = "host", help_heading = "Connection")]
    #[arg(add = ArgValueCandidates::new(context_names))]
    pub(crate) context: Option<String>,
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn docker_directory() -> PathBuf {
    variable("DOCKER_CONFIG").map_or_else(|| std::env::home_dir().unwrap_or_default().join(".docker"), PathBuf::from)
}

/// Null if the file is missing or invalid.
fn read_json(path: &Path) -> Value {
    serde_json::from_str(std::fs::read_to_string(path).unwrap_or_default().trim_start_matches('\u{feff}'))
        .unwrap_or_default()
}

/// The directory of each context's certificates, and its description.
fn contexts() -> impl Iterator<Item = (PathBuf, Value)> {
    let store = docker_directory().join("contexts");
    let entries = std::fs::read_dir(store.join("meta")).into_iter().flatten().flatten();
    entries
        .map(move |it| (store.join("tls").join(it.file_name()).join("docker"), read_json(&it.path().join("meta.json"))))
}

fn context_names() -> Vec<CompletionCandidate> {
    contexts().filter_map(|(_, it)| Some(it["Name"].as_str()?.into())).collect()
}

impl Daemon {
    pub(crate) fn client(&self) -> anyhow::Result<Client> {
        let config = read_json(&docker_directory().join("config.json"));
        let host = self.host.clone().or(variable("DOCKER_HOST"));
        let current = variable("DOCKER_CONTEXT").or(config["currentContext"].as_str().map(str::to_owned));
        let mut client = match self.context.clone().or(current.filter(|_| host.is_none())).as_deref() {
            None | Some("" | "default") => {
                let directory = variable("DOCKER_CERT_PATH").map_or_else(docker_directory, PathBuf::from);
                Client {
                    certificates: variable("DOCKER_TLS_VERIFY").and(Some(directory)),
                    ..Client::new(host.as_deref().unwrap_or(DEFAULT_HOST))
                }
            }
            Some(name) => of_context(name)?,
        };
        for (name, value) in config["HttpHeaders"].as_object().into_iter().flatten() {
            client.headers.insert(name.parse::<HeaderName>()?, value.as_str().unwrap_or_default().parse()?);
        }
        if let Some(token) = variable("SKEP_TOKEN") {
            ensure!(
                client.certificates.is_some() || !client.host.starts_with("tcp://"),
                "SKEP_TOKEN needs TLS: set DOCKER_TLS_VERIFY"
            );
            client
                .headers
                .insert(AUTHORIZATION, format!("Bearer {}", token.trim()).parse().context("invalid SKEP_TOKEN")?);
        }
        Ok(client)
    }
}

fn of_context(name: &str) -> anyhow::Result<Client> {
    let found = contexts().find(|(_, it)| it["Name"] == name);
    let (certificates, meta) = found.with_context(|| format!("context {name:?} not found: see `docker context ls`"))?;
    let endpoint = &meta["Endpoints"]["docker"];
    ensure!(
        endpoint["SkipTLSVerify"] != true,
        "context {name:?} has skip-tls-verify, which is not supported: give it a ca"
    );
    let host = endpoint["Host"].as_str().with_context(|| format!("context {name:?} has no host"))?;
    Ok(Client { certificates: certificates.exists().then_some(certificates), ..Client::new(host) })
}

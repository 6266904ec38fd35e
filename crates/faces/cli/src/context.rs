//! Chooses the daemon as docker does: by `--host`, `--context`, `DOCKER_HOST`, `DOCKER_CONTEXT`, or the current
//! context.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use clap_complete::{ArgValueCandidates, CompletionCandidate};
use hyper::header::{AUTHORIZATION, HeaderName};
use serde::Deserialize;
use serde::de::DeserializeOwned;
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

pub(crate) fn docker_directory() -> PathBuf {
    variable("DOCKER_CONFIG").map_or_else(|| std::env::home_dir().unwrap_or_default().join(".docker"), PathBuf::from)
}

/// docker's `config.json`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Config {
    current_context: Option<String>,
    #[serde(rename = "HttpHeaders")]
    http_headers: BTreeMap<String, String>,
}

/// A context's `meta.json`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Meta {
    name: String,
    endpoints: Endpoints,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Endpoints {
    docker: Endpoint,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Endpoint {
    host: Option<String>,
    #[serde(rename = "SkipTLSVerify")]
    skip_tls_verify: bool,
}

/// Returns `None` for a missing file. Like docker, it warns of one that cannot be used, and goes on without it.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return None,
        text => text.map_err(anyhow::Error::from),
    };
    let parsed = text.and_then(|text| Ok(skep_api::go_json::decode(text.trim_start_matches('\u{feff}').as_bytes())?));
    parsed.inspect_err(|error| eprintln!("WARNING: ignoring {}: {error}", path.display())).ok()
}

/// The directory of each context's certificates, and its description.
fn contexts() -> impl Iterator<Item = (PathBuf, Meta)> {
    let store = docker_directory().join("contexts");
    let entries = std::fs::read_dir(store.join("meta")).into_iter().flatten().flatten();
    entries.filter(|entry| entry.path().is_dir()).filter_map(move |entry| {
        let certificates = store.join("tls").join(entry.file_name()).join("docker");
        Some((certificates, read_json(&entry.path().join("meta.json"))?))
    })
}

fn context_names() -> Vec<CompletionCandidate> {
    contexts().map(|(_, meta)| meta.name.into()).collect()
}

impl Daemon {
    pub(crate) fn client(&self) -> anyhow::Result<Client> {
        let config: Config = read_json(&docker_directory().join("config.json")).unwrap_or_default();
        let host = self.host.clone().or(variable("DOCKER_HOST"));
        let current = variable("DOCKER_CONTEXT").or(config.current_context);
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
        for (name, value) in config.http_headers {
            client.headers.insert(name.parse::<HeaderName>()?, value.parse()?);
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
    let found = contexts().find(|(_, meta)| meta.name == name);
    let (certificates, meta) = found.with_context(|| format!("context {name:?} not found: see `docker context ls`"))?;
    let endpoint = meta.endpoints.docker;
    ensure!(!endpoint.skip_tls_verify, "context {name:?} has skip-tls-verify, which is not supported: give it a ca");
    let host = endpoint.host.with_context(|| format!("context {name:?} has no host"))?;
    Ok(Client { certificates: certificates.exists().then_some(certificates), ..Client::new(&host) })
}

//! Chooses the daemon to connect to, as docker does: by `--host`, `--context`, `DOCKER_HOST`, `DOCKER_CONTEXT`, or
//! docker's current context.
//!
//! skep adds two sources. `SKEP_URL` takes precedence over `DOCKER_HOST`. The swarm that was chosen with `skep context`
//! takes precedence over docker's current context.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::{Context, ensure};
use clap::Args;
use clap_complete::{ArgValueCandidates, CompletionCandidate};
use hyper::header::{AUTHORIZATION, HeaderName};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};
use skep_client::Client;

use crate::known_swarms::{KnownSwarm, KnownSwarms, docker_directory, store, variable};

pub(crate) const DEFAULT_HOST: &str = "unix:///var/run/docker.sock";

/// The name of the known swarm that this process talks to.
pub(crate) static USED_SWARM: OnceLock<String> = OnceLock::new();

#[derive(Args)]
pub struct Daemon {
    /// Daemon to connect to: ssh://, https://, tcp:// or unix:// [default: SKEP_URL, DOCKER_HOST, or the context]
    #[arg(short = 'H', long, global = true, help_heading = "Connection")]
    pub(crate) host: Option<String>,
    /// Swarm of `skep context ls`, or context of the docker CLI
    #[arg(short, long, global = true, conflicts_with = "host", help_heading = "Connection")]
    #[arg(add = ArgValueCandidates::new(context_names))]
    pub(crate) context: Option<String>,
}

/// The way in which a command has found its swarm.
#[derive(Clone, Default)]
pub(crate) struct SwarmChoice {
    /// The flag that names the swarm, such as `--context prod`.
    pub(crate) flag: String,
    pub(crate) source: SwarmSource,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum SwarmSource {
    /// A flag, or `SKEP_URL`, which a job of CI sets with its token.
    Command,
    /// `DOCKER_HOST` or `DOCKER_CONTEXT`, which may be left over from other work in the shell.
    Variable,
    #[default]
    Current,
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
    metadata: serde_json::Value,
}

const MADE_BY_SKEP: &str = "made by skep";

impl Meta {
    fn is_skeps(&self) -> bool {
        self.metadata["Description"] == MADE_BY_SKEP
    }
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

pub(crate) fn context_names() -> Vec<CompletionCandidate> {
    let own = KnownSwarms::read().unwrap_or_default().swarms.into_keys();
    BTreeSet::from_iter(contexts().map(|(_, meta)| meta.name).chain(own)).into_iter().map(Into::into).collect()
}

fn config() -> Config {
    read_json(&docker_directory().join("config.json")).unwrap_or_default()
}

/// Makes a swarm skep's current one, or with `None` leaves the choice to docker's context.
pub(crate) fn choose(known: &mut KnownSwarms, name: Option<&str>) -> anyhow::Result<()> {
    (known.current, known.dockers_then) = (name.map(str::to_owned), config().current_context);
    for name in ["SKEP_URL", "DOCKER_HOST", "DOCKER_CONTEXT"].into_iter().filter(|name| variable(name).is_some()) {
        eprintln!("WARNING: the variable {name} is set, and counts instead: unset it.");
    }
    known.write()
}

/// Stores a swarm and chooses it.
pub(crate) fn remember(name: &str, mut swarm: KnownSwarm) -> anyhow::Result<()> {
    let mut known = KnownSwarms::read()?;
    let earlier = known.swarms.remove(name).filter(|earlier| earlier.id == swarm.id);
    swarm.hosts.extend(earlier.unwrap_or_default().hosts);
    insert(&mut known, name, swarm)?;
    choose(&mut known, Some(name))
}

/// Adds or replaces a swarm. One that is reached by SSH also becomes a context of the docker CLI.
pub(crate) fn insert(known: &mut KnownSwarms, name: &str, swarm: KnownSwarm) -> anyhow::Result<()> {
    let is_users_own = contexts().any(|(_, meta)| meta.name == name && !meta.is_skeps());
    if swarm.url.starts_with("ssh://") && !is_users_own {
        let meta = serde_json::json!({
            "Name": name,
            "Metadata": { "Description": MADE_BY_SKEP },
            "Endpoints": { "docker": { "Host": swarm.url } },
        });
        store(&meta_folder(name).join("meta.json"), meta.to_string().as_bytes())?;
    }
    known.swarms.insert(name.to_owned(), swarm);
    Ok(())
}

fn meta_folder(name: &str) -> PathBuf {
    docker_directory().join("contexts/meta").join(hex::encode(Sha256::digest(name)))
}

/// Removes the context that [`remember`] has made for docker, unless docker would fail without it.
pub(crate) fn forget(name: &str) -> std::io::Result<()> {
    let is_spare = contexts().any(|(_, meta)| meta.name == name && meta.is_skeps())
        && config().current_context.as_deref() != Some(name);
    if is_spare { std::fs::remove_dir_all(meta_folder(name)) } else { Ok(()) }
}

/// Refuses a name that stands for another swarm, for skep or for docker: the next command would go to the wrong one.
/// `hosts` are the ways to the swarm with the id `id`, which is empty for a new one.
pub(crate) fn check_name(name: &str, id: &str, hosts: &[&str]) -> anyhow::Result<()> {
    let (url, program) = match KnownSwarms::read()?.swarms.remove(name) {
        Some(known) if !id.is_empty() && known.id == id => return Ok(()),
        Some(known) => (Some(known.url), "skep"),
        None => {
            (contexts().find(|(_, meta)| meta.name == name).and_then(|(_, meta)| meta.endpoints.docker.host), "docker")
        }
    };
    let Some(url) = url else { return Ok(()) };
    let is_same = |host: &&str| host.rsplit(['@', '/']).next() == url.rsplit(['@', '/']).next();
    ensure!(
        hosts.iter().any(is_same),
        "{name} is another swarm, at {url}: choose a --name for this one. If that swarm is gone, run \
         `{program} context rm {name}`. To add a host to it, give `skep setup` its old hosts too"
    );
    Ok(())
}

impl Daemon {
    /// The one of skep's own swarms that is meant.
    pub(crate) fn known(&self) -> anyhow::Result<Option<(String, KnownSwarm)>> {
        if self.context.is_none() && self.address().is_some() {
            return Ok(None);
        }
        let mut known = KnownSwarms::read()?;
        let name = self.context.clone().or(variable("DOCKER_CONTEXT")).or_else(|| {
            let current = known.current.clone()?;
            // A later `docker context use` of a server counts. Docker Desktop switches to its own by itself.
            let is_server = |name: &String| {
                of_context(name)
                    .is_ok_and(|client| ["ssh:", "tcp:"].iter().any(|scheme| client.host.starts_with(scheme)))
            };
            Some(
                config()
                    .current_context
                    .filter(|now| known.dockers_then.as_ref() != Some(now) && is_server(now))
                    .unwrap_or(current),
            )
        });
        Ok(name.and_then(|name| known.swarms.remove_entry(&name)))
    }

    /// Says which swarm a command is about to change, unless it is this machine's.
    pub(crate) fn announce(&self) -> anyhow::Result<()> {
        let host = self.client()?.host;
        if !host.starts_with("unix://") {
            let name = self.known()?.map(|(name, _)| format!(" {name}")).unwrap_or_default();
            eprintln!("Using the swarm{name} at {host}.");
        }
        Ok(())
    }

    /// Returns the flag that leads to this daemon, and whether the user has chosen it for this command.
    pub(crate) fn choice(&self) -> anyhow::Result<SwarmChoice> {
        let named = self.context.clone().or(variable("DOCKER_CONTEXT"));
        let source = if self.context.is_some() || self.host.is_some() || variable("SKEP_URL").is_some() {
            SwarmSource::Command
        } else if named.is_some() || self.address().is_some() {
            SwarmSource::Variable
        } else {
            SwarmSource::Current
        };
        let flag = match self.address().filter(|_| self.context.is_none()) {
            Some(address) => format!("--host {address}"),
            None => {
                let name = self.known()?.map(|(name, _)| name).or(named).or(config().current_context);
                format!("--context {}", name.filter(|name| !name.is_empty()).as_deref().unwrap_or("default"))
            }
        };
        Ok(SwarmChoice { flag, source })
    }

    fn address(&self) -> Option<String> {
        self.host.clone().or(variable("SKEP_URL")).or(variable("DOCKER_HOST"))
    }

    pub(crate) fn client(&self) -> anyhow::Result<Client> {
        with_token(match self.known()? {
            Some((name, swarm)) => {
                USED_SWARM.get_or_init(|| name.clone());
                swarm.client(&name)?
            }
            None => self.as_docker_chooses()?,
        })
    }

    pub(crate) fn as_docker_chooses(&self) -> anyhow::Result<Client> {
        let (config, host) = (config(), self.address());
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
        Ok(client)
    }
}

fn with_token(mut client: Client) -> anyhow::Result<Client> {
    if let Some(token) = variable("SKEP_TOKEN") {
        ensure!(
            client.certificates.is_some() || !client.host.starts_with("tcp://"),
            "SKEP_TOKEN needs TLS: set DOCKER_TLS_VERIFY"
        );
        client.headers.insert(AUTHORIZATION, format!("Bearer {}", token.trim()).parse().context("invalid SKEP_TOKEN")?);
    }
    Ok(client)
}

fn of_context(name: &str) -> anyhow::Result<Client> {
    let found = contexts().find(|(_, meta)| meta.name == name);
    let (certificates, meta) =
        found.with_context(|| format!("context {name:?} not found: see `skep context ls` and `docker context ls`"))?;
    let endpoint = meta.endpoints.docker;
    ensure!(!endpoint.skip_tls_verify, "context {name:?} has skip-tls-verify, which is not supported: give it a ca");
    let host = endpoint.host.with_context(|| format!("context {name:?} has no host"))?;
    Ok(Client { certificates: certificates.exists().then_some(certificates), ..Client::new(&host) })
}

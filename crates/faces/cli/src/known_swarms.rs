//! The swarms that `skep setup` and `skep login` have remembered on this machine.
//!
//! skep keeps its own record of which swarm is current, and leaves docker's context alone. Otherwise the next
//! `docker compose up` would run in production.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use hyper::header::HeaderName;
use serde::{Deserialize, Serialize};
use skep_client::Client;
use skep_os::file::{Durability, write_private};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct KnownSwarms {
    pub(crate) current: Option<String>,
    /// docker's current context when `current` was chosen.
    pub(crate) dockers_then: Option<String>,
    pub(crate) swarms: BTreeMap<String, KnownSwarm>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct KnownSwarm {
    pub(crate) url: String,
    /// The swarm's id, by which another of its managers is recognised.
    pub(crate) id: String,
    /// The URLs of all hosts that this machine has reached by SSH, for when `url` is down.
    pub(crate) hosts: BTreeSet<String>,
    pub(crate) ssh_options: Vec<String>,
    /// A token or a session.
    pub(crate) headers: BTreeMap<String, String>,
}

pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

pub(crate) fn docker_directory() -> PathBuf {
    variable("DOCKER_CONFIG").map_or_else(|| std::env::home_dir().unwrap_or_default().join(".docker"), PathBuf::from)
}

fn file() -> PathBuf {
    docker_directory().join("skep/swarms.json")
}

/// The folder of a swarm's `ca.pem` and `recovery.key`.
pub(crate) fn folder(name: &str) -> PathBuf {
    docker_directory().join("skep").join(name)
}

pub(crate) fn store(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    let made = std::fs::create_dir_all(path.with_file_name(""));
    made.and_then(|()| write_private(path, content, Durability::Synced))
        .with_context(|| format!("cannot write {}", path.display()))
}

pub(crate) fn parse_name(text: &str) -> anyhow::Result<String> {
    skep_model::admin::access::check_name(text)?;
    ensure!(text != "default", "that name means this machine");
    Ok(text.to_owned())
}

impl KnownSwarms {
    pub(crate) fn read() -> anyhow::Result<Self> {
        if !file().exists() {
            return Ok(Self::default());
        }
        let read = || anyhow::Ok(serde_json::from_slice(&std::fs::read(file())?)?);
        read()
            .with_context(|| format!("cannot use {}: correct it, or remove it and run `skep login`", file().display()))
    }

    pub(crate) fn write(&self) -> anyhow::Result<()> {
        store(&file(), &serde_json::to_vec_pretty(self)?)
    }
}

impl KnownSwarm {
    pub(crate) fn client(&self, name: &str) -> anyhow::Result<Client> {
        let mut client = Client {
            certificates: Some(folder(name)),
            ssh_options: self.ssh_options.clone(),
            ..Client::new(&self.url)
        };
        for (header, value) in &self.headers {
            client.headers.insert(header.parse::<HeaderName>()?, value.parse()?);
        }
        Ok(client)
    }
}

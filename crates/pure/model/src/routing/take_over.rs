//! The stages and request bodies for switching published ports from another proxy to skep's built-in proxy (ADR 0036).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::Labels;

/// Setting of the proxy: the name of the service or container that it replaces.
pub const FROM: &str = "takeover.from";
/// Setting of the proxy: the name of a [`Stage`].
pub const STAGE: &str = "takeover.stage";

/// The other proxy keeps running in all stages, so that its connections can end and each step can be rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The hosts have routes and certificates. The other proxy has the ports.
    Prepared,
    /// The built-in proxy has the sockets. The kernel's rules still send IPv4 connections to the other proxy.
    Listening,
    /// The rules are gone.
    Done,
}

impl Stage {
    pub const NAMES: [(&str, Self); 3] =
        [("prepared", Self::Prepared), ("listening", Self::Listening), ("done", Self::Done)];

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].0
    }

    /// Returns the name of the other proxy and the stage, if the settings have both.
    pub fn of(settings: &Labels) -> Option<(&str, Self)> {
        let given = settings.get(STAGE)?.trim();
        let (_, stage) = Self::NAMES.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(given))?;
        Some((settings.get(FROM).filter(|name| !name.is_empty())?, stage))
    }
}

/// Published TCP ports that a service or a container leaves to the built-in proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CededPorts {
    pub owner: String,
    pub ports: BTreeSet<u16>,
    /// True while only the sockets are given up.
    pub keeps_rules: bool,
}

impl CededPorts {
    /// `name` is that of a service or a container. A task's container is named `SERVICE.SLOT.TASK`.
    pub fn includes(&self, name: &str, port: u16) -> bool {
        let rest = name.trim_start_matches('/').strip_prefix(&self.owner);
        self.ports.contains(&port) && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    }
}

/// Body of `POST /skep/proxy/import`. It has no `Debug`, which would show keys.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Import {
    /// All settings; they replace the present ones.
    pub settings: Labels,
    pub certificates: Vec<ImportedCertificate>,
    /// Only for a dry run: contents by path of the files that will be secrets.
    pub files: BTreeMap<String, String>,
    /// Stores nothing, and returns the routers as they would be after the switch.
    pub dry_run: bool,
}

/// A certificate that an ACME server has issued to another program. The swarm renews it like its own.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ImportedCertificate {
    pub name: String,
    /// URL of the ACME directory.
    pub issuer: String,
    /// The private key and the chain, in PEM.
    pub bundle: String,
}

/// A HEAD request that a host sends to one of its own ports.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Probe {
    pub port: u16,
    pub is_tls: bool,
    pub host: String,
    pub path: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ProbeAnswer {
    /// 0 without a response.
    pub status: u16,
    /// The server's certificate in base64; empty unless it is valid for the host's name.
    pub certificate: String,
}

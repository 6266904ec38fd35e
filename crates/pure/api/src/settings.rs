//! JSON bodies of the routes for the swarm's settings: `/skep/settings`, `/skep/dashboard`, `/skep/kubernetes` and
//! `/skep/proxy/update`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Setting {
    pub key: String,
    /// The value or its default. Passwords are masked.
    pub value: String,
    /// The value that applies while none is set.
    #[serde(default)]
    pub default: String,
    pub description: String,
}

/// New values by key, for the swarm's settings or the proxy's. `None` restores a default.
pub type Changes = BTreeMap<String, Option<String>>;

#[derive(Serialize, Deserialize)]
pub struct Dashboard {
    #[serde(rename = "URL")]
    pub url: String,
}

/// The Kubernetes API of one manager.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct KubernetesApi {
    /// The manager's advertised address.
    pub address: String,
    pub port: u16,
    /// PEM of the roots that a client must trust.
    pub authority: String,
}

//! `DataSet`, the keys and values of a Kubernetes `ConfigMap` or Secret.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::containers::reference::Reference;
use crate::containers::secret::SecretBytes;

/// The ConfigMap that every namespace has, and its key with the swarm's root certificate.
pub const ROOT_CA_NAME: &str = "kube-root-ca.crt";
pub const ROOT_CA_KEY: &str = "ca.crt";

/// The resource is named like its document, such as `secrets/shop/db`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataSet {
    /// Shared, because each node's assignments are derived and compared after every change.
    pub entries: Arc<BTreeMap<String, SecretBytes>>,
}

impl FromIterator<(String, Vec<u8>)> for DataSet {
    fn from_iter<I: IntoIterator<Item = (String, Vec<u8>)>>(entries: I) -> Self {
        Self { entries: Arc::new(entries.into_iter().map(|(key, bytes)| (key, SecretBytes(bytes))).collect()) }
    }
}

impl DataSet {
    /// Returns an entry that is text and not empty.
    pub fn text(&self, key: &str) -> Option<&str> {
        str::from_utf8(&self.entries.get(key)?.0).ok().filter(|text| !text.is_empty())
    }

    /// Returns the entry of an image pull secret that fits the image best, as JSON.
    pub fn credentials_for(&self, image: &str) -> Option<SecretBytes> {
        let parsed = |key: &str| serde_json::from_slice::<Value>(&self.entries.get(key)?.0).ok();
        let all = parsed(".dockerconfigjson").map(|config| config["auths"].clone()).or_else(|| parsed(".dockercfg"))?;
        let name = image.parse::<Reference>().ok()?.name();
        let fitting = all.as_object()?.iter().filter(|(pattern, _)| covers(pattern, &name));
        fitting.max_by_key(|(pattern, _)| pattern.len()).map(|(_, entry)| SecretBytes(entry.to_string().into_bytes()))
    }
}

/// A pattern is a registry, in which `*` stands for one label, and may have the beginning of a repository's path.
fn covers(pattern: &str, name: &str) -> bool {
    let pattern = pattern.trim_start_matches("https://").trim_start_matches("http://");
    let (host, path) = pattern.split_once('/').unwrap_or((pattern, ""));
    let host = if host == "index.docker.io" { "docker.io" } else { host };
    let Some((registry, repository)) = name.split_once('/') else { return false };
    let is_same_host = host.split('.').count() == registry.split('.').count()
        && host.split('.').zip(registry.split('.')).all(|(wanted, label)| wanted == "*" || wanted == label);
    is_same_host && (matches!(path.trim_end_matches('/'), "v1" | "v2") || repository.starts_with(path))
}

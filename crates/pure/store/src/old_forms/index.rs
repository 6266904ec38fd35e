//! Reads resources (the kinds of objects that skep adds to Docker's) out of the hidden secrets and swarm labels in
//! which version 1 of the state's format stores them.
//!
//! The result depends only on the stored objects and not on their order. So a manager that starts from a snapshot gets
//! the same result as a manager that has applied the whole Raft log.

use std::sync::Arc;

use skep_model::Labels;
use skep_model::containers::secret::Secret;
use skep_model::resource::{ONLY, Resource, ResourceKey};
use skep_model::routing::proxy::{ProxySettings, SETTING_PREFIX};

use crate::hidden_secrets::{decode, has_old_form, key_of};
use crate::view::View;

/// Removes the proxy's settings from the swarm's labels, and returns them without their prefix.
pub(crate) fn take_proxy_labels(labels: &mut Labels) -> Labels {
    let taken = labels.extract_if(.., |key, _| key.starts_with(SETTING_PREFIX));
    taken.map(|(key, value)| (key[SETTING_PREFIX.len()..].to_owned(), value)).collect()
}

impl View {
    /// Returns the hidden secrets that hold a resource, ordered by id.
    pub(crate) fn secrets_holding(&self, key: &ResourceKey) -> Vec<&Secret> {
        let ids = self.hidden_secrets.get(key).into_iter().flatten();
        ids.filter_map(|id| self.secrets.get(id)).map(|secret| &**secret).collect()
    }

    /// Updates the resources after a secret was replaced, created (no `old`) or removed (no `new`).
    pub(crate) fn index_secret(&mut self, old: Option<&Secret>, new: Option<&Secret>) {
        if let Some((secret, key)) = old.zip(old.and_then(key_of)) {
            let ids = self.hidden_secrets.entry(key.clone()).or_default();
            ids.remove(&secret.id);
            if ids.is_empty() {
                self.hidden_secrets.remove(&key);
            }
            self.derive(key);
        }
        if let Some((secret, key)) = new.zip(new.and_then(key_of)) {
            self.hidden_secrets.entry(key.clone()).or_default().insert(secret.id.clone());
            self.derive(key);
        }
    }

    fn derive(&mut self, key: ResourceKey) {
        if !self.is_in_old_form(&key) {
            return;
        }
        match decode(&key, &self.secrets_holding(&key)) {
            Some(resource) => self.resources.insert(key, Arc::new(resource)),
            None => self.resources.remove(&key),
        };
    }

    /// Updates the proxy's settings after the cluster object has changed.
    pub(crate) fn index_cluster(&mut self) {
        let key = ResourceKey::of::<ProxySettings>(ONLY);
        let Some(cluster) = self.cluster.as_ref().filter(|_| self.is_in_old_form(&key)) else { return };
        let settings = take_proxy_labels(&mut cluster.spec.labels.clone());
        if settings.is_empty() {
            self.resources.remove(&key);
        } else {
            let resource = Resource { meta: cluster.meta, ..Resource::new(ONLY, ProxySettings(settings)) };
            self.resources.insert(key, Arc::new(resource));
        }
    }

    /// Whether such a resource is derived from an old form, and so is written in that form.
    pub(crate) fn is_in_old_form(&self, key: &ResourceKey) -> bool {
        !self.converted && has_old_form(key)
    }
}

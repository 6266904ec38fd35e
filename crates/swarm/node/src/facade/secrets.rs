//! Reads secrets and configs. The caller must never show a secret's data.
//!
//! A secret or config can have several versions. This module lists the version in use under the name that the user
//! chose, and every other version under a name with its version number. The reason is that Docker's clients find a
//! secret's id by comparing names.

use std::sync::Arc;

use skep_cluster::Result;
use skep_model::containers::secret::{Blob, Config, Secret};
use skep_store::View;

use super::Node;

impl Node {
    pub fn secret_list(&self) -> Result<Vec<Secret>> {
        let view = self.view()?;
        Ok(view.secrets().map(|secret| shown_secret(&view, secret)).collect())
    }

    pub fn secret_inspect(&self, reference: &str) -> Result<Secret> {
        let view = self.view()?;
        Ok(shown_secret(&view, view.find_secret(reference)?))
    }

    pub fn config_list(&self) -> Result<Vec<Config>> {
        let view = self.view()?;
        Ok(view.configs().map(|config| shown_config(&view, config)).collect())
    }

    pub fn config_inspect(&self, reference: &str) -> Result<Config> {
        let view = self.view()?;
        Ok(shown_config(&view, view.find_config(reference)?))
    }
}

fn shown_secret(view: &View, secret: &Secret) -> Secret {
    shown(secret, &view.secret_versions(secret.plain_name()))
}

fn shown_config(view: &View, config: &Config) -> Config {
    shown(config, &view.config_versions(config.plain_name()))
}

fn shown<Id: Clone + PartialEq>(blob: &Blob<Id>, versions: &[&Arc<Blob<Id>>]) -> Blob<Id> {
    let is_in_use = versions.first().is_none_or(|in_use| in_use.id == blob.id);
    let name = if is_in_use { blob.plain_name().to_owned() } else { blob.numbered_name() };
    Blob { name, ..blob.clone() }
}

//! Reads secrets and configs. The caller must never show a secret's data.

use skep_cluster::Result;
use skep_model::secret::{Config, Secret};

use super::Node;

impl Node {
    pub fn secret_list(&self) -> Result<Vec<Secret>> {
        Ok(self.view()?.secrets().map(|secret| (**secret).clone()).collect())
    }

    pub fn secret_inspect(&self, reference: &str) -> Result<Secret> {
        Ok((**self.view()?.find_secret(reference)?).clone())
    }

    pub fn config_list(&self) -> Result<Vec<Config>> {
        Ok(self.view()?.configs().map(|config| (**config).clone()).collect())
    }

    pub fn config_inspect(&self, reference: &str) -> Result<Config> {
        Ok((**self.view()?.find_config(reference)?).clone())
    }
}

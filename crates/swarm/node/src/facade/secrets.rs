//! `docker secret …` and `docker config …`. The caller must never show a secret's data.

use skep_cluster::{NodeError, Result};
use skep_model::proxy::{PURPOSE_LABEL, Purpose};
use skep_model::secret::{Config, MAX_CONFIG_BYTES, MAX_SECRET_BYTES, Secret, SecretBytes};
use skep_model::{ConfigId, Labels, Meta, SecretId, validate};
use skep_store::{Batch, Change, ObjectKey};

use super::Node;
use crate::boxed;
use crate::clock::now;

fn check_size(kind: &str, data: &SecretBytes, limit: usize) -> Result<()> {
    if data.0.is_empty() || data.0.len() >= limit {
        return Err(NodeError::Invalid(format!("{kind} data must be larger than 0 and less than {limit} bytes")));
    }
    Ok(())
}

/// swarmkit compares the whole spec except for labels. A name or data that the request omits counts as unchanged.
fn only_labels(same_name: bool, same_data: bool) -> Result<()> {
    if same_name && same_data { Ok(()) } else { Err(NodeError::Invalid("only updates to Labels are allowed".into())) }
}

/// Refuses a secret for the proxy that the proxy could not use.
fn check_purpose(labels: &Labels, data: &SecretBytes) -> Result<()> {
    let Some(value) = labels.get(PURPOSE_LABEL) else { return Ok(()) };
    let checked = match (Purpose::of(labels), str::from_utf8(&data.0)) {
        (_, Err(_)) => Err("the secret must be text, such as PEM".into()),
        (Some(Purpose::Certificate | Purpose::DefaultCertificate), Ok(bundle)) => {
            skep_proxy::pem::check(bundle).map_err(|error| error.to_string())
        }
        (Some(Purpose::File), _) => Ok(()),
        _ => Err("must be certificate, default-certificate or file".into()),
    };
    checked.map_err(|error| NodeError::Invalid(format!("label {PURPOSE_LABEL}={value}: {error}")))
}

impl Node {
    #[boxed]
    pub async fn secret_create(
        &self,
        name: String,
        labels: Labels,
        data: SecretBytes,
        templating: Option<String>,
    ) -> Result<SecretId> {
        let manager = self.inner.manager()?;
        validate::blob_name(&name)?;
        check_size("secret", &data, MAX_SECRET_BYTES)?;
        check_purpose(&labels, &data)?;
        let id = SecretId::from_bits(rand::random());
        let secret = Secret { id: id.clone(), meta: Meta::default(), name, labels, data, templating };
        manager.propose(Batch::new(now(), vec![Change::CreateSecret(Box::new(secret))])).await?;
        Ok(id)
    }

    pub fn secret_list(&self) -> Result<Vec<Secret>> {
        Ok(self.view()?.secrets().map(|s| (**s).clone()).collect())
    }

    pub fn secret_inspect(&self, reference: &str) -> Result<Secret> {
        Ok((**self.view()?.find_secret(reference)?).clone())
    }

    /// Updates the labels; nothing else may change. `data` is that of the request's spec, if it had any.
    #[boxed]
    pub async fn secret_update(
        &self,
        reference: &str,
        version: u64,
        name: String,
        labels: Labels,
        data: Option<SecretBytes>,
    ) -> Result<()> {
        let manager = self.inner.manager()?;
        let view = manager.view();
        let secret = view.find_secret(reference)?;
        only_labels(name.is_empty() || name == secret.name, data.is_none_or(|d| d.0.is_empty() || d == secret.data))?;
        check_purpose(&labels, &secret.data)?;
        let secret_id = secret.id.clone();
        let batch = Batch::new(now(), vec![Change::SetSecretLabels { secret_id: secret_id.clone(), labels }])
            .if_version(ObjectKey::Secret(secret_id), version);
        manager.propose(batch).await.map(drop)
    }

    #[boxed]
    pub async fn secret_remove(&self, reference: &str) -> Result<()> {
        let manager = self.inner.manager()?;
        let secret_id = manager.view().find_secret(reference)?.id.clone();
        manager.propose(Batch::new(now(), vec![Change::RemoveSecret { secret_id }])).await.map(drop)
    }

    #[boxed]
    pub async fn config_create(
        &self,
        name: String,
        labels: Labels,
        data: SecretBytes,
        templating: Option<String>,
    ) -> Result<ConfigId> {
        let manager = self.inner.manager()?;
        validate::blob_name(&name)?;
        check_size("config", &data, MAX_CONFIG_BYTES)?;
        let id = ConfigId::from_bits(rand::random());
        let config = Config { id: id.clone(), meta: Meta::default(), name, labels, data, templating };
        manager.propose(Batch::new(now(), vec![Change::CreateConfig(Box::new(config))])).await?;
        Ok(id)
    }

    pub fn config_list(&self) -> Result<Vec<Config>> {
        Ok(self.view()?.configs().map(|c| (**c).clone()).collect())
    }

    pub fn config_inspect(&self, reference: &str) -> Result<Config> {
        Ok((**self.view()?.find_config(reference)?).clone())
    }

    /// Updates the labels; nothing else may change.
    #[boxed]
    pub async fn config_update(
        &self,
        reference: &str,
        version: u64,
        name: String,
        labels: Labels,
        data: Option<SecretBytes>,
    ) -> Result<()> {
        let manager = self.inner.manager()?;
        let view = manager.view();
        let config = view.find_config(reference)?;
        only_labels(name.is_empty() || name == config.name, data.is_none_or(|d| d.0.is_empty() || d == config.data))?;
        let config_id = config.id.clone();
        let batch = Batch::new(now(), vec![Change::SetConfigLabels { config_id: config_id.clone(), labels }])
            .if_version(ObjectKey::Config(config_id), version);
        manager.propose(batch).await.map(drop)
    }

    #[boxed]
    pub async fn config_remove(&self, reference: &str) -> Result<()> {
        let manager = self.inner.manager()?;
        let config_id = manager.view().find_config(reference)?.id.clone();
        manager.propose(Batch::new(now(), vec![Change::RemoveConfig { config_id }])).await.map(drop)
    }
}

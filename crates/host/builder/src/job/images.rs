//! Fetches the images that a build reads: the base images of `FROM`, and the images that `--cache-from` names.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use skep_build::key;
use skep_image::{DiffId, ImageError, Lease, PullOptions, RegistryAuth, check_platform, normalize_platform};
use skep_model::Timestamp;
use skep_model::containers::reference::Reference;
use skep_outbound::retry::{PATIENCE, patiently};

use super::{Job, Snapshot};
use crate::cache::{Record, inline};
use crate::error::{Result, invalid, unsupported};
use crate::progress::Task;
use crate::tenant::{Tenant, forbidden};
use crate::wire::proto::Location;

/// Members of a base image's config that the built image inherits.
const INHERITED: [&str; 8] = ["architecture", "os", "os.version", "variant", "author", "config", "created", "history"];

impl Job {
    /// Turns an image config into the base of a stage, and leases its layers.
    pub(super) fn snapshot(&self, config: &[u8]) -> Result<Snapshot> {
        let image: Value = serde_json::from_slice(config).map_err(invalid)?;
        let layers: Option<Vec<DiffId>> =
            serde_json::from_value(image["rootfs"]["diff_ids"].clone()).map_err(invalid)?;
        let layers = layers.unwrap_or_default();
        Ok(Snapshot {
            chain: key::hash(&(&layers, &image["architecture"])),
            layers: self.images().lease_layers(&layers)?,
            image: INHERITED.into_iter().filter_map(|name| Some((name, image.get(name)?.clone()))).collect(),
        })
    }

    pub(crate) async fn login(&self, reference: &Reference) -> Result<Option<RegistryAuth>> {
        match (self.request.logins.get(&reference.domain), self.session().await?) {
            (None, Some(session)) => session.login(&reference.domain).await,
            (login, _) => Ok(login.cloned().filter(|login| !login.is_empty())),
        }
    }

    fn stored_config(&self, name: &str, platform: &str) -> Result<Vec<u8>> {
        check_platform(name, &*self.images().image_config(name)?, platform)?;
        Ok(self.images().raw_config(&self.images().resolve(name)?)?)
    }

    /// Returns the config of an image that a tenant reads. Other stored images may have been pulled with somebody
    /// else's login, so their registry must serve them again.
    async fn tenants_config(
        self: &Arc<Self>,
        tenant: &Tenant,
        name: &str,
        platform: &str,
        task: &Task,
    ) -> Result<Vec<u8>> {
        let reference: Reference = name.parse().map_err(invalid)?;
        if tenant.rules.may_read_stored(&reference).map_err(forbidden)? {
            return self.stored_config(&reference.to_string(), platform);
        }
        let pulled = self.pull_into_cache(name, platform, task).await;
        let context = || format!("an operator's build takes {name} from its registry, never from this host");
        pulled.map(|(config, _layers)| config).map_err(|error| error.context(context()))
    }

    pub(super) async fn base_image(self: &Arc<Self>, name: &str, platform: &str, task: &Task) -> Result<Snapshot> {
        if let Some(tenant) = &self.host.tenant {
            return self.snapshot(&self.tenants_config(tenant, name, platform, task).await?);
        }
        let is_native = normalize_platform(platform)? == normalize_platform("")?;
        if self.request.get("image-resolve-mode") != "pull" {
            // A stack's build may run on another node than the one that has its base.
            if is_native && let Err(error) = self.images().get_from_swarm(name).await {
                tracing::warn!(%error, name, "cannot get a base image from another node");
            }
            if let Ok(config) = self.stored_config(name, platform) {
                return self.snapshot(&config);
            }
        }
        let pull = async {
            // A name stands for one platform in the store, and keeps standing for this host's.
            if !is_native {
                let (config, _layers) = self.pull_into_cache(name, platform, task).await?;
                return self.snapshot(&config);
            }
            let options = PullOptions { auth: self.login(&name.parse().map_err(invalid)?).await?, platform: None };
            let pull = || task.transfer(|progress| self.images().pull(name, options.clone(), progress));
            let id = patiently(PATIENCE, ImageError::may_pass, pull).await?;
            self.snapshot(&self.images().raw_config(&id)?)
        };
        pull.await.map_err(|error| error.context(format!("failed to resolve source metadata for {name}")))
    }

    /// Downloads an image's config and layers without adding the image to the store. Cache entries keep the layers.
    async fn pull_into_cache(self: &Arc<Self>, name: &str, platform: &str, task: &Task) -> Result<(Vec<u8>, Lease)> {
        let reference = name.parse().map_err(invalid)?;
        let options = PullOptions { auth: self.login(&reference).await?, platform: Some(platform.to_owned()) };
        // A tenant's registry could name any layer of this host, so the tenant must have downloaded it once.
        let pull = || {
            let (host, reference, options) = (self.host.clone(), &reference, options.clone());
            let may_reuse = Box::new(move |layer: &DiffId| {
                host.tenant.is_none() || host.cache.record(&host.scoped(key::hash(layer))).is_some()
            });
            task.transfer(move |progress| self.images().pull_layers(reference, options, may_reuse, progress))
        };
        let (config, layers) = patiently(PATIENCE, ImageError::may_pass, pull).await?;
        self.blocking(move |job| {
            for layer in layers.layers().iter().cloned() {
                let key = job.host.scoped(key::hash(&layer));
                let record = Record { key, layer, created: Timestamp::ZERO, is_private: true };
                let slot = job.host.cache.slot(&record.key);
                job.host.cache.keep_record(&slot, &format!("pulled from {reference}"), &record)?;
            }
            Ok((config, layers))
        })
        .await
    }

    /// Reads the caches of `--cache-from`. One that cannot be read is shown as a failed task, but the build goes on,
    /// because before a project's first build its cache does not exist.
    pub(super) async fn import_caches(self: &Arc<Self>) -> BTreeMap<String, (Record, Lease)> {
        let mut records = BTreeMap::new();
        for import in self.request.cache_imports.iter().rev() {
            let title = format!("importing cache manifest from {} {}", import.kind, import.get("ref"));
            let task = self.progress.start(title, None);
            records.extend(task.finish(self.import_cache(import, &task).await).unwrap_or_default());
        }
        records
    }

    async fn import_cache(self: &Arc<Self>, import: &Location, task: &Task) -> Result<Vec<(String, (Record, Lease))>> {
        if import.kind != "registry" {
            return Err(unsupported(format!("--cache-from type={}", import.kind)));
        }
        let name = import.get("ref");
        let platform = self.request.get("platform").split(',').next().unwrap_or_default();
        let config = match &self.host.tenant {
            Some(tenant) => self.tenants_config(tenant, name, platform, task).await?,
            None => match self.stored_config(name, "") {
                Err(_) if !self.request.is_classic => self.pull_into_cache(name, platform, task).await?.0,
                stored => stored?,
            },
        };
        let own = self.snapshot(&config)?.layers;
        let image: Value = serde_json::from_slice(&config).map_err(invalid)?;
        let records = inline::extract(&image, own.layers())
            .map_err(|error| invalid(format!("the cache records in {name} are invalid: {error}")))?;
        let lease = |(key, record): (String, Record)| {
            let layer = self.images().lease_layers(std::slice::from_ref(&record.layer))?;
            Ok((key, (record, layer)))
        };
        records.into_iter().map(lease).collect()
    }
}

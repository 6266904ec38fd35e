//! Rewrites a batch of changes so that managers of an older release can apply it.
//!
//! These managers know only version 1 of the state's format, which has no table of resources (the kinds of objects that
//! skep adds to Docker's). So each change to a resource becomes a change to hidden secrets or to the swarm's labels.

use skep_model::nodes::cluster::ClusterSpec;
use skep_model::resource::{Kind, Resource, ResourceKey};
use skep_model::routing::proxy::{ProxySettings, SETTING_PREFIX};
use skep_model::services::service::ServiceSpec;
use skep_model::{Labels, SecretId};

use super::index::take_proxy_labels;
use crate::change::{Batch, Change, ObjectKey};
use crate::hidden_secrets;
use crate::refused::Refused;
use crate::view::View;

impl View {
    /// Returns the batch in the form that this swarm stores: unchanged after the conversion, and before it with the old
    /// forms in place of resources. Whoever proposes a change of a resource, a service or the swarm calls this last.
    pub fn in_stored_form(&self, mut batch: Batch) -> Result<Batch, Refused> {
        if self.converted {
            return Ok(batch);
        }
        for mut change in std::mem::take(&mut batch.changes) {
            match &mut change {
                Change::Put(resource) if self.is_in_old_form(&resource.key()) => {
                    self.rewrite(&resource.key(), resource.meta.version, Some(resource), &mut batch)?;
                    continue;
                }
                Change::Delete { key, version } if self.is_in_old_form(key) => {
                    self.rewrite(key, *version, None, &mut batch)?;
                    continue;
                }
                // A client that replaces the swarm's labels does not mean to erase the proxy's settings.
                Change::SetClusterSpec(spec) => {
                    let mut settings = self.only::<ProxySettings>().0;
                    settings.extend(take_proxy_labels(&mut spec.labels));
                    set_proxy_labels(spec, settings);
                }
                Change::CreateService(service) => forget_zero_window(&mut service.spec),
                Change::SetServiceSpec { spec, .. } => forget_zero_window(spec),
                _ => {}
            }
            batch.changes.push(change);
        }
        Ok(batch)
    }

    /// Adds the changes that replace or, with `None`, remove the old form of a resource.
    fn rewrite(&self, key: &ResourceKey, seen: u64, new: Option<&Resource>, batch: &mut Batch) -> Result<(), Refused> {
        if self.resource_version(key) != seen {
            return Err(Refused::OutOfSequence);
        }
        if key.kind == ProxySettings::KIND {
            let cluster = self.cluster().ok_or_else(|| Refused::not_found("cluster", &"default"))?;
            let settings = new.and_then(Resource::of_kind::<ProxySettings>).map(|stored| stored.spec.0.clone());
            let mut spec = cluster.spec.clone();
            take_proxy_labels(&mut spec.labels);
            set_proxy_labels(&mut spec, settings.unwrap_or_default());
            batch.changes.push(Change::SetClusterSpec(Box::new(spec)));
            batch.guard.versions.push((ObjectKey::Cluster, cluster.meta.version));
            return Ok(());
        }
        // Two writes that start from the same version make the same ids, so the second one is refused.
        let mut count = 0;
        let next_id = || {
            count += 1;
            SecretId::derived_from(&format!("{seen} {count} {key}"))
        };
        let encoded = new.map_or(Ok(Vec::new()), |resource| hidden_secrets::encode(resource, next_id));
        let wanted = encoded.map_err(|error| Refused::Invalid(format!("cannot encode the {key}: {error}")))?;
        for old in self.secrets_holding(key) {
            batch.guard.versions.push((ObjectKey::Secret(old.id.clone()), old.meta.version));
            batch.changes.push(Change::RemoveSecret { secret_id: old.id.clone() });
        }
        batch.changes.extend(wanted.into_iter().map(|secret| Change::CreateSecret(Box::new(secret))));
        Ok(())
    }
}

fn set_proxy_labels(spec: &mut ClusterSpec, settings: Labels) {
    spec.labels.extend(settings.into_iter().map(|(key, value)| (format!("{SETTING_PREFIX}{key}"), value)));
}

/// State format 1 cannot tell a restart window of zero from none. Both mean the same, so the request is not refused.
fn forget_zero_window(spec: &mut ServiceSpec) {
    if let Some(policy) = &mut spec.task.restart {
        policy.has_zero_window = false;
    }
}

//! Applies changes to resources, which are the kinds of objects that skep adds to Docker's.
//!
//! Version 1 of the state's format stored resources as hidden secrets and as labels of the swarm. This module also
//! converts those secrets and labels into resources.

use std::sync::Arc;

use skep_model::nodes::cluster::ClusterSpec;
use skep_model::resource::{ONLY, Owner, Resource, ResourceKey};
use skep_model::routing::proxy::ProxySettings;

use super::{Done, Entry};
use crate::event::Object;
use crate::format::Format;
use crate::old_forms::take_proxy_labels;
use crate::refused::Refused;

impl Entry {
    pub(super) fn put_resource(&mut self, resource: &Resource) -> Done {
        self.check_write(&resource.key(), resource.meta.version)?;
        let missing_owner = match &resource.owner {
            Some(Owner::Node(id)) => self.view.node(id).is_none().then(|| Refused::not_found("node", id)),
            Some(Owner::Service(id)) => self.view.service(id).is_none().then(|| Refused::not_found("service", id)),
            Some(Owner::Resource(key)) => {
                self.view.resource(key).is_none().then(|| Refused::not_found(&key.kind, &key.name))
            }
            None => None,
        };
        if let Some(refused) = missing_owner {
            return Err(refused);
        }
        self.store_resource(resource.clone());
        Ok(())
    }

    pub(super) fn delete_resource(&mut self, key: &ResourceKey, version: u64) -> Done {
        self.check_write(key, version)?;
        self.remove_resources(vec![key.clone()]);
        Ok(())
    }

    fn check_write(&self, key: &ResourceKey, seen_version: u64) -> Done {
        if self.view.is_in_old_form(key) {
            return Err(Refused::Precondition(format!("the {key} is kept in its old form until the conversion")));
        }
        if self.view.resource_version(key) == seen_version { Ok(()) } else { Err(Refused::OutOfSequence) }
    }

    pub(super) fn store_resource(&mut self, resource: Resource) {
        let key = resource.key();
        let old = self.view.resource(&key).cloned();
        if old.as_ref().is_some_and(|old| old.body == resource.body && old.owner == resource.owner) {
            return;
        }
        let meta = old.as_ref().map_or(self.created(), |old| self.touched(old.meta));
        let new = Arc::new(Resource { meta, ..resource });
        self.view.put_resource(&new);
        self.emit(Object::Resource(old, Some(new)));
    }

    /// Removes the resources of an owner that is being removed.
    pub(super) fn remove_owned_by(&mut self, owner: &Owner) {
        self.remove_resources(self.owned_by(owner));
    }

    fn owned_by(&self, owner: &Owner) -> Vec<ResourceKey> {
        if let Owner::Resource(key) = owner {
            return self.view.resource_index.by_owner.get(key).map_or_else(Vec::new, |owned| owned.to_vec());
        }
        let owned = self.view.resources.iter().filter(|(_, resource)| resource.owner.as_ref() == Some(owner));
        owned.map(|(key, _)| key.clone()).collect()
    }

    /// Removes resources, and those that they own.
    fn remove_resources(&mut self, mut keys: Vec<ResourceKey>) {
        while let Some(key) = keys.pop() {
            if let Some(old) = self.view.take_resource(&key) {
                self.emit(Object::Resource(Some(old), None));
                keys.extend(self.owned_by(&Owner::Resource(key)));
            }
        }
    }

    /// Sets the swarm's spec. After the conversion, labels with the proxy's prefix change the proxy's settings and are
    /// not kept, so that clients that configure the proxy this way still can.
    pub(super) fn set_cluster_spec(&mut self, spec: &ClusterSpec) -> Done {
        let mut spec = spec.clone();
        if self.view.converted {
            let given = take_proxy_labels(&mut spec.labels);
            if !given.is_empty() {
                let mut settings = self.view.only::<ProxySettings>();
                settings.0.extend(given);
                self.store_resource(Resource::new(ONLY, settings));
            }
        }
        self.with_cluster(|cluster| cluster.spec = spec)
    }

    /// Keeps the derived resources for good and drops their old forms. Readers see the same resources as before, so
    /// they get no event. A hidden secret that cannot be read stays as it is.
    pub(super) fn convert(&mut self) -> Done {
        if std::mem::replace(&mut self.view.converted, true) {
            return Ok(());
        }
        self.view.format = self.view.format.max(Format::RESOURCES);
        let converted = self.view.hidden_secrets.iter().filter(|(key, _)| self.view.resources.contains_key(*key));
        let secret_ids: Vec<_> = converted.flat_map(|(_, ids)| ids.iter().cloned()).collect();
        for id in &secret_ids {
            self.view.take_blob(id);
        }
        if self.view.cluster.is_none() {
            return Ok(());
        }
        self.with_cluster(|cluster| drop(take_proxy_labels(&mut cluster.spec.labels)))
    }
}

//! Reads resources, which are the kinds of objects that skep adds to Docker's. It also builds the `Change` values that
//! create, replace and remove a resource.

use std::sync::Arc;

use skep_model::Meta;
use skep_model::admin::settings::Settings;
use skep_model::monitoring::verdict::SiteVerdict;
use skep_model::resource::{Kind, ONLY, Resource, ResourceKey, Stored};

use crate::change::Change;
use crate::view::View;

impl View {
    pub fn resource(&self, key: &ResourceKey) -> Option<&Arc<Resource>> {
        self.resources.get(key)
    }

    pub fn get<K: Kind>(&self, name: &str) -> Option<Stored<'_, K>> {
        self.resource(&ResourceKey::of::<K>(name))?.of_kind()
    }

    /// Returns the resources of one kind, ordered by name.
    pub fn all<K: Kind>(&self) -> impl Iterator<Item = Stored<'_, K>> {
        self.resources.range(ResourceKey::of::<K>("")..).map_while(|(_, resource)| resource.of_kind())
    }

    /// Like [`Self::all`], as pointers. Views have the same pointer to a resource until it is written.
    pub fn all_shared<K: Kind>(&self) -> impl Iterator<Item = &Arc<Resource>> {
        let from = self.resources.range(ResourceKey::of::<K>("")..).map(|(_, resource)| resource);
        from.take_while(|resource| resource.of_kind::<K>().is_some())
    }

    /// Returns the spec of a kind that has one resource per swarm, or its default.
    pub fn only<K: Kind + Default>(&self) -> K {
        self.get::<K>(ONLY).map(|stored| stored.spec.clone()).unwrap_or_default()
    }

    pub fn verdict(&self, service: &skep_model::ServiceId) -> Option<&SiteVerdict> {
        self.get::<SiteVerdict>(service.as_str()).map(|stored| stored.spec)
    }

    pub fn settings(&self) -> Settings {
        self.only()
    }

    /// Returns the change that creates or replaces a resource. It is refused if the resource has changed since this
    /// view.
    pub fn put(&self, resource: Resource) -> Change {
        let meta = Meta { version: self.resource_version(&resource.key()), ..Meta::default() };
        Change::Put(Box::new(Resource { meta, ..resource }))
    }

    /// Returns the change that removes a resource, or `None` if there is no such resource. It is refused if the
    /// resource has changed since this view.
    pub fn delete<K: Kind>(&self, name: &str) -> Option<Change> {
        let key = ResourceKey::of::<K>(name);
        let version = self.resource(&key)?.meta.version;
        Some(Change::Delete { key, version })
    }

    /// Zero for a resource that does not exist.
    pub(crate) fn resource_version(&self, key: &ResourceKey) -> u64 {
        self.resource(key).map_or(0, |resource| resource.meta.version)
    }
}

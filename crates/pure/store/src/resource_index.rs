//! Indexes of resources, which are the kinds of objects that skep adds to Docker's. An index by owner, for example,
//! saves a write from scanning all resources.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use skep_model::kubernetes::Document;
use skep_model::resource::{Owner, Resource, ResourceKey};

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ResourceIndex {
    /// The resources that another resource owns, by that owner.
    pub(crate) by_owner: OrdMap<ResourceKey, Arc<Vec<ResourceKey>>>,
    /// The number of documents of each kind in each namespace, under names such as `pods/shop`.
    pub(crate) document_counts: OrdMap<String, usize>,
    pub(crate) terminating_documents: OrdSet<String>,
    /// The documents with `ownerReferences`.
    pub(crate) owned_documents: OrdSet<String>,
}

/// The part of a resource that the indexes depend on, beside its key.
pub(crate) fn indexed_part(resource: &Resource) -> (&Option<Owner>, Option<(bool, bool)>) {
    let document = resource.of_kind::<Document>().map(|stored| stored.spec);
    (&resource.owner, document.map(|document| (document.is_terminating, document.owner_uids.is_empty())))
}

fn collection_of(document: &str) -> &str {
    document.rsplit_once('/').map_or(document, |(collection, _)| collection)
}

impl ResourceIndex {
    pub(crate) fn add(&mut self, resource: &Resource) {
        if let Some(Owner::Resource(owner)) = &resource.owner {
            let owned = Arc::make_mut(self.by_owner.entry(owner.clone()).or_default());
            owned.push(resource.key());
            owned.sort();
        }
        let Some(document) = resource.of_kind::<Document>() else { return };
        *self.document_counts.entry(collection_of(document.name).to_owned()).or_default() += 1;
        if document.spec.is_terminating {
            self.terminating_documents.insert(resource.name.clone());
        }
        if !document.spec.owner_uids.is_empty() {
            self.owned_documents.insert(resource.name.clone());
        }
    }

    pub(crate) fn remove(&mut self, resource: &Resource) {
        if let Some(Owner::Resource(owner)) = &resource.owner
            && let Some(owned) = self.by_owner.get_mut(owner)
        {
            let removed = resource.key();
            Arc::make_mut(owned).retain(|key| *key != removed);
            if owned.is_empty() {
                self.by_owner.remove(owner);
            }
        }
        let Some(document) = resource.of_kind::<Document>() else { return };
        match self.document_counts.get_mut(collection_of(document.name)) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = self.document_counts.remove(collection_of(document.name)),
        }
        self.terminating_documents.remove(document.name);
        self.owned_documents.remove(document.name);
    }
}

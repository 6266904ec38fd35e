//! Finds Kubernetes objects in the swarm's state. An object that is stored for skep's Kubernetes API is called a
//! *document*.

use skep_model::Labels;
use skep_model::kubernetes::{Document, ObjectName};
use skep_model::resource::{ResourceKey, Stored};

use crate::view::View;

impl View {
    pub fn document(&self, name: &ObjectName) -> Option<Stored<'_, Document>> {
        self.get(&name.to_string())
    }

    /// Returns the documents of one kind, in one namespace or in all.
    pub fn documents(&self, resource: &str, namespace: Option<&str>) -> Vec<Stored<'_, Document>> {
        let prefix = namespace.map_or_else(|| format!("{resource}/"), |namespace| format!("{resource}/{namespace}/"));
        let following = self.resources.range(ResourceKey::of::<Document>(&prefix)..);
        let documents = following.map_while(|(_, resource)| resource.of_kind::<Document>());
        documents.take_while(|stored| stored.name.starts_with(&prefix)).collect()
    }

    pub fn document_count(&self, resource: &str, namespace: &str) -> usize {
        self.resource_index.document_counts.get(&format!("{resource}/{namespace}")).copied().unwrap_or(0)
    }

    /// The documents that were deleted and wait for their finalizers or their users.
    pub fn terminating_documents(&self) -> impl Iterator<Item = Stored<'_, Document>> {
        self.resource_index.terminating_documents.iter().filter_map(|name| self.get(name))
    }

    /// The documents with `ownerReferences`.
    pub fn owned_documents(&self) -> impl Iterator<Item = Stored<'_, Document>> {
        self.resource_index.owned_documents.iter().filter_map(|name| self.get(name))
    }

    /// Every namespace has a label with its name, also one that is not stored.
    pub fn namespace_labels(&self, namespace: &str) -> Labels {
        let stored = self.document(&ObjectName::new("namespaces", "", namespace));
        let mut labels = stored.map_or_else(Labels::new, |stored| stored.spec.labels.clone());
        labels.insert("kubernetes.io/metadata.name".to_owned(), namespace.to_owned());
        labels
    }
}

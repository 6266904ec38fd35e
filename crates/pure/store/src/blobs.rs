//! The store's tables of secrets and configs. Both are named blobs and share this code. The trait [`BlobId`] has their
//! differences.

use std::sync::Arc;

use skep_model::containers::secret::Blob;
use skep_model::containers::shipped::Shipped;
use skep_model::resource::ResourceKey;
use skep_model::services::task::TaskSpec;
use skep_model::{ConfigId, SecretId};

use crate::event::Object;
use crate::hidden_secrets::key_of;
use crate::view::{Blobs, View, folded};

type Version<Id> = Option<Arc<Blob<Id>>>;

/// The id of a secret or of a config.
pub(crate) trait BlobId: Ord + Clone + std::fmt::Display + Send + Sync + 'static {
    /// `secret` or `config`, for errors.
    const KIND: &'static str;

    fn table(view: &View) -> &Blobs<Self>;

    fn table_mut(view: &mut View) -> &mut Blobs<Self>;

    fn event(old: Version<Self>, new: Version<Self>) -> Object;

    /// Ids and names of the blobs that a task gets as files.
    fn used_by(template: &TaskSpec) -> impl Iterator<Item = (&Self, &str)>;

    /// The resource that a blob holds in state format 1. Users do not see such a blob.
    fn hides(_blob: &Blob<Self>) -> Option<ResourceKey> {
        None
    }

    /// Updates other indexes after a blob was created, replaced or removed.
    fn index(_view: &mut View, _old: Option<&Blob<Self>>, _new: Option<&Blob<Self>>) {}
}

impl BlobId for SecretId {
    const KIND: &'static str = "secret";

    fn table(view: &View) -> &Blobs<Self> {
        &view.secrets
    }

    fn table_mut(view: &mut View) -> &mut Blobs<Self> {
        &mut view.secrets
    }

    fn event(old: Version<Self>, new: Version<Self>) -> Object {
        Object::Secret(old, new)
    }

    fn used_by(template: &TaskSpec) -> impl Iterator<Item = (&Self, &str)> {
        let secrets = template.containers().flat_map(|container| &container.secrets);
        secrets.map(|reference| (&reference.secret_id, reference.secret_name.as_str()))
    }

    fn hides(blob: &Blob<Self>) -> Option<ResourceKey> {
        key_of(blob)
    }

    fn index(view: &mut View, old: Option<&Blob<Self>>, new: Option<&Blob<Self>>) {
        view.index_secret(old, new);
    }
}

impl BlobId for ConfigId {
    const KIND: &'static str = "config";

    fn table(view: &View) -> &Blobs<Self> {
        &view.configs
    }

    fn table_mut(view: &mut View) -> &mut Blobs<Self> {
        &mut view.configs
    }

    fn event(old: Version<Self>, new: Version<Self>) -> Object {
        Object::Config(old, new)
    }

    fn used_by(template: &TaskSpec) -> impl Iterator<Item = (&Self, &str)> {
        template.containers().flat_map(|container| {
            let configs =
                container.configs.iter().map(|reference| (&reference.config_id, reference.config_name.as_str()));
            configs.chain(container.shipped.iter().filter_map(Shipped::config))
        })
    }
}

impl View {
    pub(crate) fn put_blob<Id: BlobId>(&mut self, blob: Arc<Blob<Id>>) {
        let table = Id::table_mut(self);
        table.names.insert(folded(&blob.name), blob.id.clone());
        let old = table.by_id.insert(blob.id.clone(), blob.clone());
        Id::index(self, old.as_deref(), Some(&blob));
    }

    pub(crate) fn take_blob<Id: BlobId>(&mut self, id: &Id) -> Option<Arc<Blob<Id>>> {
        let table = Id::table_mut(self);
        let blob = table.by_id.remove(id)?;
        table.names.remove(&folded(&blob.name));
        Id::index(self, Some(&blob), None);
        Some(blob)
    }
}

//! One type for both secrets and configs, so that the admission rules for the two need to be written only once.

use std::sync::Arc;

use skep_model::containers::secret::{
    Blob, BlobVersion, MAX_CONFIG_BYTES, MAX_SECRET_BYTES, SecretBytes, VersionOrigin, numbered_name,
};
use skep_model::routing::proxy::PURPOSE_LABEL;
use skep_model::{ConfigId, Labels, Meta, SecretId};
use skep_store::{Change, ObjectKey, View};

use crate::denied::Result;
use crate::intent::BlobKind;
use crate::operator::{Operator, Verdict};

#[derive(Clone, PartialEq, Eq)]
pub(in crate::kinds) enum BlobId {
    Secret(SecretId),
    Config(ConfigId),
}

impl BlobId {
    pub(in crate::kinds) fn as_str(&self) -> &str {
        match self {
            Self::Secret(id) => id.as_str(),
            Self::Config(id) => id.as_str(),
        }
    }
}

impl BlobKind {
    /// The data must be smaller than this, in bytes.
    pub(in crate::kinds) fn limit(self) -> usize {
        match self {
            Self::Secret => MAX_SECRET_BYTES,
            Self::Config => MAX_CONFIG_BYTES,
        }
    }
}

/// A secret or config in the View.
pub(in crate::kinds) struct StoredBlob<'a> {
    pub(in crate::kinds) id: BlobId,
    pub(in crate::kinds) plain_name: &'a str,
    pub(in crate::kinds) number: u64,
    pub(in crate::kinds) labels: &'a Labels,
    pub(in crate::kinds) data: &'a SecretBytes,
    pub(in crate::kinds) templating: Option<&'a str>,
    pub(in crate::kinds) is_shipped: bool,
}

impl<'a> StoredBlob<'a> {
    fn of<Id: Clone>(blob: &'a Arc<Blob<Id>>, id: fn(Id) -> BlobId) -> Self {
        Self {
            id: id(blob.id.clone()),
            plain_name: blob.plain_name(),
            number: blob.number(),
            labels: &blob.labels,
            data: &blob.data,
            templating: blob.templating.as_deref(),
            is_shipped: blob.is_shipped(),
        }
    }

    pub(in crate::kinds) fn find(view: &'a View, kind: BlobKind, reference: &str) -> Result<Self> {
        Ok(match kind {
            BlobKind::Secret => Self::of(view.find_secret(reference)?, BlobId::Secret),
            BlobKind::Config => Self::of(view.find_config(reference)?, BlobId::Config),
        })
    }

    /// Returns all versions of a plain name, the one in use first.
    pub(in crate::kinds) fn versions(view: &'a View, kind: BlobKind, name: &str) -> Vec<Self> {
        match kind {
            BlobKind::Secret => view.secret_versions(name).iter().map(|blob| Self::of(blob, BlobId::Secret)).collect(),
            BlobKind::Config => view.config_versions(name).iter().map(|blob| Self::of(blob, BlobId::Config)).collect(),
        }
    }

    pub(in crate::kinds) fn numbered_name(&self) -> String {
        numbered_name(self.plain_name, self.number)
    }

    /// The proxy reads every secret with its label, so these have no versions.
    pub(in crate::kinds) fn is_for_proxy(&self) -> bool {
        matches!(self.id, BlobId::Secret(_)) && self.labels.contains_key(PURPOSE_LABEL)
    }

    pub(in crate::kinds) fn key(&self) -> ObjectKey {
        match self.id.clone() {
            BlobId::Secret(id) => ObjectKey::Secret(id),
            BlobId::Config(id) => ObjectKey::Config(id),
        }
    }

    pub(in crate::kinds) fn relabelling(&self, labels: &Labels) -> Change {
        let labels = labels.clone();
        match self.id.clone() {
            BlobId::Secret(secret_id) => Change::SetSecretLabels { secret_id, labels },
            BlobId::Config(config_id) => Change::SetConfigLabels { config_id, labels },
        }
    }

    pub(in crate::kinds) fn removal(&self) -> Change {
        match self.id.clone() {
            BlobId::Secret(secret_id) => Change::RemoveSecret { secret_id },
            BlobId::Config(config_id) => Change::RemoveConfig { config_id },
        }
    }

    /// A secret that an admin gave to the proxy is the admin's, even in the operator's stack.
    pub(in crate::kinds) fn check_owner(&self, operator: &Operator<'_>) -> Verdict {
        match self.id {
            BlobId::Secret(_) => operator.may_label(self.labels),
            BlobId::Config(_) => operator.owns(self.labels),
        }
    }
}

/// Content for a name that may have versions already.
pub(in crate::kinds) struct NewBlob<'a> {
    pub(in crate::kinds) kind: BlobKind,
    pub(in crate::kinds) name: &'a str,
    pub(in crate::kinds) labels: &'a Labels,
    pub(in crate::kinds) data: &'a SecretBytes,
    pub(in crate::kinds) templating: Option<&'a str>,
    pub(in crate::kinds) origin: VersionOrigin,
}

pub(in crate::kinds) struct Creation {
    pub(in crate::kinds) id: BlobId,
    pub(in crate::kinds) numbered_name: String,
    pub(in crate::kinds) change: Change,
}

impl NewBlob<'_> {
    pub(in crate::kinds) fn is_same_as(&self, stored: &StoredBlob<'_>) -> bool {
        stored.data == self.data && stored.templating == self.templating
    }

    /// Returns the change that stores the content as the version after `earlier`.
    pub(in crate::kinds) fn create(&self, view: &View, earlier: &[StoredBlob<'_>], id_bits: u128) -> Creation {
        let plain_name = earlier.first().map_or(self.name, |blob| blob.plain_name);
        let mut number = earlier.iter().map(|blob| blob.number).max().unwrap_or(0) + 1;
        // A user may have given such a name to another object.
        while number > 1 && StoredBlob::find(view, self.kind, &numbered_name(plain_name, number)).is_ok() {
            number += 1;
        }
        let numbered_name = numbered_name(plain_name, number);
        let name = if number == 1 { plain_name.to_owned() } else { numbered_name.clone() };
        let version = BlobVersion { of: plain_name.to_owned(), number, origin: self.origin };
        let version = (number > 1 || self.origin == VersionOrigin::Shipped).then_some(version);
        let labels = self.labels.clone();
        let data = self.data.clone();
        let templating = self.templating.map(str::to_owned);
        let meta = Meta::default();
        match self.kind {
            BlobKind::Secret => {
                let id = SecretId::from_bits(id_bits);
                let secret = Blob { id: id.clone(), meta, name, labels, data, templating, version };
                Creation { id: BlobId::Secret(id), numbered_name, change: Change::CreateSecret(Box::new(secret)) }
            }
            BlobKind::Config => {
                let id = ConfigId::from_bits(id_bits);
                let config = Blob { id: id.clone(), meta, name, labels, data, templating, version };
                Creation { id: BlobId::Config(id), numbered_name, change: Change::CreateConfig(Box::new(config)) }
            }
        }
    }
}

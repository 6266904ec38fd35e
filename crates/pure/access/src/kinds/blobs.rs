//! Creates, relabels and removes secrets and configs.

use skep_model::proxy::{PURPOSE_LABEL, Purpose};
use skep_model::secret::{Config, MAX_CONFIG_BYTES, MAX_SECRET_BYTES, Secret, SecretBytes};
use skep_model::{ConfigId, Labels, Meta, SecretId, validate};
use skep_store::{Change, ObjectKey, View};

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::facts::Errand;
use crate::intent::BlobKind;
use crate::operator::{Operator, Verdict};
use crate::request::Request;

pub(crate) fn create(
    request: &Request<'_>,
    kind: BlobKind,
    name: &str,
    labels: &Labels,
    data: &SecretBytes,
    templating: Option<&str>,
) -> Result<Admitted> {
    request.authorize(|operator| operator.may_label(labels).and_then(|()| operator.may_name(name)))?;
    validate::blob_name(name)?;
    let noun = kind.noun();
    let limit = match kind {
        BlobKind::Secret => MAX_SECRET_BYTES,
        BlobKind::Config => MAX_CONFIG_BYTES,
    };
    if data.0.is_empty() || data.0.len() >= limit {
        return Err(Denied::Invalid(format!("{noun} data must be larger than 0 and less than {limit} bytes")));
    }
    check_purpose(request, kind, labels, data)?;
    let (name, labels, data) = (name.to_owned(), labels.clone(), data.clone());
    let templating = templating.map(str::to_owned);
    let meta = Meta::default();
    Ok(match kind {
        BlobKind::Secret => {
            let id = SecretId::from_bits(request.facts.id);
            let secret = Secret { id: id.clone(), meta, name, labels, data, templating };
            request.admit(vec![Change::CreateSecret(Box::new(secret))]).creating(&id)
        }
        BlobKind::Config => {
            let id = ConfigId::from_bits(request.facts.id);
            let config = Config { id: id.clone(), meta, name, labels, data, templating };
            request.admit(vec![Change::CreateConfig(Box::new(config))]).creating(&id)
        }
    })
}

pub(crate) fn update(
    request: &Request<'_>,
    kind: BlobKind,
    reference: &str,
    version: u64,
    name: &str,
    labels: &Labels,
    data: &SecretBytes,
) -> Result<Admitted> {
    let stored = Stored::find(request.view, kind, reference)?;
    request.authorize(|operator| stored.check_owner(operator).and_then(|()| operator.may_label(labels)))?;
    // swarmkit compares the whole spec except for labels.
    let is_same_name = name.is_empty() || name == stored.name;
    let is_same_data = data.0.is_empty() || data == stored.data;
    if !is_same_name || !is_same_data {
        return Err(Denied::Invalid("only updates to Labels are allowed".into()));
    }
    check_purpose(request, kind, labels, stored.data)?;
    let labels = labels.clone();
    let change = match stored.id.clone() {
        Id::Secret(secret_id) => Change::SetSecretLabels { secret_id, labels },
        Id::Config(config_id) => Change::SetConfigLabels { config_id, labels },
    };
    request.admit_update(stored.key(), version, vec![change])
}

pub(crate) fn remove(request: &Request<'_>, kind: BlobKind, reference: &str) -> Result<Admitted> {
    let stored = Stored::find(request.view, kind, reference)?;
    request.authorize(|operator| stored.check_owner(operator))?;
    let change = match stored.id.clone() {
        Id::Secret(secret_id) => Change::RemoveSecret { secret_id },
        Id::Config(config_id) => Change::RemoveConfig { config_id },
    };
    Ok(request.owning([stored.key()], request.admit(vec![change])))
}

#[derive(Clone)]
enum Id {
    Secret(SecretId),
    Config(ConfigId),
}

/// A secret or config in the View.
struct Stored<'a> {
    id: Id,
    name: &'a str,
    labels: &'a Labels,
    data: &'a SecretBytes,
}

impl<'a> Stored<'a> {
    fn find(view: &'a View, kind: BlobKind, reference: &str) -> Result<Self> {
        Ok(match kind {
            BlobKind::Secret => {
                let Secret { id, name, labels, data, .. } = &**view.find_secret(reference)?;
                Self { id: Id::Secret(id.clone()), name, labels, data }
            }
            BlobKind::Config => {
                let Config { id, name, labels, data, .. } = &**view.find_config(reference)?;
                Self { id: Id::Config(id.clone()), name, labels, data }
            }
        })
    }

    fn key(&self) -> ObjectKey {
        match self.id.clone() {
            Id::Secret(id) => ObjectKey::Secret(id),
            Id::Config(id) => ObjectKey::Config(id),
        }
    }

    /// A secret that an admin gave to the proxy is the admin's, even in the operator's stack.
    fn check_owner(&self, operator: &Operator<'_>) -> Verdict {
        match self.id {
            Id::Secret(_) => operator.may_label(self.labels),
            Id::Config(_) => operator.owns(self.labels),
        }
    }
}

/// Refuses a secret for the proxy that the proxy could not use.
fn check_purpose(request: &Request<'_>, kind: BlobKind, labels: &Labels, data: &SecretBytes) -> Result<()> {
    let Some(value) = labels.get(PURPOSE_LABEL).filter(|_| kind == BlobKind::Secret) else { return Ok(()) };
    let checked = match Purpose::of(labels) {
        _ if str::from_utf8(&data.0).is_err() => Err("the secret must be text, such as PEM".to_owned()),
        Some(Purpose::Certificate | Purpose::DefaultCertificate) => {
            request.facts.certificate.clone().ok_or_else(|| Denied::Lacks(Errand::CheckCertificate(data.clone())))?
        }
        Some(Purpose::File) => Ok(()),
        _ => Err("must be certificate, default-certificate or file".to_owned()),
    };
    checked.map_err(|error| Denied::Invalid(format!("label {PURPOSE_LABEL}={value}: {error}")))
}

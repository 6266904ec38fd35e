//! Admits the Docker API's requests to create, update and remove secrets and configs.

use skep_model::containers::secret::{SecretBytes, VersionOrigin};
use skep_model::deploys::validate;
use skep_model::error::RpcCode;
use skep_model::routing::proxy::{PURPOSE_LABEL, Purpose};
use skep_model::{Labels, STACK_LABEL};
use skep_store::{Format, Refused};

use super::stored_blob::{NewBlob, StoredBlob};
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::facts::FactRequest;
use crate::intent::BlobKind;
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
    check_size(kind, data)?;
    check_purpose(request, kind, labels, data)?;
    // The store would take the name once its first version is gone.
    if !StoredBlob::versions(request.view, kind, name).is_empty() {
        let text = RpcCode::AlreadyExists.text(format!("{} {name} already exists", kind.noun()));
        return Err(Denied::Store(Refused::NameConflict(text)));
    }
    let new = NewBlob { kind, name, labels, data, templating, origin: set_directly(request) };
    let creation = new.create(request.view, &[], request.facts.id);
    Ok(request.admit(vec![creation.change]).creating(&creation.id.as_str()))
}

/// Labels are those of all versions. New data for an object of a stack becomes its next version, because
/// `docker stack deploy` sends a changed file in this way. It then updates the services itself.
pub(crate) fn update(
    request: &Request<'_>,
    kind: BlobKind,
    reference: &str,
    version: u64,
    name: &str,
    labels: &Labels,
    data: &SecretBytes,
) -> Result<Admitted> {
    let stored = StoredBlob::find(request.view, kind, reference)?;
    let versions = StoredBlob::versions(request.view, kind, stored.plain_name);
    request.authorize(|operator| {
        versions.iter().try_for_each(|blob| blob.check_owner(operator))?;
        operator.may_label(labels)
    })?;
    // swarmkit compares the whole spec except for labels.
    let is_same_name = name.is_empty() || name == stored.plain_name || name == stored.numbered_name();
    let is_same_data = data.0.is_empty() || data == stored.data;
    let is_for_proxy = stored.is_for_proxy() || (kind == BlobKind::Secret && labels.contains_key(PURPOSE_LABEL));
    let stays_in_stack = labels.get(STACK_LABEL).is_some_and(|stack| stored.labels.get(STACK_LABEL) == Some(stack));
    let takes_new_data = stays_in_stack && !is_for_proxy && !stored.is_shipped;
    if !is_same_name || !(is_same_data || takes_new_data) {
        return Err(Denied::Invalid("only updates to Labels are allowed".into()));
    }
    if is_for_proxy && (versions.len() > 1 || stored.number > 1) {
        return Err(no_versions_for_proxy(stored.plain_name));
    }
    check_purpose(request, kind, labels, stored.data)?;
    let relabelled = versions.iter().filter(|blob| blob.labels != labels || (is_same_data && blob.id == stored.id));
    let mut changes = Vec::from_iter(relabelled.map(|blob| blob.relabelling(labels)));
    if is_same_data {
        return request.admit_update(stored.key(), version, changes);
    }
    check_size(kind, data)?;
    let new = NewBlob { kind, name, labels, data, templating: stored.templating, origin: set_directly(request) };
    changes.push(new.create(request.view, &versions, request.facts.id).change);
    let admitted = request.admit_update(stored.key(), version, changes)?;
    // A version ends the way back to the older release, so it waits for the workers, as the conversion does.
    Ok(Admitted { batch: admitted.batch.needing_on_workers(Format::RESOURCES), ..admitted })
}

/// The plain name removes all versions; an id or a numbered name removes one.
pub(crate) fn remove(request: &Request<'_>, kind: BlobKind, reference: &str) -> Result<Admitted> {
    let stored = StoredBlob::find(request.view, kind, reference)?;
    let is_plain_name = stored.plain_name.eq_ignore_ascii_case(reference);
    let removed = if is_plain_name { StoredBlob::versions(request.view, kind, reference) } else { vec![stored] };
    request.authorize(|operator| removed.iter().try_for_each(|blob| blob.check_owner(operator)))?;
    let admitted = request.admit(removed.iter().map(StoredBlob::removal).collect());
    Ok(request.owning(removed.iter().map(StoredBlob::key), admitted))
}

pub(in crate::kinds) fn set_directly(request: &Request<'_>) -> VersionOrigin {
    VersionOrigin::Direct { after_index: request.view.index() }
}

pub(in crate::kinds) fn no_versions_for_proxy(name: &str) -> Denied {
    Denied::BadRequest(format!(
        "a secret with the label {PURPOSE_LABEL} has no versions: give the new content of {name} another name, and \
         remove the old secret"
    ))
}

pub(in crate::kinds) fn check_size(kind: BlobKind, data: &SecretBytes) -> Result<()> {
    let limit = kind.limit();
    if data.0.is_empty() || data.0.len() >= limit {
        return Err(Denied::Invalid(format!("{} data must be larger than 0 and less than {limit} bytes", kind.noun())));
    }
    Ok(())
}

/// Refuses a secret for the proxy that the proxy could not use.
pub(in crate::kinds) fn check_purpose(
    request: &Request<'_>,
    kind: BlobKind,
    labels: &Labels,
    data: &SecretBytes,
) -> Result<()> {
    let Some(value) = labels.get(PURPOSE_LABEL).filter(|_| kind == BlobKind::Secret) else { return Ok(()) };
    let checked = match Purpose::of(labels) {
        _ if str::from_utf8(&data.0).is_err() => Err("the secret must be text, such as PEM".to_owned()),
        Some(Purpose::Certificate | Purpose::DefaultCertificate) => {
            let known = request.facts.certificates.iter().find(|(bundle, _)| bundle == data);
            known.ok_or_else(|| Denied::Lacks(FactRequest::CheckCertificate(data.clone())))?.1.clone()
        }
        Some(Purpose::File) => Ok(()),
        _ => Err("must be certificate, default-certificate or file".to_owned()),
    };
    checked.map_err(|error| Denied::Invalid(format!("label {PURPOSE_LABEL}={value}: {error}")))
}

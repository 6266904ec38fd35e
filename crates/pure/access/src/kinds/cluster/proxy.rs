//! Updates the proxy's settings, and admits requests to retry failed certificate orders.

use std::collections::BTreeMap;

use skep_model::MAX_CHANGES_PER_BATCH;
use skep_model::containers::secret::SecretBytes;
use skep_model::resource::{ONLY, Resource};
use skep_model::routing::certificate::{Certificate, FailedOrder, Issuance, Issued};
use skep_model::routing::certificate_request::{CertificateIssuer, CertificateRequest, IssuerAttempt, RequestProgress};
use skep_model::routing::proxy::ProxySettings;
use skep_model::routing::take_over::Import;

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::facts::FactRequest;
use crate::request::Request;

pub(crate) fn update(request: &Request<'_>, changes: &BTreeMap<String, Option<String>>) -> Result<Admitted> {
    let view = request.view;
    let ProxySettings(mut settings) = view.only();
    let mut warnings = Vec::new();
    for (given_key, value) in changes {
        let key = skep_routes::settings::key_of(given_key);
        if let Some(reason) = skep_routes::unneeded::reason(&key) {
            warnings.push(format!("{given_key} is not needed, and was left out: {reason}"));
            continue;
        }
        if let Some(value) = value {
            settings.insert(key, value.clone());
        } else if settings.extract_if(.., |other, _| is_at_or_below(other, &key)).count() == 0 {
            return Err(Denied::Invalid(format!("there is no setting {key}")));
        }
    }
    match &request.facts.proxy_problems {
        None => return Err(Denied::Lacks(FactRequest::TryProxySettings(settings))),
        Some(problems) if !problems.is_empty() => return Err(Denied::Invalid(problems.join("\n"))),
        Some(_) => {}
    }
    let mut changes = vec![view.put(Resource::new(ONLY, ProxySettings(settings)))];
    // An order before the time that the authority has named would be refused again.
    let may_repeat = |failure: &FailedOrder| failure.retry_after.is_none_or(|time| time <= request.facts.now);
    let failed = view.all::<Certificate>().filter(|stored| stored.status.failure.as_ref().is_some_and(may_repeat));
    let retries = failed.map(|stored| stored.with_status(Issuance { failure: None, ..stored.status.clone() }));
    let requests = view
        .all::<CertificateRequest>()
        .filter(|stored| stored.status.attempt.failure.as_ref().is_some_and(may_repeat));
    let requests = requests.map(|stored| {
        stored.with_status(RequestProgress { attempt: IssuerAttempt::default(), ..stored.status.clone() })
    });
    let issuers =
        view.all::<CertificateIssuer>().filter(|stored| stored.status.failure.as_ref().is_some_and(may_repeat));
    let retries = retries.chain(requests).chain(issuers.map(|stored| stored.with_status(IssuerAttempt::default())));
    changes.extend(retries.map(|certificate| view.put(certificate)).take(MAX_CHANGES_PER_BATCH - 1));
    Ok(request.admit_as("swarm.update", "proxy settings", changes).warning(warnings))
}

/// Settings with problems are stored, as labels are: a router that depends on one stays and answers 404.
pub(crate) fn import(request: &Request<'_>, import: &Import) -> Result<Admitted> {
    let view = request.view;
    if import.certificates.len() >= MAX_CHANGES_PER_BATCH {
        return Err(Denied::Invalid(format!("send fewer than {MAX_CHANGES_PER_BATCH} certificates at a time")));
    }
    let settings = with_credentials(view, import.settings.clone());
    let mut changes = vec![view.put(Resource::new(ONLY, ProxySettings(settings)))];
    let mut warnings = Vec::new();
    for certificate in &import.certificates {
        let bundle = SecretBytes(certificate.bundle.as_str().into());
        match request.facts.certificates.iter().find(|(checked, _)| *checked == bundle) {
            None => return Err(Denied::Lacks(FactRequest::CheckCertificate(bundle))),
            Some((_, Err(reason))) => {
                warnings.push(format!("the certificate for {} was left out: {reason}", certificate.name));
            }
            Some((_, Ok(()))) => {
                let issuer = certificate.issuer.clone();
                let issued = Issued { issuer: issuer.clone(), bundle: certificate.bundle.clone() };
                let status = Issuance { issued: Some(issued), failure: None };
                changes.push(view.put(Resource::with_status(&certificate.name, Certificate { issuer }, status)));
            }
        }
    }
    Ok(request.admit_as("swarm.update", "proxy settings", changes).warning(warnings))
}

/// Puts the stored credentials into settings that were read from a list, which hides them.
pub fn with_credentials(view: &skep_store::View, mut settings: skep_model::Labels) -> skep_model::Labels {
    let ProxySettings(stored) = view.only();
    for (key, value) in settings.iter_mut().filter(|(_, value)| *value == skep_routes::resolver::HIDDEN) {
        value.clone_from(stored.get(key).unwrap_or(&String::new()));
    }
    settings
}

fn is_at_or_below(key: &str, section: &str) -> bool {
    key.strip_prefix(section).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

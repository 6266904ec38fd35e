//! Converts between a resource (one of skep's own kinds of objects) and its form in state format 1. That format stores
//! resources as Swarm secrets that users do not see.
//!
//! Released versions of skep read and write these secrets, so the encoding must not change.
//!
//! Most resources are stored as a *record*: one secret named `skep:KIND:NAME` that holds the resource's spec as JSON.
//! The reverse proxy's certificates, ACME challenges and signing keys are stored as secrets named
//! `skep-proxy-PURPOSE-ID` instead. The labels of such a secret give its purpose and the resource's name (its subject).

use skep_model::admin::access::{Account, EndedSession, SessionKey, Token};
use skep_model::admin::settings::Settings;
use skep_model::containers::secret::{Secret, SecretBytes};
use skep_model::monitoring::alerts::SentAlerts;
use skep_model::resource::{Body, Kind, Resource, ResourceKey};
use skep_model::routing::certificate::{Certificate, Challenge, FailedOrder, Issuance, Issued, Signer};
use skep_model::routing::proxy::{ProxySettings, Purpose};
use skep_model::{Labels, Meta, SecretId, Timestamp};

const RECORD_PREFIX: &str = "skep:";
const PROXY_PREFIX: &str = "skep-proxy-";
/// Label with the issuer of a certificate, or with the number of orders that failed in a row.
const DETAIL_LABEL: &str = "skep.proxy.detail";
/// Label with the issuer of a failed order. Older programs neither write nor read it.
const ISSUER_LABEL: &str = "skep.proxy.issuer";
/// Label with [`FailedOrder::retry_after`]. Older programs neither write nor read it.
const RETRY_LABEL: &str = "skep.proxy.retry-after";

/// Kinds that state format 1 knows.
const KINDS: [&str; 10] = [
    Account::KIND,
    Token::KIND,
    SessionKey::KIND,
    EndedSession::KIND,
    Settings::KIND,
    SentAlerts::KIND,
    ProxySettings::KIND,
    Certificate::KIND,
    Challenge::KIND,
    Signer::KIND,
];

pub(crate) fn has_old_form(key: &ResourceKey) -> bool {
    KINDS.contains(&key.kind.as_str())
}

/// Returns the resource that a hidden secret belongs to, and `None` for a user's secret.
pub(crate) fn key_of(secret: &Secret) -> Option<ResourceKey> {
    if let Some(record) = secret.name.strip_prefix(RECORD_PREFIX) {
        let (kind, name) = record.split_once(':')?;
        return Some(ResourceKey { kind: kind.to_owned(), name: name.to_owned() });
    }
    match secret.purpose().filter(|_| secret.name.starts_with(PROXY_PREFIX))? {
        Purpose::Issued | Purpose::Identity | Purpose::Failure => {
            Some(ResourceKey::of::<Certificate>(secret.subject()))
        }
        Purpose::Challenge => Some(ResourceKey::of::<Challenge>(secret.subject())),
        Purpose::Signer => Some(ResourceKey::of::<Signer>(secret.subject())),
        Purpose::Certificate | Purpose::DefaultCertificate | Purpose::File => None,
    }
}

/// Reads a resource from its secrets, which are ordered by id. Returns `None` if there are none or they are unreadable.
pub(crate) fn decode(key: &ResourceKey, secrets: &[&Secret]) -> Option<Resource> {
    let first = secrets.first()?;
    let body = match key.kind.as_str() {
        Account::KIND => record::<Account>(first)?,
        Token::KIND => record::<Token>(first)?,
        SessionKey::KIND => record::<SessionKey>(first)?,
        EndedSession::KIND => record::<EndedSession>(first)?,
        Settings::KIND => record::<Settings>(first)?,
        SentAlerts::KIND => record::<SentAlerts>(first)?,
        Certificate::KIND => certificate(secrets),
        Challenge::KIND => Challenge { answer: first.text().to_owned() }.into_body(()),
        Signer::KIND => Signer { key: first.text().to_owned() }.into_body(()),
        _ => return None,
    };
    let meta = secrets.iter().map(|secret| secret.meta).max_by_key(|meta| meta.version)?;
    Some(Resource { name: key.name.clone(), meta, owner: None, body })
}

fn record<K: Kind<Status = ()> + serde::de::DeserializeOwned>(secret: &Secret) -> Option<Body> {
    serde_json::from_slice::<K>(&secret.data.0).ok().map(|spec| spec.into_body(()))
}

fn certificate(secrets: &[&Secret]) -> Body {
    let newest = |is_failure: bool| {
        let matching = secrets.iter().filter(|secret| (secret.purpose() == Some(Purpose::Failure)) == is_failure);
        matching.max_by_key(|secret| secret.meta.version)
    };
    let (issued_secret, failure_secret) = (newest(false), newest(true));
    let issued = issued_secret.map(|secret| Issued {
        issuer: secret.labels.get(DETAIL_LABEL).cloned().unwrap_or_default(),
        bundle: secret.text().to_owned(),
    });
    let failure = failure_secret.map(|secret| FailedOrder {
        count: secret.labels.get(DETAIL_LABEL).and_then(|count| count.parse().ok()).unwrap_or(1),
        error: secret.text().to_owned(),
        at: secret.meta.created_at,
        retry_after: secret.labels.get(RETRY_LABEL).and_then(|time| Timestamp::parse_rfc3339(time)),
    });
    let issuer = match failure_secret {
        Some(secret) => secret.labels.get(ISSUER_LABEL).cloned(),
        None => issued.as_ref().map(|issued| issued.issuer.clone()),
    };
    Certificate { issuer: issuer.unwrap_or_default() }.into_body(Issuance { issued, failure })
}

/// Returns the secrets that hold a resource. `next_id` gives an unused id at each call.
pub(crate) fn encode(resource: &Resource, mut next_id: impl FnMut() -> SecretId) -> serde_json::Result<Vec<Secret>> {
    let mut for_proxy = |purpose: Purpose, detail: &str, text: &str| {
        let mut secret = Secret::for_proxy(next_id(), purpose, &resource.name, text);
        secret.labels.insert(DETAIL_LABEL.to_owned(), detail.to_owned());
        secret
    };
    let json = match &resource.body {
        Body::Account { spec, .. } => serde_json::to_vec(spec)?,
        Body::Token { spec, .. } => serde_json::to_vec(spec)?,
        Body::SessionKey { spec, .. } => serde_json::to_vec(spec)?,
        Body::EndedSession { spec, .. } => serde_json::to_vec(spec)?,
        Body::Settings { spec, .. } => serde_json::to_vec(spec)?,
        Body::SentAlerts { spec, .. } => serde_json::to_vec(spec)?,
        Body::Challenge { spec, .. } => return Ok(vec![for_proxy(Purpose::Challenge, "", &spec.answer)]),
        Body::Signer { spec, .. } => return Ok(vec![for_proxy(Purpose::Signer, "", &spec.key)]),
        Body::Certificate { spec, status } => {
            let issued = status.issued.as_ref().map(|issued| {
                let purpose = if issued.is_identity() { Purpose::Identity } else { Purpose::Issued };
                for_proxy(purpose, &issued.issuer, &issued.bundle)
            });
            let failure = status.failure.as_ref().map(|failure| {
                let mut secret = for_proxy(Purpose::Failure, &failure.count.to_string(), &failure.error);
                secret.labels.insert(ISSUER_LABEL.to_owned(), spec.issuer.clone());
                secret.labels.extend(failure.retry_after.map(|time| (RETRY_LABEL.to_owned(), time.to_string())));
                secret
            });
            return Ok(issued.into_iter().chain(failure).collect());
        }
        // The proxy's settings are labels, and newer kinds have no old form.
        _ => return Ok(Vec::new()),
    };
    Ok(vec![Secret {
        id: next_id(),
        meta: Meta::default(),
        name: format!("{RECORD_PREFIX}{}:{}", resource.body.kind(), resource.name),
        labels: Labels::new(),
        data: SecretBytes(json),
        templating: None,
        version: None,
    }])
}

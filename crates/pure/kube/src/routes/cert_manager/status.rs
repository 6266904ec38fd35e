//! Computes the status conditions of cert-manager's issuers and Certificates.

use serde_json::{Value, json};
use skep_control::certificates::{issuers, requests};
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::data::DataSet;
use skep_model::resource::Stored;
use skep_model::routing::certificate::is_public_reason;
use skep_model::routing::certificate_request::{CertificateIssuer, CertificateRequest};
use skep_store::View;

use crate::json::Json;
use crate::kind::Column;
use crate::meta;
use crate::routes::status::{Fault, condition};

pub(super) const READY: Column =
    Column { name: "Ready", is_wide: false, cell: |object, _| object["status"]["conditions"][0]["status"].clone() };
pub(super) const MESSAGE: Column =
    Column { name: "Status", is_wide: true, cell: |object, _| object["status"]["conditions"][0]["message"].clone() };

/// Returns the newest log index of what the status is computed from.
pub(super) fn add_to_issuer(view: &View, plural: &str, object: &mut Value) -> u64 {
    let name = ObjectName::new(plural, object.namespace(), object.name()).to_string();
    let Some(issuer) = view.get::<CertificateIssuer>(&name) else { return 0 };
    let basis = issuers::basis(view, &name);
    let fault = match (issuers::of_issuer(view, issuer.spec), &issuer.status.failure) {
        (Err(why), _) => Some(("SecretMissing", why)),
        _ if issuer.status.basis != basis => Some(("Pending", "the leader has not tried the issuer yet".to_owned())),
        (Ok(_), failure) => failure.as_ref().map(|failure| ("Failed", failure.error.clone())),
    };
    object["status"] = json!({"conditions": [condition(object, "Ready", fault)]});
    basis.max(issuer.meta.version)
}

/// Returns the newest log index of what the status is computed from.
pub(super) fn add_to_certificate(view: &View, object: &mut Value) -> u64 {
    let name = ObjectName::new("certificates", object.namespace(), object.name()).to_string();
    let Some(request) = view.get::<CertificateRequest>(&name) else { return 0 };
    let requested = &request.spec.requested;
    let obstacle = obstacle(view, &request);
    let fault = fault(view, &request).map(|(reason, why)| (reason, obstacle.clone().unwrap_or(why)));
    let mut conditions = vec![condition(object, "Ready", fault)];
    conditions.extend(obstacle.map(|why| condition(object, "Issuing", Some(("Failed", why)))));
    let mut status = json!({"conditions": conditions});
    if let Some(granted) = &request.status.granted {
        status["notBefore"] = meta::time(granted.not_before).into();
        status["notAfter"] = meta::time(granted.not_after).into();
        status["renewalTime"] = meta::time(requests::renewal_time(request.spec, granted)).into();
        status["revision"] = granted.revision.into();
    }
    if let Some(failure) = &request.status.attempt.failure {
        status["lastFailureTime"] = meta::time(failure.at).into();
        status["failedIssuanceAttempts"] = failure.count.into();
    }
    object["status"] = status;
    let of_secret = view.get::<DataSet>(&requested.secret).map_or(0, |stored| stored.meta.version);
    request.meta.version.max(of_secret).max(issuers::basis(view, &requested.issuer))
}

/// Returns what is wrong with the certificate in the Secret.
fn fault(view: &View, request: &Stored<'_, CertificateRequest>) -> Option<Fault> {
    let (reason, why) = match &request.status.granted {
        None => ("DoesNotExist", "the certificate is being issued"),
        Some(granted) if granted.requested != request.spec.requested => ("RequestChanged", "the spec has changed"),
        Some(granted) if granted.is_expired => ("Expired", "the certificate has expired"),
        Some(granted) if requests::is_in_secret(view, granted) => return None,
        Some(granted) if granted.is_delivered => ("SecretMismatch", "the Secret was deleted or changed"),
        Some(_) => ("SecretMismatch", "the Secret is not written yet; delete it if it is immutable"),
    };
    Some((reason, why.to_owned()))
}

/// Returns why no next certificate can be had.
fn obstacle(view: &View, request: &Stored<'_, CertificateRequest>) -> Option<String> {
    if let Err(why) = issuers::of_request(view, request) {
        return Some(why);
    }
    let error = &request.status.attempt.failure.as_ref()?.error;
    // The error of a resolver can quote the proxy's settings, which only admins see.
    let is_of_object = request.status.attempt.basis != 0;
    Some(if is_of_object || is_public_reason(error) {
        error.clone()
    } else {
        "the order has failed: see `skep proxy certificates`".to_owned()
    })
}

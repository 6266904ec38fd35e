//! Reports the state of each domain name's TLS certificate, for `skep proxy certificates` and for alerts.

use std::collections::BTreeMap;

use skep_model::Timestamp;
use skep_model::routing::certificate::{Certificate, EAST_WEST_ISSUER, FailedOrder, is_public_reason};
use skep_model::routing::certificate_request::CertificateRequest;
use skep_model::routing::proxy::CertificateStatus;
use skep_routes::certificates::{Issuer, Rank, Validity};
use skep_routes::rule::covers;
use skep_store::View;

use super::held::{Describe, Held, held};
use super::limits::{SMALLEST_BURST, Usage};
use crate::routing::Routing;

/// Returns the rows of `skep proxy certificates`: one for each name that has a certificate, lacks one, or has an error.
pub fn rows(
    view: &View,
    wanted: BTreeMap<String, Issuer>,
    describe: Describe<'_>,
    now: Timestamp,
) -> Vec<CertificateStatus> {
    let held = held(view, describe);
    let usage = Usage::of(view, &held, now);
    let mut rows = Vec::new();
    let mut best_ranks = BTreeMap::new();
    for Held { validity, .. } in &held {
        for name in &validity.names {
            let best = best_ranks.entry(name).or_insert(None);
            *best = rank(validity, now).max(*best);
        }
    }
    for Held { name: secret_name, validity, .. } in &held {
        let error = why_invalid(validity, now).unwrap_or_default();
        let issuer = validity.issuer.clone().unwrap_or_else(|| format!("secret {secret_name}"));
        let is_outranked = |name: &String| rank(validity, now).is_some_and(|own| Some(own) < best_ranks[name]);
        rows.extend(validity.names.iter().map(|name| CertificateStatus {
            name: name.clone(),
            issuer: if is_outranked(name) { format!("{issuer} (not served)") } else { issuer.clone() },
            expires: validity.not_after.to_string(),
            error: error.clone(),
        }));
    }
    for (name, issuer) in wanted {
        let failure: Option<&FailedOrder> =
            view.get::<Certificate>(&name).and_then(|stored| stored.status.failure.as_ref());
        if failure.is_some() || !rows.iter().any(|row| covers(&row.name, &name)) {
            let wait = || Some(usage.wait(view, &name, &issuer, now)?.reason);
            let error = failure.map(|failure| failure.error.clone()).or_else(wait).unwrap_or_default();
            rows.push(CertificateStatus { name, issuer: issuer.name().to_owned(), expires: String::new(), error });
        }
    }
    for request in view.all::<CertificateRequest>() {
        let Some(failure) = &request.status.attempt.failure else { continue };
        let (name, issuer) = (request.name.to_owned(), request.spec.requested.issuer.clone());
        rows.push(CertificateStatus { name, issuer, expires: String::new(), error: failure.error.clone() });
    }
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    rows
}

/// Returns `None` for the identity of a service, which visitors never get.
fn rank(validity: &Validity, now: Timestamp) -> Option<Rank> {
    let is_for_visitors = validity.issuer.as_deref() != Some(EAST_WEST_ISSUER);
    is_for_visitors.then(|| Rank::new(validity.issuer.is_none(), validity.not_after, now))
}

fn why_invalid(validity: &Validity, now: Timestamp) -> Option<String> {
    if !validity.has_begun(now) {
        return Some(format!("it is not valid before {}: check this host's clock", validity.not_before));
    }
    (validity.not_after < now).then(|| "it has expired".to_owned())
}

/// Returns the names that have no certificate because their order has failed or waits for a rate limit. Each has its
/// reason if everybody may read that.
pub fn missing(view: &View, describe: Describe<'_>, now: Timestamp) -> Vec<(String, Option<String>)> {
    // Compiling the routes is spared while nothing has failed and no limit can be reached.
    let has_failure = view.all::<Certificate>().any(|stored| stored.status.failure.is_some())
        || view.all::<CertificateRequest>().any(|stored| stored.status.attempt.failure.is_some());
    if !has_failure && view.all::<Certificate>().count() < SMALLEST_BURST {
        return Vec::new();
    }
    let routing = Routing::of(view);
    let rows = rows(view, routing.certificates(view, routing.config(view)), describe, now);
    let is_served = |name: &str| rows.iter().any(|row| !row.expires.is_empty() && covers(&row.name, name));
    let lacking = rows.iter().filter(|row| !row.error.is_empty() && !is_served(&row.name));
    lacking.map(|row| (row.name.clone(), is_public_reason(&row.error).then(|| row.error.clone()))).collect()
}

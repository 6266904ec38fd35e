//! The certificates that proxies serve: those that the swarm got, and those that users brought as secrets.

use std::collections::BTreeMap;

use skep_model::Timestamp;
use skep_model::certificate::{Certificate, FailedOrder, is_public_reason};
use skep_model::proxy::{CertificateStatus, Purpose};
use skep_routes::certificates::{Issuer, Validity};
use skep_routes::rule::covers;
use skep_store::View;

use super::limits::Usage;
use crate::routing::Routing;

/// Reads the names and dates of a certificate in PEM. Returns `None` if it is none.
pub type Describe<'a> = &'a dyn Fn(&str) -> Option<Validity>;

pub struct Held<'a> {
    /// Name of the resource, or of the user's secret.
    pub(super) name: &'a str,
    pub validity: Validity,
    has_failed_order: bool,
}

impl Held<'_> {
    pub(super) fn is_issued_as(&self, name: &str) -> bool {
        self.validity.issuer.is_some() && self.name == name
    }
}

pub fn held<'a>(view: &'a View, describe: Describe<'_>) -> Vec<Held<'a>> {
    let secrets = view.secrets();
    let brought =
        secrets.filter(|secret| matches!(secret.purpose(), Some(Purpose::Certificate | Purpose::DefaultCertificate)));
    let brought = brought.filter_map(|secret| {
        let validity = Validity { issuer: None, ..describe(secret.text())? };
        Some(Held { name: &secret.name, validity, has_failed_order: false })
    });
    let issued = view.all::<Certificate>().filter_map(|stored| {
        let issued = stored.status.issued.as_ref()?;
        let validity = Validity { issuer: Some(issued.issuer.clone()), ..describe(&issued.bundle)? };
        Some(Held { name: stored.name, validity, has_failed_order: stored.status.failure.is_some() })
    });
    brought.chain(issued).collect()
}

/// Returns the certificates whose end would break something. The swarm renews its own, so they count only after an
/// order has failed.
pub fn in_use(view: &View, describe: Describe<'_>) -> Vec<Validity> {
    let held = held(view, describe).into_iter();
    held.filter(|held| held.validity.issuer.is_none() || held.has_failed_order).map(|held| held.validity).collect()
}

/// Returns the rows of `skep proxy certificates`: one for each name that has a certificate, lacks one, or has an error.
pub fn rows(
    view: &View,
    wanted: BTreeMap<String, Issuer>,
    describe: Describe<'_>,
    now: Timestamp,
) -> Vec<CertificateStatus> {
    let held = held(view, describe);
    let usage = Usage::of(view, &held);
    let mut rows = Vec::new();
    for Held { name: secret_name, validity, .. } in held {
        let issuer = validity.issuer.unwrap_or_else(|| format!("secret {secret_name}"));
        let expires = validity.not_after.to_string();
        rows.extend(validity.names.into_iter().map(|name| CertificateStatus {
            name,
            issuer: issuer.clone(),
            expires: expires.clone(),
            error: String::new(),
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
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    rows
}

/// Returns the names that have no certificate because their order has failed or waits for a rate limit. Each has its
/// reason if everybody may read that.
pub fn missing(view: &View, describe: Describe<'_>, now: Timestamp) -> Vec<(String, Option<String>)> {
    // Compiling the routes is spared while nothing has failed and no limit can be reached.
    let has_failure = view.all::<Certificate>().any(|stored| stored.status.failure.is_some());
    if !has_failure && view.all::<Certificate>().count() < super::limits::SMALLEST_BURST {
        return Vec::new();
    }
    let routing = Routing::of(view);
    let rows = rows(view, routing.certificates(view, routing.config(view)), describe, now);
    let is_served = |name: &str| rows.iter().any(|row| !row.expires.is_empty() && covers(&row.name, name));
    let lacking = rows.iter().filter(|row| !row.error.is_empty() && !is_served(&row.name));
    lacking.map(|row| (row.name.clone(), is_public_reason(&row.error).then(|| row.error.clone()))).collect()
}

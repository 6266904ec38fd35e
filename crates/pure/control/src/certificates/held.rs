//! Lists the certificates that the proxies serve: the certificates that the swarm has ordered, and the certificates
//! that users have supplied as secrets.

use std::borrow::Cow;

use skep_model::Timestamp;
use skep_model::routing::certificate::{Certificate, EAST_WEST_ISSUER, LOCAL_ISSUER};
use skep_model::routing::proxy::Purpose;
use skep_routes::certificates::{Validity, served_names};
use skep_store::View;

use crate::routing::route_sets;

/// Reads the names and dates of a certificate in PEM. Returns `None` if it is none.
pub type Describe<'a> = &'a dyn Fn(&str) -> Option<Validity>;

pub struct Held<'a> {
    /// Name of the resource, or of the user's secret.
    pub(super) name: Cow<'a, str>,
    pub validity: Validity,
    has_failed_order: bool,
    stored_at: Timestamp,
}

impl Held<'_> {
    pub(super) fn is_issued_as(&self, name: &str) -> bool {
        self.validity.issuer.is_some() && self.name == name
    }

    /// True if the certificate is not valid yet and must be replaced. An ACME certificate that was already early when
    /// it was stored is kept: this host's clock is behind, and more orders would only use up the rate limit.
    pub(super) fn is_misdated(&self, now: Timestamp) -> bool {
        let Some(issuer) = self.validity.issuer.as_deref() else { return false };
        let is_own = [LOCAL_ISSUER, EAST_WEST_ISSUER].contains(&issuer);
        !self.validity.has_begun(now) && (is_own || self.has_failed_order || self.validity.has_begun(self.stored_at))
    }
}

pub fn held<'a>(view: &'a View, describe: Describe<'_>) -> Vec<Held<'a>> {
    let of_routes = route_sets::secrets(view);
    let secrets = view.secrets().map(|secret| &**secret).chain(&of_routes);
    let brought =
        secrets.filter(|secret| matches!(secret.purpose(), Some(Purpose::Certificate | Purpose::DefaultCertificate)));
    let brought = brought.filter_map(|secret| {
        let described = describe(secret.text())?;
        let validity = Validity { issuer: None, names: served_names(secret, described.names), ..described };
        Some(Held {
            name: secret.name.clone().into(),
            validity,
            has_failed_order: false,
            stored_at: secret.meta.updated_at,
        })
    });
    let issued = view.all::<Certificate>().filter_map(|stored| {
        let issued = stored.status.issued.as_ref()?;
        let validity = Validity { issuer: Some(issued.issuer.clone()), ..describe(&issued.bundle)? };
        let has_failed_order = stored.status.failure.is_some();
        Some(Held { name: stored.name.into(), validity, has_failed_order, stored_at: stored.meta.updated_at })
    });
    brought.chain(issued).collect()
}

/// Returns the certificates whose end would break something. The swarm renews its own, so they count only after an
/// order has failed, or while they have not begun.
pub fn in_use(view: &View, describe: Describe<'_>, now: Timestamp) -> Vec<Validity> {
    let counts = |held: &Held| held.validity.issuer.is_none() || held.has_failed_order || !held.validity.has_begun(now);
    held(view, describe).into_iter().filter(counts).map(|held| held.validity).collect()
}

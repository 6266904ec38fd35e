//! Tracks Let's Encrypt's rate limits for new domain names, so that an order waits instead of failing. Renewals are
//! exempt from these limits.
//!
//! The usage is computed from the replicated state, so every manager can say why a name waits. Orders by other programs
//! are unknown here. If they use up a limit, the authority refuses the order and says when to try again.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::routing::certificate::{Certificate, WAITS};
use skep_model::routing::certificate_request::CertificateRequest;
use skep_routes::certificates::Issuer;
use skep_routes::resolver::LETS_ENCRYPT;
use skep_store::View;

use super::Held;
use super::issuers::{self, ResolvedIssuer};

/// A token bucket.
struct Limit {
    burst: u32,
    refill: Duration,
}

const PER_DOMAIN: Limit = Limit { burst: 50, refill: Duration::from_mins(202) };
const PER_ACCOUNT: Limit = Limit { burst: 300, refill: Duration::from_secs(36) };
/// Number of names below which no limit is reached.
pub(super) const SMALLEST_BURST: usize = PER_DOMAIN.burst as usize;
/// Let's Encrypt dates the start of a certificate back by this time.
const BACKDATING: Duration = Duration::from_hours(1);
const WEEK: Duration = Duration::from_hours(7 * 24);
/// Labels below which many countries register domains, as in `example.co.uk`.
const SECOND_LEVELS: [&str; 12] = ["ac", "co", "com", "edu", "go", "gov", "ltd", "me", "ne", "net", "or", "org"];

/// The time before which a name is not ordered, and the reason for users.
pub(super) struct Wait {
    pub(super) until: Timestamp,
    pub(super) reason: String,
}

/// For each bucket, the time at which it is full again.
#[derive(Default)]
pub(super) struct Usage {
    domains: BTreeMap<String, Timestamp>,
    account: Timestamp,
}

impl Limit {
    fn take(&self, full_at: &mut Timestamp, at: Timestamp) {
        *full_at = at.max(*full_at).plus(self.refill);
    }

    /// Returns the time of the next token if the bucket is empty.
    fn next_token(&self, full_at: Timestamp, now: Timestamp) -> Option<Timestamp> {
        let wait = full_at.since(now).saturating_sub(self.refill * (self.burst - 1));
        (!wait.is_zero()).then(|| now.plus(wait))
    }
}

impl Usage {
    pub(super) fn of(view: &View, held: &[Held<'_>], now: Timestamp) -> Self {
        let first_certificates = held.iter().filter_map(|held| {
            let stored = view
                .get::<Certificate>(&held.name)
                .filter(|_| held.validity.issuer.as_deref() == Some(LETS_ENCRYPT))?;
            let issued_at = held.validity.not_before.plus(BACKDATING);
            // A later certificate is a renewal, and an earlier one was imported.
            let created_at = stored.meta.created_at;
            let is_first = issued_at.since(created_at) < WEEK && created_at.since(issued_at) < BACKDATING;
            is_first.then_some((issued_at, Some(&*held.name)))
        });
        let failures = view.all::<Certificate>().filter_map(|stored| {
            let is_new = stored.spec.issuer == LETS_ENCRYPT && stored.status.issued.is_none();
            Some((stored.status.failure.as_ref().filter(|_| is_new)?.at, None))
        });
        let first_grants = view.all::<CertificateRequest>().filter_map(|request| {
            let granted = request.status.granted.as_ref().filter(|granted| granted.revision == 1)?;
            let Ok(ResolvedIssuer::Acme { account, .. }) = issuers::of_request(view, &request) else { return None };
            let name = granted.requested.hosts.first().map(String::as_str);
            (Issuer::Acme(*account).name() == LETS_ENCRYPT).then_some((granted.not_before.plus(BACKDATING), name))
        });
        let mut orders: Vec<_> = first_certificates.chain(first_grants).chain(failures).collect();
        orders.retain(|(at, _)| !at.is_ahead_of(now.plus(BACKDATING)));
        orders.sort();
        let mut usage = Self::default();
        for (at, issued_name) in orders {
            usage.count(issued_name, at);
        }
        usage
    }

    fn count(&mut self, issued_name: Option<&str>, at: Timestamp) {
        PER_ACCOUNT.take(&mut self.account, at);
        if let Some(name) = issued_name {
            PER_DOMAIN.take(self.domains.entry(registered_domain(name).to_owned()).or_default(), at);
        }
    }

    /// Counts an order that is under way as if it had succeeded.
    pub(super) fn reserve(&mut self, view: &View, name: &str, issuer: &Issuer, now: Timestamp) {
        if is_limited(view, name, issuer) {
            self.count(Some(name), now);
        }
    }

    pub(super) fn wait(&self, view: &View, name: &str, issuer: &Issuer, now: Timestamp) -> Option<Wait> {
        if !is_limited(view, name, issuer) {
            return None;
        }
        let domain = registered_domain(name);
        let for_domain = self.domains.get(domain).and_then(|full_at| PER_DOMAIN.next_token(*full_at, now));
        let (until, limit) = match for_domain {
            Some(until) => (until, format!("50 new names a week below {domain}; a wildcard counts as one")),
            None => (PER_ACCOUNT.next_token(self.account, now)?, "300 new orders in three hours".to_owned()),
        };
        Some(Wait {
            until,
            reason: format!("{WAITS} {} or later: Let's Encrypt allows {limit}", until.whole_seconds()),
        })
    }
}

fn is_limited(view: &View, name: &str, issuer: &Issuer) -> bool {
    let issued = view.get::<Certificate>(name).and_then(|stored| stored.status.issued.as_ref());
    issuer.name() == LETS_ENCRYPT && issued.is_none_or(|issued| issued.issuer != LETS_ENCRYPT)
}

/// Returns the domain that a name was bought under. This approximates the Public Suffix List, which is large and ages.
fn registered_domain(name: &str) -> &str {
    if name.parse::<IpAddr>().is_ok() {
        return name;
    }
    let mut labels = name.rsplit('.');
    let is_country = labels.next().is_some_and(|top| top.len() == 2);
    let suffix_labels =
        if is_country && labels.next().is_some_and(|second| SECOND_LEVELS.contains(&second)) { 2 } else { 1 };
    name.rmatch_indices('.').nth(suffix_labels).map_or(name, |(dot, _)| &name[dot + 1..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_counted_by_their_registered_domain() {
        let domains = ["a.b.shop.org", "*.shop.co.uk", "shop.de", "a.co.com", "192.0.2.1"].map(registered_domain);
        assert_eq!(domains, ["shop.org", "shop.co.uk", "shop.de", "co.com", "192.0.2.1"]);
    }
}

//! Decides when to ask the certificate authority for a certificate's renewal time (ACME Renewal Information, RFC 9773).
//! The authority may suggest an early renewal, for example before a revocation. Its answers stay in memory only,
//! because a new leader asks again at once.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::routing::certificate::Certificate;
use skep_routes::certificates::{Issuer, Validity};
use skep_routes::resolver::Resolver;
use skep_store::View;

/// Pause between two inquiries about a certificate if the authority names none, and the limits of one that it names.
const USUAL_PAUSE: Duration = Duration::from_hours(6);
const MIN_PAUSE: Duration = Duration::from_mins(1);
const MAX_PAUSE: Duration = Duration::from_hours(24);
/// Age below which no certificate is renewed, so that an authority that always says "now" causes no flood of orders.
const MIN_AGE: Duration = Duration::from_hours(3);
/// Most inquiries that are made one after the other before the next decision.
const MAX_INQUIRIES: usize = 20;

/// A request for the renewal information of a certificate.
#[derive(Clone, Debug, PartialEq)]
pub struct Inquiry {
    pub name: String,
    pub resolver: Resolver,
    /// The certificate and its chain in PEM, without the key.
    pub chain: String,
}

/// The authority's answer to an [`Inquiry`]. The default stands for none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Suggestion {
    /// Start and end of the time in which to renew.
    pub window: Option<(Timestamp, Timestamp)>,
    pub retry_after: Option<Duration>,
}

#[derive(Debug)]
struct Advice {
    /// See [`fingerprint`].
    certificate: u64,
    renew_at: Option<Timestamp>,
    ask_at: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct Renewals {
    advice: BTreeMap<String, Advice>,
    is_asking: bool,
}

impl Renewals {
    /// Forgets the advice about certificates that were replaced or are no longer wanted.
    pub(super) fn forget_stale(&mut self, view: &View, wanted: &BTreeMap<String, Issuer>) {
        self.advice.retain(|name, advice| {
            let chain = wanted.get(name).and_then(|issuer| current_chain(view, name, issuer));
            chain.is_some_and(|chain| fingerprint(chain) == advice.certificate)
        });
    }

    /// Whether the name has a certificate about which this leader has no answer yet.
    pub(super) fn is_unknown(&self, view: &View, name: &str, issuer: &Issuer) -> bool {
        !self.advice.contains_key(name) && current_chain(view, name, issuer).is_some()
    }

    /// Returns the suggested time of renewal. A quarter of the lifetime always remains for failed orders.
    pub(super) fn renew_at(&self, name: &str, validity: &Validity) -> Option<Timestamp> {
        let lifetime = validity.not_after.since(validity.not_before);
        let age = self.advice.get(name)?.renew_at?.since(validity.not_before);
        Some(validity.not_before.plus(age.clamp(MIN_AGE.min(lifetime / 2), lifetime * 3 / 4)))
    }

    /// Returns the inquiries to make now, and the time of the next.
    pub(super) fn inquire(
        &mut self,
        view: &View,
        wanted: &BTreeMap<String, Issuer>,
        now: Timestamp,
    ) -> (Vec<Inquiry>, Option<Timestamp>) {
        if self.is_asking {
            return (Vec::new(), None);
        }
        let due = wanted.iter().filter_map(|(name, issuer)| {
            let Issuer::Acme(resolver) = issuer else { return None };
            // A time further ahead than the longest pause comes from a clock that was set back since.
            let is_fresh = |advice: &Advice| now < advice.ask_at && advice.ask_at <= now.plus(MAX_PAUSE);
            let chain = current_chain(view, name, issuer).filter(|_| !self.advice.get(name).is_some_and(is_fresh))?;
            Some(Inquiry { name: name.clone(), resolver: resolver.clone(), chain: chain.to_owned() })
        });
        let due: Vec<_> = due.take(MAX_INQUIRIES).collect();
        self.is_asking = !due.is_empty();
        let next = self.advice.values().map(|advice| advice.ask_at).min().filter(|_| !self.is_asking);
        (due, next)
    }

    pub(super) fn learn(&mut self, answers: Vec<(Inquiry, Suggestion)>, now: Timestamp) {
        self.is_asking = false;
        for (inquiry, suggestion) in answers {
            let certificate = fingerprint(&inquiry.chain);
            // The point in the window differs between certificates, and is the same at each inquiry and leader.
            let share = (certificate % 1000) as u32;
            let window = suggestion.window.filter(|(start, end)| start < end);
            let chosen = window.map(|(start, end)| start.plus(end.since(start) / 1000 * share));
            let earlier = self.advice.get(&inquiry.name).filter(|advice| advice.certificate == certificate);
            let renew_at = chosen.or(earlier.and_then(|advice| advice.renew_at));
            let pause = suggestion.retry_after.unwrap_or(USUAL_PAUSE).clamp(MIN_PAUSE, MAX_PAUSE);
            self.advice.insert(inquiry.name, Advice { certificate, renew_at, ask_at: now.plus(pause) });
        }
    }
}

/// Returns the chain that this ACME server has issued for the name, which the next order replaces.
pub fn current_chain<'a>(view: &'a View, name: &str, issuer: &Issuer) -> Option<&'a str> {
    let issued = view.get::<Certificate>(name)?.status.issued.as_ref()?;
    let is_own = matches!(issuer, Issuer::Acme(_)) && issued.issuer == issuer.name();
    is_own.then(|| &issued.bundle[issued.bundle.find("-----BEGIN CERTIFICATE").unwrap_or(0)..])
}

/// FNV-1a hash, which tells a certificate from its successor.
fn fingerprint(chain: &str) -> u64 {
    chain.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

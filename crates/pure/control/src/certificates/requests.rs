//! Decides when the leader checks that a cert-manager Issuer works, and when it requests the certificate for a
//! cert-manager Certificate resource.
//!
//! A signed certificate is stored in the status of the resource that requested it. The Kubernetes API copies the
//! certificate from that status to the Certificate's Secret.

use std::time::Duration;

use skep_model::Timestamp;
use skep_model::resource::Stored;
use skep_model::routing::certificate::FailedOrder;
use skep_model::routing::certificate_request::{
    CertificateIssuer, CertificateRequest, GrantedCertificate, IssuerAttempt, RenewBefore, RequestProgress,
    RequestedCertificate, SignedKey,
};
use skep_routes::certificates::Issuer;
use skep_store::{Change, View};

use super::issuers::{self, ResolvedIssuer, content_of};
use super::{Decision, Facts, Order, Refusal, Schedule, failed_order, failure_that_counts, next_try};

/// Shortest time before a renewal. A large RSA key takes the leader many seconds.
const MIN_PAUSE: Duration = Duration::from_mins(10);
/// Age below which a certificate without a known root is not renewed. It is from an ACME server, which limits orders.
const MIN_ACME_AGE: Duration = Duration::from_hours(48);
/// Most jobs that the swarm signs in a row, because the later ones may be outdated by their turn.
const MAX_OWN_JOBS: usize = 4;

#[derive(Clone, Debug, PartialEq)]
pub struct Job {
    /// The name of the request or the issuer.
    pub object: String,
    pub resolved_issuer: ResolvedIssuer,
    /// `None` to try the issuer: an ACME account is registered, and an authority's key is checked.
    pub requested: Option<RequestedCertificate>,
    /// The key to use again if it is of the requested type, as PEM.
    pub key: Option<String>,
    basis: u64,
}

impl Job {
    fn into_order(self) -> Order {
        let (name, issuer) = match &self.resolved_issuer {
            ResolvedIssuer::Acme { account, names } => {
                (names.first().map(|(name, _)| name), Issuer::Acme(*account.clone()))
            }
            ResolvedIssuer::OwnKey | ResolvedIssuer::Authority(_) => (None, Issuer::Local),
        };
        Order { name: name.unwrap_or(&self.object).clone(), issuer, job: Some(Box::new(self)) }
    }
}

pub fn renewal_time(request: &CertificateRequest, granted: &GrantedCertificate) -> Timestamp {
    let lifetime = granted.lifetime();
    let rest = match request.renew_before {
        Some(RenewBefore::Seconds(seconds)) if seconds < lifetime.as_secs() => Duration::from_secs(seconds),
        Some(RenewBefore::Percent(percent)) => lifetime * percent / 100,
        _ => lifetime / 3,
    };
    let min_age = if granted.content.authority.is_empty() { MIN_ACME_AGE.min(lifetime / 2) } else { Duration::ZERO };
    granted.not_after.minus(rest).max(granted.not_before.plus(min_age)).max(granted.at.plus(MIN_PAUSE))
}

pub fn is_in_secret(view: &View, granted: &GrantedCertificate) -> bool {
    content_of(view, &granted.requested.secret)
        .is_some_and(|found| found.key == granted.content.key && found.chain == granted.content.chain)
}

/// Returns all jobs with their earliest starts. Changes that need no job go into the decision.
pub(super) fn schedule(view: &View, facts: Facts<'_>, decision: &mut Decision) -> Schedule {
    let mut jobs = Vec::new();
    for issuer in view.all::<CertificateIssuer>() {
        let basis = issuers::basis(view, issuer.name);
        let is_proved = issuer.status.basis == basis && issuer.status.failure.is_none();
        if !is_proved && let Ok(resolved_issuer) = issuers::of_issuer(view, issuer.spec) {
            let job = Job { object: issuer.name.to_owned(), resolved_issuer, requested: None, key: None, basis };
            jobs.push((retry_at(issuer.status, basis, facts.now), job));
        }
    }
    for request in view.all::<CertificateRequest>() {
        let progress = observed(view, &request, facts);
        decision.wake(progress.granted.as_ref().filter(|granted| !granted.is_expired).map(|granted| granted.not_after));
        if progress == *request.status {
            jobs.extend(next_job(view, &request, facts.now));
        } else {
            decision.cleanup.push(view.put(request.with_status(progress)));
        }
    }
    jobs.sort_by_key(|(start, _)| *start);
    let orders = jobs.into_iter().map(|(start, job)| (start, job.into_order()));
    let (mut own, acme): (Schedule, Schedule) = orders.partition(|(_, order)| order.issuer == Issuer::Local);
    own.truncate(MAX_OWN_JOBS);
    [own, acme].concat()
}

/// Returns the status with what the clock and an older Secret add to it.
fn observed(view: &View, request: &Stored<'_, CertificateRequest>, facts: Facts<'_>) -> RequestProgress {
    let mut progress = request.status.clone();
    let requested = &request.spec.requested;
    if std::mem::take(&mut progress.may_adopt) {
        progress.granted =
            content_of(view, &requested.secret).and_then(|content| grant(requested, content, 1, facts).ok());
    }
    if let Some(granted) = &mut progress.granted {
        granted.is_expired = granted.not_after <= facts.now;
        // Whoever keeps deleting the Secret must not use up the authority's limit, so it gets the same contents again.
        let is_young = !granted.is_expired && facts.now < granted.at.believed(facts.now).plus(MIN_ACME_AGE);
        if is_young
            && granted.requested == *requested
            && !is_in_secret(view, granted)
            && matches!(issuers::of_request(view, request), Ok(ResolvedIssuer::Acme { .. }))
        {
            granted.is_delivered = false;
        }
    }
    progress
}

fn next_job(view: &View, request: &Stored<'_, CertificateRequest>, now: Timestamp) -> Option<(Timestamp, Job)> {
    let requested = &request.spec.requested;
    let resolved_issuer = issuers::of_request(view, request).ok()?;
    let granted = request.status.granted.as_ref();
    let current = granted.filter(|granted| granted.requested == *requested);
    // An ACME server's answer to a clock that is behind has not begun either, but was not granted in the future.
    let is_misdated = current.is_some_and(|it| it.not_before.is_ahead_of(now) && it.at.is_ahead_of(now));
    let due = match current {
        Some(_) if is_misdated => Timestamp::ZERO,
        Some(granted) if !granted.is_delivered || is_in_secret(view, granted) => renewal_time(request.spec, granted),
        // The request is new, or somebody has deleted or changed the Secret, perhaps because its key has leaked.
        _ => Timestamp::ZERO,
    };
    let is_same_kind = granted.is_none_or(|granted| {
        (granted.requested.key_type, granted.requested.is_pkcs8) == (requested.key_type, requested.is_pkcs8)
    });
    // The clock may be behind, and must not cost an authority the key that its clients trust.
    let is_only_redated = is_misdated && current.is_some_and(|granted| is_in_secret(view, granted));
    let key = if (request.spec.keeps_key && is_same_kind) || is_only_redated {
        content_of(view, &requested.secret).map(|content| content.key)
    } else {
        None
    };
    let basis = issuers::basis(view, &requested.issuer);
    let job = Job { object: request.name.to_owned(), resolved_issuer, requested: Some(requested.clone()), key, basis };
    Some((due.max(retry_at(&request.status.attempt, basis, now)), job))
}

/// A change of the issuer ends the swarm's own pause, but not one that the authority has asked for.
fn retry_at(attempt: &IssuerAttempt, basis: u64, now: Timestamp) -> Timestamp {
    match failure_that_counts(attempt.failure.as_ref(), now) {
        Some(failure) if attempt.basis == basis => next_try(failure),
        Some(failure) => failure.retry_after.unwrap_or_default(),
        None => Timestamp::ZERO,
    }
}

fn grant(
    requested: &RequestedCertificate,
    content: SignedKey,
    revision: u32,
    facts: Facts<'_>,
) -> Result<Box<GrantedCertificate>, String> {
    let validity = (facts.describe)(&content.chain).ok_or("the authority's answer is not a certificate")?;
    if validity.not_after <= facts.now || !requested.hosts.iter().all(|host| validity.names.contains(host)) {
        return Err("the new certificate is for other names, or this host's clock is ahead".to_owned());
    }
    Ok(Box::new(GrantedCertificate {
        requested: requested.clone(),
        content,
        revision,
        at: facts.now,
        not_before: validity.not_before,
        not_after: validity.not_after,
        is_delivered: false,
        is_expired: false,
    }))
}

/// Returns the change that stores the result of a job, and the failure if there is one. Returns `None` if the object
/// is gone, or asks for something else by now.
pub fn outcome(
    view: &View,
    job: &Job,
    result: Result<Option<SignedKey>, Refusal>,
    facts: Facts<'_>,
) -> Option<(Change, Option<FailedOrder>)> {
    let after = |earlier: &IssuerAttempt, refusal: Option<Refusal>| IssuerAttempt {
        basis: job.basis,
        failure: refusal.map(|refusal| failed_order(earlier.failure.as_ref(), refusal, facts.now)),
    };
    let Some(requested) = &job.requested else {
        let issuer = view.get::<CertificateIssuer>(&job.object)?;
        let attempt = after(issuer.status, result.err());
        return Some((view.put(issuer.with_status(attempt.clone())), attempt.failure));
    };
    let request = view.get::<CertificateRequest>(&job.object).filter(|request| request.spec.requested == *requested)?;
    let earlier = request.status.granted.clone();
    let revision = earlier.as_ref().map_or(1, |granted| granted.revision.saturating_add(1));
    let granted =
        result.transpose()?.and_then(|content| grant(requested, content, revision, facts).map_err(Refusal::from));
    let attempt = after(&request.status.attempt, granted.as_ref().err().cloned());
    let progress = RequestProgress { granted: granted.ok().or(earlier), attempt: attempt.clone(), may_adopt: false };
    Some((view.put(request.with_status(progress)), attempt.failure))
}

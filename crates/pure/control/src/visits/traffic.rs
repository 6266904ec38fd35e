//! Judges a service by the responses that its real visitors got from the proxies. Client errors count as neither good
//! nor bad, so a scanner can neither cause nor hide a fault.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use skep_model::monitoring::usage::RequestCounts;
use skep_model::monitoring::verdict::{FaultSeverity, FaultSource, SiteFault};
use skep_model::routing::load::{Attempts, Comparison};
use skep_model::services::service::ServiceSpec;
use skep_model::time::in_words;
use skep_model::{ServiceId, Timestamp};

use super::observations::{PERIOD, RELEASE_PERIOD};

/// The last requests are those of this time, or older ones up to [`ENOUGH_REQUESTS`].
const RECENT: Duration = Duration::from_secs(15);
const ENOUGH_REQUESTS: u64 = 20;
const REMEMBERED: Duration = Duration::from_mins(10);
/// Errors within this time are one incident, such as the crash of a task.
const INCIDENT: Duration = Duration::from_secs(8);
const MIN_ERRORS: u64 = 5;
const MIN_ERRORS_IN_A_ROW: u64 = 3;
const DEGRADED_RATE: f64 = 0.1;
const DOWN_RATE: f64 = 0.5;
/// Longest time for which a deploy waits to see whether its first errors go on.
const LONGEST_DOUBT: Duration = Duration::from_secs(30);

/// The templates of the running tasks, for each service of a stack.
pub(super) type Versions = BTreeMap<ServiceId, BTreeSet<u64>>;

#[derive(Default)]
pub(super) struct Window {
    /// The hosts' reports, oldest first.
    reports: VecDeque<(Timestamp, Attempts)>,
    /// The reports before those, for [`REMEMBERED`]. Rare errors add up only in this longer window.
    earlier: VecDeque<(Timestamp, Attempts)>,
    /// Until this time, it takes [`MIN_ERRORS`] requests to lift a stored fault.
    undecided_until: Timestamp,
    /// Reports until this time may have errors whose cause is over.
    skips_until: Timestamp,
    /// The beginning of the release that is under way.
    release: Option<Timestamp>,
    /// The last requests outside a release.
    baseline: Attempts,
    doubted_since: Option<Timestamp>,
    /// The versions that have caused the errors.
    versions: Option<Versions>,
    /// Until this time the service counts as one with long polls, whose clients leave without being failed.
    holds_requests_until: Timestamp,
}

impl Window {
    pub(super) fn new(now: Timestamp) -> Self {
        Self { undecided_until: now.plus(LONGEST_DOUBT), ..Self::default() }
    }

    pub(super) fn add(&mut self, mut counts: RequestCounts, now: Timestamp) {
        if counts.held > 0.0 {
            self.holds_requests_until = now.plus(REMEMBERED);
        }
        if now < self.holds_requests_until {
            counts.errors -= counts.abandoned;
            counts.refused += counts.abandoned;
        }
        let requests = (counts.requests - counts.refused).min(u32::MAX.into()) as u64;
        if requests > 0 && now > self.skips_until {
            self.reports.push_back((now, Attempts { requests, errors: (counts.errors as u64).min(requests) }));
        }
    }

    /// Drops the errors so far and those of the next `period`, because they have another explanation.
    pub(super) fn discount(&mut self, period: Duration, now: Timestamp) {
        self.reports.clear();
        self.earlier.clear();
        self.skips_until = now.plus(period);
        self.undecided_until = now.plus(period + LONGEST_DOUBT);
    }

    /// Many errors are the bar for a release only if they `are_usual`. Those of one that has just failed are not.
    pub(super) fn follow(&mut self, release: Option<Timestamp>, are_usual: bool, now: Timestamp) {
        while let Some((at, oldest)) = self.reports.front() {
            let is_needed = now.since(*at) <= RECENT || self.sum().requests - oldest.requests < ENOUGH_REQUESTS;
            if is_needed && now.since(*at) <= REMEMBERED {
                break;
            }
            self.earlier.extend(self.reports.pop_front());
        }
        // Errors that have had their fault must not raise another after it.
        self.earlier.retain(|(at, _)| now.since(*at) <= REMEMBERED && !are_usual);
        if self.release.is_none() {
            let is_usual = |seen: &Attempts| seen.requests > 0 && (are_usual || seen.error_rate() < DEGRADED_RATE);
            self.baseline = [self.sum(), self.baseline].into_iter().find(is_usual).unwrap_or_default();
        }
        if release != self.release {
            (self.release, self.doubted_since) = (release, None);
            // Reports come more often in a release.
            self.skips_until = self.skips_until.min(now.plus(RELEASE_PERIOD));
        }
    }

    /// Whether a service has got new tasks since the errors began, which may have ended them. A service that was not
    /// there counts only if it `is_needed`.
    pub(super) fn is_outdated(
        &mut self,
        present: impl FnOnce() -> Versions,
        is_needed: impl Fn(&ServiceId) -> bool,
    ) -> bool {
        let earlier = self.versions.take();
        if self.sum().errors == 0 {
            return false;
        }
        let present = present();
        let mut known = earlier.unwrap_or_else(|| present.clone());
        let has_changed =
            present.iter().any(|(id, version)| known.get(id).map_or_else(|| is_needed(id), |old| old != version));
        known.extend(present);
        self.versions = Some(known);
        has_changed
    }

    fn is_undecided(&self, now: Timestamp) -> bool {
        let seen = self.sum();
        now < self.undecided_until && seen.errors < MIN_ERRORS_IN_A_ROW && seen.requests < MIN_ERRORS
    }

    fn sum(&self) -> Attempts {
        self.sum_after(Timestamp::ZERO)
    }

    fn sum_after(&self, time: Timestamp) -> Attempts {
        let all = || self.reports.iter().filter(|(at, _)| *at > time).map(|(_, attempts)| attempts);
        Attempts { requests: all().map(|part| part.requests).sum(), errors: all().map(|part| part.errors).sum() }
    }

    /// Counts the last requests, as far as they have all failed.
    fn errors_in_a_row(&self, after: Timestamp) -> u64 {
        let failed = self.reports.iter().rev().take_while(|(at, seen)| *at > after && seen.errors == seen.requests);
        failed.map(|(_, seen)| seen.errors).sum()
    }

    fn errors_span_after(&self, time: Timestamp) -> Duration {
        let mut times =
            self.reports.iter().filter(|(at, attempts)| *at > time && attempts.errors > 0).map(|(at, _)| *at);
        times.next().zip(times.next_back()).map_or(Duration::ZERO, |(first, last)| last.since(first))
    }

    /// Returns the requests of the long window and its start, if their errors are many and no single incident.
    fn steady_errors(&self) -> Option<(Attempts, Timestamp)> {
        let all = || self.earlier.iter().chain(&self.reports).map(|(_, seen)| seen);
        let sum = Attempts { requests: all().map(|it| it.requests).sum(), errors: all().map(|it| it.errors).sum() };
        let failed_reports = all().filter(|seen| seen.errors > 0).count() as u64;
        (failed_reports >= MIN_ERRORS && sum.error_rate() >= DEGRADED_RATE).then_some((sum, self.earlier.front()?.0))
    }

    /// `before` is the stored fault. It keeps its numbers, because each new text would be a write.
    pub(super) fn fault(&self, service: &ServiceSpec, before: Option<&SiteFault>, now: Timestamp) -> Option<SiteFault> {
        let before = before.filter(|fault| fault.source == FaultSource::Traffic);
        let recent = self.sum();
        if before.is_some() && self.is_undecided(now) {
            return before.cloned();
        }
        if recent.error_rate() < DEGRADED_RATE / 2.0 {
            return None;
        }
        let is_sudden = recent.errors >= MIN_ERRORS
            && recent.error_rate() >= DEGRADED_RATE
            && self.errors_span_after(Timestamp::ZERO) >= INCIDENT;
        let (seen, start) =
            if is_sudden || before.is_some() { (recent, self.reports.front()?.0) } else { self.steady_errors()? };
        // A rate near the limit must not make the state flap.
        let was_down = before.is_some_and(|fault| fault.severity == FaultSeverity::Down);
        let down_rate = if was_down { DOWN_RATE / 2.0 } else { DOWN_RATE };
        let severity = if recent.error_rate() >= down_rate { FaultSeverity::Down } else { FaultSeverity::Degraded };
        Some(before.filter(|fault| fault.severity == severity).cloned().unwrap_or_else(|| SiteFault {
            severity,
            source: FaultSource::Traffic,
            says: format!(
                "Visitors get errors: {} of {} requests within {} had a status from 500 or no answer, when this began.",
                seen.errors,
                seen.requests,
                in_words(now.since(start) + PERIOD)
            ),
            advice: format!("See its output with `{}`.", service.logs_command()),
        }))
    }

    /// Whether a deploy must wait for more requests: to see if its errors go on, or if a stored fault is over.
    pub(super) fn is_in_doubt(&mut self, fault: Option<&SiteFault>, now: Timestamp) -> bool {
        let Some(begun) = self.release else { return false };
        if fault.is_some_and(|fault| fault.source == FaultSource::Traffic)
            && (self.is_undecided(now) || self.baseline.error_rate() >= DEGRADED_RATE)
        {
            return self.is_undecided(now);
        }
        let last = self.sum_after(begun.plus(RELEASE_PERIOD).max(now.minus(INCIDENT)));
        let is_worse = self.errors_in_a_row(begun.plus(RELEASE_PERIOD)) > 0
            || last.error_rate() > (2.0 * self.baseline.error_rate()).min(DEGRADED_RATE);
        // The reports that a change has made it skip may hide errors.
        (is_worse || (self.doubted_since.is_some() && self.reports.is_empty()))
            && now.since(*self.doubted_since.get_or_insert(now)) < LONGEST_DOUBT
    }

    /// Returns a sentence if visitors get clearly more errors than before the release.
    pub(super) fn regression(&self) -> Option<String> {
        // The first report has requests from before the release.
        let begun = self.release?.plus(RELEASE_PERIOD);
        let (new, old, span) = (self.sum_after(begun), self.baseline, self.errors_span_after(begun));
        let is_clear = if old.requests < MIN_ERRORS {
            new.error_rate() >= DOWN_RATE || span >= INCIDENT
        } else {
            Comparison { new, old }.speaks_against_canary()
        };
        let is_lasting = span >= RELEASE_PERIOD * 3 / 2;
        let fails_quiet_site = self.errors_in_a_row(begun) >= MIN_ERRORS_IN_A_ROW && span >= INCIDENT;
        (is_clear && is_lasting && (new.errors >= MIN_ERRORS || fails_quiet_site) && new.error_rate() >= DEGRADED_RATE)
            .then(|| {
                format!(
                    "They got {} errors in {} requests, against {} in {} before the deploy.",
                    new.errors, new.requests, old.errors, old.requests
                )
            })
    }
}

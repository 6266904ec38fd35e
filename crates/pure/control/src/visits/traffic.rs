//! Judges a service by what the proxies have answered to its visitors. Requests that were the client's fault count
//! neither way, so a scanner can neither raise nor hide a fault.

use std::collections::VecDeque;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::load::{Attempts, Comparison};
use skep_model::usage::RequestCounts;
use skep_model::verdict::{FaultSeverity, FaultSource, SiteFault};

/// The last requests are those of this time, or older ones up to [`ENOUGH_REQUESTS`].
const RECENT: Duration = Duration::from_secs(15);
const ENOUGH_REQUESTS: u64 = 20;
const REMEMBERED: Duration = Duration::from_mins(10);
/// Errors within this time are one incident, such as the crash of a task.
const INCIDENT: Duration = Duration::from_secs(8);
const MIN_ERRORS: u64 = 5;
const DEGRADED_RATE: f64 = 0.1;
const DOWN_RATE: f64 = 0.5;

pub(super) struct Window {
    /// The hosts' reports, oldest first.
    reports: VecDeque<(Timestamp, Attempts)>,
    opened_at: Timestamp,
    /// Reports until this time may have errors whose cause is over.
    skips_until: Timestamp,
    /// The release that is under way, and the last requests before it.
    baseline: Option<(Timestamp, Attempts)>,
}

impl Window {
    pub(super) fn new(now: Timestamp) -> Self {
        Self { reports: VecDeque::new(), opened_at: now, skips_until: Timestamp::ZERO, baseline: None }
    }

    pub(super) fn add(&mut self, counts: RequestCounts, now: Timestamp) {
        let requests = (counts.requests - counts.refused).min(u32::MAX.into()) as u64;
        if requests > 0 && now > self.skips_until {
            self.reports.push_back((now, Attempts { requests, errors: (counts.errors as u64).min(requests) }));
        }
    }

    /// Drops the errors so far and those of the next `period`, because they have another explanation.
    pub(super) fn discount(&mut self, period: Duration, now: Timestamp) {
        self.reports.clear();
        self.skips_until = now.plus(period);
        self.opened_at = Timestamp::ZERO;
    }

    pub(super) fn follow(&mut self, release: Option<Timestamp>, now: Timestamp) {
        while let Some((at, oldest)) = self.reports.front() {
            let is_needed = now.since(*at) <= RECENT || self.sum().requests - oldest.requests < ENOUGH_REQUESTS;
            if is_needed && now.since(*at) <= REMEMBERED {
                break;
            }
            self.reports.pop_front();
        }
        if release != self.baseline.map(|(begun, _)| begun) {
            self.baseline = release.map(|begun| (begun, self.sum()));
            self.discount(super::sight::RELEASE_PERIOD / 2, now);
        }
    }

    fn sum(&self) -> Attempts {
        let all = || self.reports.iter().map(|(_, attempts)| attempts);
        Attempts { requests: all().map(|part| part.requests).sum(), errors: all().map(|part| part.errors).sum() }
    }

    fn errors_span(&self) -> Duration {
        let mut times = self.reports.iter().filter(|(_, attempts)| attempts.errors > 0).map(|(at, _)| *at);
        times.next().zip(times.next_back()).map_or(Duration::ZERO, |(first, last)| last.since(first))
    }

    /// `before` is the stored fault. It keeps its numbers, because each new text would be a write.
    pub(super) fn fault(&self, service: &str, before: Option<&SiteFault>, now: Timestamp) -> Option<SiteFault> {
        let before = before.filter(|fault| fault.source == FaultSource::Traffic);
        let recent = self.sum();
        let is_failing = match before {
            // A new leader has not seen enough yet.
            Some(_) if now.since(self.opened_at) < RECENT * 2 => return before.cloned(),
            Some(_) => recent.error_rate() >= DEGRADED_RATE / 2.0,
            None => {
                recent.errors >= MIN_ERRORS && recent.error_rate() >= DEGRADED_RATE && self.errors_span() >= INCIDENT
            }
        };
        let severity = if recent.error_rate() >= DOWN_RATE { FaultSeverity::Down } else { FaultSeverity::Degraded };
        is_failing.then(|| {
            before.filter(|fault| fault.severity == severity).cloned().unwrap_or_else(|| SiteFault {
                severity,
                source: FaultSource::Traffic,
                says: format!(
                    "Visitors get errors: {} of {} requests had a status from 500, or no answer.",
                    recent.errors, recent.requests
                ),
                advice: format!(
                    "See its output with `docker service logs {service}`, and the middlewares of its route."
                ),
            })
        })
    }

    /// Returns a sentence if visitors get clearly more errors than before the release.
    pub(super) fn regression(&self) -> Option<String> {
        let (new, (_, old)) = (self.sum(), self.baseline?);
        let is_clear = if old.requests < MIN_ERRORS {
            new.error_rate() >= DOWN_RATE
        } else {
            Comparison { new, old }.speaks_against_canary()
        };
        let is_lasting = self.errors_span() >= super::sight::RELEASE_PERIOD * 3 / 2;
        (is_clear && is_lasting && new.errors >= MIN_ERRORS && new.error_rate() >= DEGRADED_RATE).then(|| {
            format!(
                "They got {} errors in {} requests, against {} in {} before the deploy.",
                new.errors, new.requests, old.errors, old.requests
            )
        })
    }
}

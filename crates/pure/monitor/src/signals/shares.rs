//! Decides whether a rate of bad events, such as failed requests, is abnormal compared with its own past.
//!
//! The rate is measured over two time windows. The long window detects a small rise, even on a quiet site. The rate
//! must be too high in each third of the long window, so that a single incident does not count as abnormal. The short
//! window lets the rate count as normal again soon after the cause has gone.

use std::ops::Range;
use std::time::Duration;

use skep_model::time::in_words;

const MINUTE: u64 = 60;
const HOUR: u64 = 3600;
const LONG_WINDOWS: [u64; 3] = [6 * MINUTE, HOUR, 24 * HOUR];
const SHORT_WINDOWS: [u64; 4] = [MINUTE, 5 * MINUTE, 30 * MINUTE, 2 * HOUR];
/// Length of the past before a long window.
const PAST: u64 = 7 * 24 * HOUR;
/// A fault stays out of the past for this long, so that it does not become usual while nobody has mended it.
const LONGEST_NEWS: u64 = 24 * HOUR;
const TIMES_THE_USUAL: f64 = 5.0;
const MIN_BAD: f64 = 5.0;
/// A short window without bad events says that they are over if it should have had this many.
const TELLING_ABSENCE: f64 = 8.0;

/// Numbers of events. The history has rates, so they are not whole.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Events {
    pub(super) all: f64,
    pub(super) bad: f64,
}

impl Events {
    fn share(self) -> f64 {
        if self.is_empty() { 0.0 } else { self.bad / self.all }
    }

    fn is_empty(self) -> bool {
        self.all < 0.5
    }
}

pub(super) struct Rule {
    /// A lower share is normal, whatever the past.
    pub(super) floor: f64,
    /// Number of good events that the past must have.
    pub(super) needed_past: f64,
    /// True if a share near 100% is abnormal even where a high one is usual.
    pub(super) is_never_usual: bool,
}

pub(super) struct Excess {
    seen: Events,
    window: u64,
    usual: Events,
}

impl Rule {
    /// `count` takes seconds since 1970, and no long window begins before `during`. The limit is lower for a signal
    /// that is abnormal already, so that it does not flap.
    pub(super) fn excess(
        &self,
        count: impl Fn(Range<u64>) -> Events,
        during: Range<u64>,
        abnormal_since: Option<u64>,
    ) -> Option<Excess> {
        let (now, was_abnormal) = (during.end, abnormal_since.is_some());
        let found_at = abnormal_since.map_or(now, |since| since.clamp(now.saturating_sub(LONGEST_NEWS), now));
        LONG_WINDOWS.into_iter().filter(|window| during.start + window <= now).find_map(|window| {
            let start = now - window;
            let seen = Some(count(start..now)).filter(|seen| seen.bad.round() >= MIN_BAD)?;
            let past_end = found_at.saturating_sub(window);
            let usual = count(past_end.saturating_sub(PAST)..past_end);
            let ceiling = if self.is_never_usual { usual.share().midpoint(1.0) } else { f64::MAX };
            let limit = (TIMES_THE_USUAL * usual.share()).min(ceiling).max(self.floor);
            let limit = if was_abnormal { limit.midpoint(usual.share()) } else { limit };
            let thirds = [0, 1, 2].map(|third| count(start + third * window / 3..start + (third + 1) * window / 3));
            let is_bad = |third: &Events| third.share() > limit;
            // On a quiet site, one incident can lie in two thirds that follow each other.
            let is_steady = thirds.iter().all(|third| third.is_empty() || is_bad(third))
                && (was_abnormal || (is_bad(&thirds[0]) && is_bad(&thirds[2])));
            let is_over = SHORT_WINDOWS.into_iter().filter(|short| *short < window).any(|short| {
                let last = count(now - short..now);
                last.bad < 0.5 && last.all * seen.share() >= TELLING_ABSENCE
            });
            let has_past = (usual.all - usual.bad).round() >= self.needed_past;
            (has_past && is_steady && !is_over).then_some(Excess { seen, window, usual })
        })
    }
}

impl Excess {
    /// Such as `12 of 90 requests in the last 6 minutes failed, against 0% before`.
    pub(super) fn in_words(&self, events: &str, fault: &str) -> String {
        let Self { seen, window, usual } = self;
        let window = in_words(Duration::from_secs(*window));
        let past =
            if usual.is_empty() { String::new() } else { format!(", against {:.1}% before", 100.0 * usual.share()) };
        format!("{:.0} of {:.0} {events} in the last {window} {fault}{past}", seen.bad, seen.all)
    }

    /// Such as `12 errors in the last 6 minutes, against 0.1 in such a time before`. All events are seconds here.
    pub(super) fn rate_in_words(&self, events: &str) -> String {
        let (window, usual) = (in_words(Duration::from_secs(self.window)), self.usual.share() * self.window as f64);
        format!("{:.0} {events} in the last {window}, against {usual:.1} in such a time before", self.seen.bad)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 3 * 24 * HOUR;
    const ERRORS: Rule = Rule { floor: 0.02, needed_past: 0.0, is_never_usual: true };

    /// Returns the window that is abnormal, in minutes. `is_bad` gets the number of a request and its age in minutes.
    fn window(pause: u64, is_bad: impl Fn(u64, u64) -> bool) -> Option<u64> {
        let count = |times: Range<u64>| {
            let numbers = times.start.div_ceil(pause)..times.end.div_ceil(pause);
            let bad = numbers.clone().filter(|number| is_bad(*number, (NOW - number * pause) / MINUTE));
            Events { bad: bad.count() as f64, all: numbers.count() as f64 }
        };
        ERRORS.excess(count, 0..NOW, None).map(|excess| excess.window / MINUTE)
    }

    #[test]
    fn a_busy_site_is_judged_soon_and_a_quiet_one_later() {
        assert_eq!(window(1, |number, age| age < 7 && number % 25 == 0), Some(6));
        assert_eq!(window(60, |number, age| age < 60 && number % 7 == 0), Some(60));
        assert_eq!(window(HOUR, |number, age| age <= 24 * 60 && number % 4 == 0), Some(24 * 60));
    }

    #[test]
    fn one_incident_the_usual_errors_and_errors_that_are_over_are_normal() {
        assert_eq!(window(1, |_, age| (1..4).contains(&age)), None);
        assert_eq!(window(1, |number, _| number % 25 == 0), None);
        assert_eq!(window(1, |_, age| (2..70).contains(&age)), None);
    }

    #[test]
    fn one_burst_on_a_site_without_other_requests_is_normal() {
        for start in (NOW - HOUR..NOW).step_by(10) {
            let count = |times: Range<u64>| {
                let seconds = times.end.min(start + 90).saturating_sub(times.start.max(start)) as f64;
                Events { all: seconds, bad: seconds }
            };
            assert!(ERRORS.excess(count, 0..NOW, None).is_none(), "{} s ago", NOW - start);
        }
    }

    #[test]
    fn a_total_failure_does_not_become_usual() {
        assert_eq!(window(10, |_, age| age < 2 * 24 * 60), Some(6));
    }
}

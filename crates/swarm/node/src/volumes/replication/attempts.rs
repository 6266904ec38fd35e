//! The backoff for steps on a replicated volume that fail or have no effect. It also says when such failures count as a
//! problem.
//!
//! The attempts of each kind of step are remembered until this host's copy of the volume reaches the state that the
//! leader has ordered. So the backoff also slows down a cycle of several different steps.

use std::mem::discriminant;
use std::time::{Duration, Instant};

use skep_agent::volumes::replication::Step;

const FIRST_RETRY: Duration = Duration::from_millis(100);
const LONGEST_RETRY: Duration = Duration::from_secs(10);
/// A step may wait this long for containers, or for the peer. The default grace period of a task is 10 s.
const PATIENCE: Duration = Duration::from_secs(15);
const LONGEST_PATIENT_RETRY: Duration = Duration::from_millis(500);

struct Attempt {
    step: Step,
    first_at: Instant,
    last_at: Instant,
    delay: Duration,
    error: Option<String>,
}

/// The latest attempt is the last.
#[derive(Default)]
pub(super) struct Attempts(Vec<Attempt>);

impl Attempt {
    fn is_overdue(&self) -> bool {
        self.last_at > self.first_at + PATIENCE
    }

    /// Whether the step may only be waiting for somebody else.
    fn is_excused(&self) -> bool {
        let needs_others = matches!(
            self.step,
            Step::Offer { .. }
                | Step::Withdraw
                | Step::Unmount
                | Step::Demote
                | Step::Down
                | Step::Resize { .. }
                | Step::Promote { is_forced: false }
        );
        needs_others && !self.is_overdue()
    }
}

impl Attempts {
    fn position(&self, step: &Step) -> Option<usize> {
        self.0.iter().position(|attempt| discriminant(&attempt.step) == discriminant(step))
    }

    /// Returns `None` if the step may be taken now.
    pub(super) fn delay_of(&self, step: &Step, now: Instant) -> Option<Duration> {
        let attempt = &self.0[self.position(step)?];
        let due = attempt.last_at + attempt.delay;
        (due > now).then(|| due - now)
    }

    /// Returns true if the outcome differs from that of the previous attempt.
    pub(super) fn note(&mut self, step: Step, error: Option<String>, now: Instant) -> bool {
        let earlier = self.position(&step).map(|position| self.0.remove(position));
        let is_news = earlier.as_ref().is_none_or(|earlier| earlier.error != error);
        let mut attempt = Attempt { step, first_at: now, last_at: now, delay: FIRST_RETRY, error };
        if let Some(earlier) = earlier {
            if earlier.error.is_some() == attempt.error.is_some() {
                attempt.first_at = earlier.first_at;
            }
            let longest = if attempt.is_excused() { LONGEST_PATIENT_RETRY } else { LONGEST_RETRY };
            attempt.delay = (earlier.delay * 2).clamp(FIRST_RETRY, longest);
        }
        self.0.push(attempt);
        is_news
    }

    /// Makes every step due, for a new order. An error stays until its step works, or the copy is as ordered.
    pub(super) fn hurry(&mut self) {
        self.0.retain(|attempt| attempt.error.is_some());
        self.0.iter_mut().for_each(|attempt| attempt.delay = Duration::ZERO);
    }

    pub(super) fn problem(&self) -> Option<String> {
        let error =
            self.0.iter().rev().filter(|attempt| !attempt.is_excused()).find_map(|attempt| attempt.error.clone());
        let is_futile = self.0.iter().any(Attempt::is_overdue);
        error.or_else(|| {
            is_futile.then(|| "DRBD does not bring the copy into the ordered state; read `dmesg` there".to_owned())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cycle_slows_down_and_keeps_its_problem_and_a_new_order_is_followed_at_once() {
        let (mut attempts, now) = (Attempts::default(), Instant::now());
        for _ in 0..10 {
            attempts.note(Step::Attach, Some("bad disk".into()), now);
            attempts.note(Step::Down, None, now);
            assert_eq!(attempts.problem().unwrap(), "bad disk");
        }
        assert_eq!(attempts.delay_of(&Step::Attach, now), Some(LONGEST_RETRY));
        assert_eq!(attempts.delay_of(&Step::Disconnect, now), None);
        attempts.hurry();
        assert_eq!((attempts.delay_of(&Step::Attach, now), attempts.problem()), (None, Some("bad disk".into())));
        attempts.note(Step::Attach, None, now + 2 * PATIENCE);
        assert_eq!(attempts.problem(), None);
    }

    #[test]
    fn a_busy_mount_and_a_step_without_effect_become_problems_only_after_a_while() {
        for (step, error) in [(Step::Unmount, Some("busy".to_owned())), (Step::Resize { is_alone: false }, None)] {
            let (mut attempts, start) = (Attempts::default(), Instant::now());
            for second in 0..20 {
                attempts.note(step.clone(), error.clone(), start + Duration::from_secs(second));
                assert_eq!(attempts.problem().is_some(), second > 15);
            }
        }
    }
}

//! The state machine of the host that receives a volume from another node (ADR 0027).
//!
//! The volume is copied in rounds, and this module decides which round comes next, when the copy has caught up, and
//! when to give up.
//!
//! The caller asks for a step, takes it, notes what has happened, and asks again. Times are on a monotonic clock.

#[cfg(test)]
mod tests;

use std::time::Duration;

use skep_model::data::volume::{ArrivalState, OrderKind, VolumeOrder};

use super::pace;
use super::round::{Failure, Round};

/// Pauses before new attempts after a broken connection. Together they outlast a restart of the home's daemon.
const RETRY_PAUSES: [Duration; 4] =
    [Duration::from_millis(250), Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(4)];
/// While the tasks are stopped, there is one more attempt, at once: the connection may have broken while it was idle.
const LAST_RETRY_PAUSES: [Duration; 1] = [Duration::ZERO];
/// Time for which a move waits for its images. After it the move goes on without them.
const IMAGES_AWAITED: Duration = Duration::from_mins(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Wait until the host has room for another live round, or until the last round is due.
    AwaitTurn,
    /// Copy a round into the staging folder. The first one needs a new connection, as does one after a failure.
    Copy(Round),
    /// Wait until this time, until the images are there, or until the last round is due.
    RestUntil(Duration),
    /// The copy is exact and on disk: make it the volume.
    Install,
    /// The text is for the user.
    GiveUp(String),
}

#[derive(Clone, Debug)]
pub enum Event {
    GotTurn,
    /// The pulls of the order's images have ended, with or without success.
    ImagesPulled,
    Progressed {
        done_bytes: u64,
        total_bytes: u64,
    },
    Copied(Summary),
    Failed(Failure),
}

/// Figures of a round that has succeeded.
#[derive(Clone, Copy, Debug)]
pub struct Summary {
    pub took: Duration,
    pub total_bytes: u64,
}

/// An attempt to copy one volume from its home.
#[derive(Debug)]
pub struct Fetch {
    step: Step,
    /// Durations of the live rounds before the copy has caught up.
    rounds: Vec<Duration>,
    /// The latest round, once more rounds would not shorten the last one.
    caught_up: Option<Summary>,
    /// `None` once the move no longer waits for its images.
    images_awaited_until: Option<Duration>,
    /// Number of rounds in a row whose connection broke.
    breaks: usize,
    done_bytes: u64,
    total_bytes: u64,
}

/// Whether the leader is stopping the volume's tasks for the last round.
pub fn is_last_due(order: Option<&VolumeOrder>) -> bool {
    let Some(order) = order else { return false };
    let of_conversion =
        order.replication.copy.is_some() && order.grant().is_some_and(|grant| grant.stop_within.is_some());
    of_conversion || matches!(order.kind, OrderKind::Fetch { is_last: true, .. })
}

impl Fetch {
    pub fn new(now: Duration) -> Self {
        Self {
            step: Step::AwaitTurn,
            rounds: Vec::new(),
            caught_up: None,
            images_awaited_until: Some(now + IMAGES_AWAITED),
            breaks: 0,
            done_bytes: 0,
            total_bytes: 0,
        }
    }

    pub fn next_step(&mut self, is_last_due: bool, now: Duration) -> Step {
        self.images_awaited_until.take_if(|until| now >= *until);
        match self.step {
            // The tasks are stopped, so the last round waits for nothing.
            Step::AwaitTurn | Step::RestUntil(_) if is_last_due => self.step = Step::Copy(Round::Last),
            Step::RestUntil(until) if now >= until => self.step = Step::AwaitTurn,
            Step::AwaitTurn | Step::RestUntil(_) | Step::Copy(_) | Step::Install | Step::GiveUp(_) => {}
        }
        self.step.clone()
    }

    pub fn note(&mut self, event: Event, now: Duration) {
        match (event, &self.step) {
            (Event::ImagesPulled, _) => self.images_awaited_until = None,
            (Event::GotTurn, Step::AwaitTurn) => self.step = Step::Copy(Round::Live),
            (Event::Progressed { done_bytes, total_bytes }, Step::Copy(Round::Live)) => {
                (self.done_bytes, self.total_bytes) = (done_bytes, total_bytes);
            }
            (Event::Copied(summary), Step::Copy(Round::Live)) => self.step = self.after_live_round(summary, now),
            (Event::Copied(_), Step::Copy(Round::Last)) => self.step = Step::Install,
            (Event::Failed(failure), &Step::Copy(round)) => self.step = self.after_failure(failure, round, now),
            (Event::GotTurn | Event::Progressed { .. } | Event::Copied(_) | Event::Failed(_), _) => {}
        }
    }

    fn after_live_round(&mut self, summary: Summary, now: Duration) -> Step {
        self.breaks = 0;
        (self.done_bytes, self.total_bytes) = (summary.total_bytes, summary.total_bytes);
        if self.caught_up.is_none() {
            self.rounds.push(summary.took);
            if pace::is_another_round_useful(&self.rounds) {
                self.done_bytes = 0;
                return Step::AwaitTurn;
            }
        }
        self.caught_up = Some(summary);
        Step::RestUntil(now + pace::rest_after(summary.took))
    }

    fn after_failure(&mut self, failure: Failure, round: Round, now: Duration) -> Step {
        let pauses: &[Duration] = match (&failure, round) {
            (Failure::Final(_), _) => &[],
            (Failure::Broken(_), Round::Live) => &RETRY_PAUSES,
            (Failure::Broken(_), Round::Last) => &LAST_RETRY_PAUSES,
        };
        let Some(pause) = pauses.get(self.breaks) else { return Step::GiveUp(failure.into_text()) };
        self.breaks += 1;
        if round == Round::Live {
            // The leader must not stop the tasks for a copy that cannot reach their host.
            self.caught_up = None;
            self.done_bytes = 0;
        }
        Step::RestUntil(now + *pause)
    }

    /// Returns the state for the host's report. The leader stops the tasks when it is `CaughtUp`.
    pub fn state(&self) -> ArrivalState {
        match (&self.step, self.caught_up) {
            (Step::GiveUp(reason), _) => ArrivalState::Failed(reason.clone()),
            (_, Some(Summary { took, total_bytes })) if self.images_awaited_until.is_none() => {
                ArrivalState::CaughtUp { total_bytes, expected_pause: took }
            }
            _ => ArrivalState::Copying {
                round: u32::try_from(self.rounds.len() + 1).unwrap_or(u32::MAX),
                done_bytes: self.done_bytes,
                total_bytes: self.total_bytes,
                expected_pause: self.rounds.last().copied(),
            },
        }
    }
}

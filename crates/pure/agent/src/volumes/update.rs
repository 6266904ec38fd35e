//! The state machine that updates the standbys (spare copies on a second host) of a group of volumes (ADR 0031). It
//! decides the order of the steps, and whether the update is committed or undone.
//!
//! ```text
//! Prepare -> AwaitTurn -> (Connect) -> Begin -> Copy(Live)... -> Freeze -> Copy(Last) -> Commit -> Rest
//!    \______________________________ any failure ______________________________________> Undo --> Rest
//! ```
//!
//! `Prepare` creates missing standbys, and `AwaitTurn` waits until this host has room for another update. `Connect`
//! connects to the host with the original volumes (the *home*), unless the last update's connections are still open.
//! `Copy(Live)` is one pass (round) over the files while they are in use. `Freeze` has the home freeze the containers
//! that write to the volumes, for the last round. `Rest` reports the outcome and waits for the next update.
//!
//! The caller carries out a step and passes the resulting event to the state machine, which returns the next step. The
//! home sends its answers separately from the copied data. So an answer and the end of a round can arrive in either
//! order.

#[cfg(test)]
mod tests;

use std::time::Duration;

use skep_model::Timestamp;

use super::pace;
use super::round::{Failure, Round};
use super::standby::{Attempt, rest_after};
use crate::worker::Now;

/// A step ends with [`Event::Done`], unless it says otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Create the standbys that are missing. Succeeds with [`Event::Prepared`].
    Prepare,
    /// Wait until the host has room for this update. The turn lasts until the rest.
    AwaitTurn { is_first_copy: bool },
    /// Close any connections, undo an open update, and connect to the home.
    Connect,
    /// Call the home for one update, and open the journals.
    Begin,
    /// Copy a round of all volumes at once.
    Copy(Round),
    /// Ask the home to freeze the writers. Ends with [`Event::Answered`].
    Freeze,
    /// Break the streams of the round that is under way, and wait for its end.
    StopRound,
    /// Tell the home that it may thaw, and wait for its answer.
    GiveUp,
    /// Wait for the answer or the round that is still out.
    Wait,
    /// Make the update count, for all volumes with one write.
    Commit { moment: Timestamp, pause: Duration },
    /// Close the connections, and bring the standbys back to their last commit, so that a promotion need not do it.
    Undo,
    /// Report the outcome, and wait. The `problem` of a failed update is for the user.
    Rest { time: Duration, problem: Option<String> },
}

#[derive(Clone, Debug)]
pub enum Event {
    Prepared { are_whole: bool },
    Done(Result<(), Failure>),
    Answered(Answer),
}

/// The home's word during an update. Each but `Frozen` ends the call.
#[derive(Clone, Debug)]
pub enum Answer {
    Frozen,
    /// The writers stood still until the home had read all volumes.
    Thawed {
        pause: Duration,
    },
    /// The home has thawed early. If a round has failed there, that round brings the reason.
    Abandoned,
    /// The freeze did not hold, or the call has broken or fallen silent.
    Failed(Failure),
}

#[derive(Clone, Debug)]
enum Phase {
    Preparing,
    AwaitingTurn,
    Connecting,
    Beginning,
    /// A live round has run `since` that time. `rounds` has the durations of the earlier ones.
    CatchingUp {
        rounds: Vec<Duration>,
        since: Duration,
    },
    /// A live round is being stopped because of this failure.
    Stopping(Failure),
    Freezing {
        moment: Timestamp,
    },
    Finishing(LastRound),
    Committing,
    Undoing(Failure),
    Resting,
}

#[derive(Clone, Debug)]
struct LastRound {
    moment: Timestamp,
    frozen_at: Duration,
    copied: Option<Result<(), Failure>>,
    verdict: Option<Answer>,
}

#[derive(Debug)]
pub struct Updates {
    every: Duration,
    phase: Phase,
    /// Start of the present attempt.
    began: Duration,
    /// Length of its freeze, once that has ended.
    pause: Option<Duration>,
    /// Number of attempts in a row that failed.
    failures: u32,
    /// True if the connections are those of an earlier update. They are kept because new ones have to compare all
    /// files by their hashes.
    has_kept_links: bool,
}

impl Answer {
    /// Returns the failure that this answer stands for where another was expected.
    fn into_failure(self) -> Failure {
        match self {
            Self::Failed(failure) => failure,
            Self::Frozen | Self::Thawed { .. } | Self::Abandoned => Failure::Broken("it gave the update up".to_owned()),
        }
    }
}

impl Updates {
    /// Also returns the first step.
    pub fn start(every: Duration, now: Now) -> (Self, Step) {
        let began = now.since_boot;
        (Self { every, phase: Phase::Preparing, began, pause: None, failures: 0, has_kept_links: false }, Step::Prepare)
    }

    /// Returns the next step.
    pub fn note(&mut self, event: Event, now: Now) -> Step {
        let (phase, step) = self.advance(event, now);
        self.phase = phase;
        step
    }

    fn advance(&mut self, event: Event, Now { wall, since_boot: now }: Now) -> (Phase, Step) {
        let live_round = |rounds| (Phase::CatchingUp { rounds, since: now }, Step::Copy(Round::Live));
        match (self.phase.clone(), event) {
            (Phase::Resting, Event::Done(_)) => {
                (self.began, self.pause) = (now, None);
                (Phase::Preparing, Step::Prepare)
            }
            (Phase::Preparing, Event::Prepared { are_whole }) => {
                (Phase::AwaitingTurn, Step::AwaitTurn { is_first_copy: !are_whole })
            }
            (Phase::AwaitingTurn, Event::Done(Ok(()))) if !self.has_kept_links => (Phase::Connecting, Step::Connect),
            (Phase::AwaitingTurn | Phase::Connecting, Event::Done(Ok(()))) => (Phase::Beginning, Step::Begin),
            (Phase::Beginning, Event::Done(Ok(()))) => live_round(Vec::new()),
            (Phase::CatchingUp { mut rounds, since }, Event::Done(Ok(()))) => {
                rounds.push(now.saturating_sub(since));
                if pace::is_another_round_useful(&rounds) {
                    return live_round(rounds);
                }
                // The freeze begins after this, so the copy is never older than it says.
                (Phase::Freezing { moment: wall }, Step::Freeze)
            }
            (Phase::CatchingUp { .. }, Event::Answered(answer)) => {
                (Phase::Stopping(answer.into_failure()), Step::StopRound)
            }
            (Phase::Freezing { moment }, Event::Answered(Answer::Frozen)) => {
                let round = LastRound { moment, frozen_at: now, copied: None, verdict: None };
                (Phase::Finishing(round), Step::Copy(Round::Last))
            }
            (Phase::Freezing { .. }, Event::Answered(answer)) => self.fail(answer.into_failure()),
            (Phase::Finishing(round), Event::Done(copied)) => {
                self.finish(LastRound { copied: Some(copied), ..round }, now)
            }
            (Phase::Finishing(round @ LastRound { verdict: None, .. }), Event::Answered(answer)) => {
                self.finish(LastRound { verdict: Some(answer), ..round }, now)
            }
            (Phase::Committing, Event::Done(Ok(()))) => self.rest(None, now),
            (Phase::Undoing(failure), Event::Done(undone)) => self.rest(Some(undone.err().unwrap_or(failure)), now),
            (Phase::Stopping(failure), Event::Done(_)) => self.fail(failure),
            (_, Event::Done(Err(failure))) => self.fail(failure),
            (phase, Event::Prepared { .. } | Event::Done(Ok(())) | Event::Answered(_)) => (phase, Step::Wait),
        }
    }

    /// An update counts only if its last round has succeeded and the home says that the freeze held.
    fn finish(&mut self, round: LastRound, now: Duration) -> (Phase, Step) {
        let failure = match (round.copied.clone(), round.verdict.clone()) {
            (Some(Ok(())), Some(Answer::Thawed { pause })) => {
                self.pause = Some(pause);
                return (Phase::Committing, Step::Commit { moment: round.moment, pause });
            }
            (Some(Err(_)), None) => return (Phase::Finishing(round), Step::GiveUp),
            (None, Some(Answer::Frozen | Answer::Failed(_))) => return (Phase::Finishing(round), Step::StopRound),
            (None, _) | (_, None) => return (Phase::Finishing(round), Step::Wait),
            (Some(Err(failure)), Some(Answer::Thawed { .. } | Answer::Abandoned)) => failure,
            (Some(_), Some(verdict)) => verdict.into_failure(),
        };
        self.pause = Some(now.saturating_sub(round.frozen_at));
        self.fail(failure)
    }

    /// Kept connections may have broken while they were idle, as when the home's daemon was restarted. New ones are
    /// tried at once, unless the writers have been frozen already.
    fn fail(&mut self, failure: Failure) -> (Phase, Step) {
        let were_links_kept = std::mem::take(&mut self.has_kept_links);
        if were_links_kept && self.pause.is_none() && matches!(failure, Failure::Broken(_)) {
            return (Phase::Connecting, Step::Connect);
        }
        (Phase::Undoing(failure), Step::Undo)
    }

    fn rest(&mut self, failure: Option<Failure>, now: Duration) -> (Phase, Step) {
        self.has_kept_links = failure.is_none();
        self.failures = if failure.is_some() { self.failures.saturating_add(1) } else { 0 };
        let took = now.saturating_sub(self.began);
        let attempt = Attempt { took, pause: self.pause.unwrap_or_default(), failures: self.failures };
        (Phase::Resting, Step::Rest { time: rest_after(attempt, self.every), problem: failure.map(Failure::into_text) })
    }
}

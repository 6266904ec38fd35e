//! Takes the steps that bring this host's copy of a replicated volume into the state that the leader has ordered.
//!
//! A small record on disk, the *note*, holds facts about the copy. The note is updated before and after each step.
//!
//! The calling loop waits for most steps to end, so it sends no report while such a step is half done. A step that may
//! hang or take long runs in the background, so that the loop can still disconnect the copy, resume its I/O, or abort.

use std::sync::Arc;
use std::time::{Duration, Instant};

use skep_agent::volumes::replication::Step;
use skep_model::data::volume::replication::CopyNote;
use tokio::task::JoinSet;

use super::attempts::Attempts;
use super::copy::LocalCopy;

/// The steps of one copy, with the notes around them.
pub(super) struct Steps {
    pub(super) copy: Arc<LocalCopy>,
    /// The durable note. It is `None` while the copy is missing.
    pub(super) note: Option<CopyNote>,
    pub(super) attempts: Attempts,
    /// The step that runs beside the loop.
    pub(super) slow: JoinSet<(Step, Result<(), String>)>,
}

pub(super) enum Next {
    Take(Step),
    /// The actor waits for a change, or at most this long.
    Rest(Option<Duration>),
    End,
}

fn is_slow(step: &Step) -> bool {
    step.uses_files() || matches!(step, Step::Reserve(_) | Step::Extend(_))
}

impl Steps {
    pub(super) fn new(copy: Arc<LocalCopy>) -> Self {
        Self { copy, note: None, attempts: Attempts::default(), slow: JoinSet::new() }
    }

    pub(super) fn is_busy(&self) -> bool {
        !self.slow.is_empty()
    }

    /// Decides whether the needed step is due. A rest lasts at most `period`.
    pub(super) fn schedule(&mut self, step: Option<Step>, period: Option<Duration>) -> Next {
        match step {
            Some(step) if is_slow(&step) && self.is_busy() => Next::Rest(period),
            Some(step) => match self.attempts.delay_of(&step, Instant::now()) {
                Some(delay) => Next::Rest(Some(period.map_or(delay, |period| period.min(delay)))),
                None => Next::Take(step),
            },
            None if self.is_busy() => Next::Rest(period),
            None => {
                self.attempts = Attempts::default();
                Next::Rest(period)
            }
        }
    }

    pub(super) async fn begin(&mut self, name: &str, step: Step) {
        if let Err(error) = self.change_note(&step, Step::note_before).await {
            return self.end(name, step, Err(error)).await;
        }
        let taking = Box::pin(self.copy.clone().take(name.to_owned(), step.clone()));
        if is_slow(&step) {
            self.slow.spawn(async move { (step, taking.await) });
        } else {
            self.end(name, step, taking.await).await;
        }
    }

    pub(super) async fn end(&mut self, name: &str, step: Step, mut outcome: Result<(), String>) {
        if outcome.is_ok() {
            outcome = self.change_note(&step, Step::note_after).await;
        }
        let may_be_gone = match step {
            Step::Delete => true,
            Step::Note(_) | Step::Attach => outcome.is_err(),
            _ => false,
        };
        if may_be_gone && self.copy.read_note().await == Ok(None) {
            (self.note, self.attempts) = (None, Attempts::default());
        }
        if !self.attempts.note(step.clone(), outcome.clone().err(), Instant::now()) {
            return;
        }
        match (outcome, &step) {
            (Ok(()), Step::Note(note)) => tracing::debug!(volume = name, ?note, "changed the note of a block copy"),
            (Ok(()), _) => tracing::info!(volume = name, ?step, "changed a block copy"),
            (Err(error), _) => tracing::warn!(volume = name, ?step, error, "cannot change a block copy"),
        }
    }

    async fn change_note(&mut self, step: &Step, change: fn(&Step, &mut CopyNote)) -> Result<(), String> {
        let Some(durable) = &mut self.note else { return Ok(()) };
        let mut new = durable.clone();
        change(step, &mut new);
        if new != *durable {
            self.copy.store_note(new.clone()).await?;
            *durable = new;
        }
        Ok(())
    }
}

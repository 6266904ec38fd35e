//! Runs the child processes of one backup job, and relays their events and signals. If the backup repository is locked,
//! the job is tried again.
//!
//! Only a few jobs may run at once, so a job first waits for a free *slot*.
//!
//! A job that freezes containers must wait until the other jobs of the same backup are ready. The job gives up its slot
//! before that wait, so that the other jobs can run. It takes a slot again only after the freeze, so containers never
//! stay frozen while their job waits for a slot.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use skep_agent::backups::Event;
use skep_backup::{Action, Child, ErrorKind, Event as ChildEvent, HookInput, Job, Outcome, Phase, Progress, Signal};
use skep_engine::Engine;
use skep_model::Timestamp;
use skep_model::data::backup::{DumpMeter, JobProgress, Target};
use skep_model::error::sentence;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Time for which a job tries again while a lock is in its way, such as that of `restic prune`.
const LOCKED_PATIENCE: Duration = Duration::from_mins(2);
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_secs(15);
pub(super) const CANCELLED: &str = "the job was cancelled";
pub(super) const UNEXPECTED: &str = "the backup's process gave an unexpected answer; report this as a fault of skep";

/// The follower's signal to a paused backup.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cue {
    Capture(Timestamp),
    Store,
}

/// Sends the events of one run to the follower.
pub(super) struct Reporter {
    pub(super) run: String,
    pub(super) events: mpsc::UnboundedSender<(String, Event)>,
}

impl Reporter {
    pub(super) fn send(&self, event: Event) {
        let _ = self.events.send((self.run.clone(), event));
    }
}

/// Fails if the volume is no longer the one that the leader wants backed up.
pub(super) type Check<'a> = &'a (dyn Fn() -> Result<(), String> + Sync);

/// The input that a process needs after its job.
pub(super) enum Input<'a> {
    Nothing,
    /// `check` runs while the writers are frozen.
    Signals {
        cues: &'a mut mpsc::UnboundedReceiver<Cue>,
        check: Check<'a>,
    },
    Hook {
        engine: &'a Engine,
        container: &'a str,
        command: &'a str,
        /// Size of the last good dump.
        last_bytes: Option<u64>,
    },
    /// An image's archive, as `docker save` writes it.
    Image {
        engine: &'a Engine,
        id: &'a str,
    },
    Parts(&'a [Vec<u8>]),
}

pub(super) enum Failure {
    /// Nothing was done, so the attempt can be repeated.
    Locked(String),
    Final(String),
}

fn cancelled() -> Failure {
    Failure::Final(CANCELLED.to_owned())
}

pub(super) struct Processes {
    pub(super) engine: Engine,
    pub(super) target: Target,
    pub(super) volume: String,
    pub(super) turns: Arc<Semaphore>,
    pub(super) reporter: Reporter,
    pub(super) cancel: CancellationToken,
    /// True if somebody waits for the job, so that its processes have the usual priority.
    pub(super) is_urgent: bool,
}

impl Processes {
    /// Returns when the action's process has ended, also if the job is cancelled.
    pub(super) async fn perform(&self, action: Action, input: Input<'_>) -> Result<Outcome, String> {
        let result = self.perform_unless_locked(action, input).await;
        result.map_err(|(Failure::Locked(reason) | Failure::Final(reason))| reason)
    }

    /// The same, but tells a lock that has stayed from any other failure.
    pub(super) async fn perform_unless_locked(&self, action: Action, mut input: Input<'_>) -> Result<Outcome, Failure> {
        let job = Job { target: self.target.clone(), action };
        let mut gives_up_at = None;
        let mut delay = FIRST_RETRY;
        loop {
            let reason = match self.attempt(&job, &mut input).await {
                Err(Failure::Locked(reason)) => reason,
                result => return result,
            };
            if Instant::now() >= *gives_up_at.get_or_insert_with(|| Instant::now() + LOCKED_PATIENCE) {
                return Err(Failure::Locked(reason));
            }
            tracing::info!(volume = self.volume, reason, "a backup job waits for a lock");
            self.cancel.run_until_cancelled(tokio::time::sleep(delay)).await.ok_or_else(cancelled)?;
            delay = LONGEST_RETRY.min(delay * 2);
        }
    }

    async fn attempt(&self, job: &Job, input: &mut Input<'_>) -> Result<Outcome, Failure> {
        let turn = self.cancel.run_until_cancelled(self.turns.acquire()).await.ok_or_else(cancelled)?;
        let (engine, is_urgent) = (self.engine.clone(), self.is_urgent);
        let on_start = move |pid| {
            if !is_urgent {
                engine.give_low_priority(pid);
            }
        };
        let mut child = Child::spawn_with(&self.engine.config().supervisor_exe, job, Box::new(on_start));
        let talk = async {
            match input {
                Input::Nothing => self.outcome(&mut child).await,
                Input::Signals { cues, check } => {
                    self.milestone(&mut child, &ChildEvent::Prepared).await?;
                    drop(turn);
                    self.pause(&mut child, cues, *check).await.map_err(Failure::into_final)
                }
                Input::Image { engine, id } => {
                    let feed = feed_image(child.hook_input(), engine, id);
                    self.fed(&mut child, feed).await
                }
                Input::Hook { engine, container, command, last_bytes } => {
                    // The command is not run for a target that cannot take its output.
                    self.opened(&mut child).await?;
                    let feed = feed_hook(child.hook_input(), engine, container, command, |meter| {
                        meter.check(&self.volume, *last_bytes)
                    });
                    self.fed(&mut child, feed).await.map_err(Failure::into_final)
                }
                Input::Parts(parts) => {
                    let feed = feed_parts(child.hook_input(), parts);
                    self.fed(&mut child, feed).await
                }
            }
        };
        let result = self.cancel.run_until_cancelled(talk).await.unwrap_or_else(|| Err(cancelled()));
        if let (Err(Failure::Final(reason)), Input::Signals { .. } | Input::Hook { .. }) = (&result, &input) {
            // The run's other jobs may be frozen, and must not wait until this process has tidied up.
            self.reporter.send(Event::Ended(self.volume.clone(), Err(reason.clone())));
        }
        child.cancel().await;
        result
    }

    /// Leads a prepared backup through the freeze to its end.
    async fn pause(
        &self,
        child: &mut Child,
        cues: &mut mpsc::UnboundedReceiver<Cue>,
        check: Check<'_>,
    ) -> Result<Outcome, Failure> {
        self.reporter.send(Event::Prepared(self.volume.clone()));
        let Some(Cue::Capture(moment)) = self.while_waiting(child, cues.recv()).await? else {
            return Err(Failure::Final(CANCELLED.to_owned()));
        };
        child.signal(Signal::Frozen { moment });
        self.milestone(child, &ChildEvent::Captured).await?;
        check().map_err(Failure::Final)?;
        self.reporter.send(Event::Captured(self.volume.clone()));
        let Some(Cue::Store) = self.while_waiting(child, cues.recv()).await? else {
            return Err(Failure::Final(CANCELLED.to_owned()));
        };
        let _turn = self.while_waiting(child, self.turns.acquire()).await?;
        child.signal(Signal::Thawed);
        self.outcome(child).await
    }

    async fn fed(&self, child: &mut Child, feed: impl Future<Output = Result<(), String>>) -> Result<Outcome, Failure> {
        tokio::select! {
            outcome = self.outcome(child) => outcome,
            Err(reason) = feed => Err(Failure::Final(reason)),
        }
    }

    /// Returns the result of `wait`, unless the process fails first.
    async fn while_waiting<T>(&self, child: &mut Child, wait: impl Future<Output = T>) -> Result<T, Failure> {
        tokio::select! {
            biased;
            value = wait => Ok(value),
            event = self.next(child) => Err(Failure::of(event)),
        }
    }

    /// Waits until the process has opened and locked its repository.
    async fn opened(&self, child: &mut Child) -> Result<(), Failure> {
        loop {
            match child.next().await {
                ChildEvent::Progress(Progress { phase: Phase::Opening, .. }) => {}
                ChildEvent::Progress(_) => return Ok(()),
                other => return Err(Failure::of(other)),
            }
        }
    }

    async fn milestone(&self, child: &mut Child, expected: &ChildEvent) -> Result<(), Failure> {
        let event = self.next(child).await;
        if event == *expected { Ok(()) } else { Err(Failure::of(event)) }
    }

    async fn outcome(&self, child: &mut Child) -> Result<Outcome, Failure> {
        match self.next(child).await {
            ChildEvent::Done(outcome) => Ok(outcome),
            other => Err(Failure::of(other)),
        }
    }

    /// Reports the progress, and returns the first other event.
    async fn next(&self, child: &mut Child) -> ChildEvent {
        loop {
            match child.next().await {
                ChildEvent::Progress(Progress { files, bytes, total_bytes, awaits_target, .. }) => {
                    self.reporter.send(Event::Progress(
                        self.volume.clone(),
                        JobProgress { files, bytes, total_bytes, awaits_target },
                    ));
                }
                other => return other,
            }
        }
    }
}

impl Failure {
    /// Returns the failure for an event other than the expected one.
    fn of(event: ChildEvent) -> Self {
        match event {
            ChildEvent::Failed(error) if error.kind == ErrorKind::Locked => Self::Locked(error.message),
            ChildEvent::Failed(error) => Self::Final(error.message),
            _ => Self::Final(UNEXPECTED.to_owned()),
        }
    }

    fn into_final(self) -> Self {
        let (Self::Locked(reason) | Self::Final(reason)) = self;
        Self::Final(reason)
    }
}

/// Runs the hook into the process. If that takes no more input, it has ended, and its last event has the reason.
async fn feed_hook(
    input: HookInput,
    engine: &Engine,
    container: &str,
    command: &str,
    check: impl FnOnce(DumpMeter) -> Result<(), String>,
) -> Result<(), String> {
    let mut meter = DumpMeter::default();
    let started = engine.start_hook(container, command).await;
    let mut hook = started.map_err(|error| format!("cannot start the hook: {}", sentence(&error)))?;
    while let Some(chunk) = hook.next_chunk().await.map_err(|error| sentence(&error))? {
        meter.add(&chunk);
        if !input.write(&chunk).await {
            return Ok(());
        }
    }
    check(meter)?;
    input.end(0).await;
    Ok(())
}

async fn feed_image(input: HookInput, engine: &Engine, id: &str) -> Result<(), String> {
    let mut archive = engine.images().save(&[id.to_owned()]).await.map_err(|error| error.sentence())?;
    while let Some(part) = archive.next().await {
        if !input.write(&part.map_err(|error| format!("cannot read the image: {error}"))?).await {
            return Ok(());
        }
    }
    input.end(0).await;
    Ok(())
}

async fn feed_parts(input: HookInput, parts: &[Vec<u8>]) -> Result<(), String> {
    for part in parts {
        if !input.write(part).await {
            return Ok(());
        }
    }
    input.end(0).await;
    Ok(())
}

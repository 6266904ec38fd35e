//! The loop that runs backup and restore jobs on this host when the leader tells it to. It takes the steps that
//! `agent::backups` decides on, and reports the state of each job.
//!
//! A backup may freeze the containers that write to a volume. They stay frozen while the leader waits for a job's
//! state, so the loop must never block. Each job and each freeze therefore runs in its own tokio task.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skep_agent::backups::{Event, Jobs, Orders, Step};
use skep_engine::Engine;
use skep_model::Timestamp;
use skep_model::data::backup::{Job, JobState, RunOrder, volume_of};
use skep_model::error::sentence;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::commands::SharedCommands;
use super::local::LocalSnapshots;
use super::process::{Cue, Processes, Reporter};
use super::work::Work;
use crate::hostname::Hostname;
use crate::member::Member;

/// The way to a job's task. Dropping it cancels the job.
struct Running {
    cues: mpsc::UnboundedSender<Cue>,
    _cancels: DropGuard,
}

pub(super) struct Follower {
    member: Arc<Member>,
    engine: Engine,
    hostname: Hostname,
    turns: Arc<Semaphore>,
    local: Arc<LocalSnapshots>,
    jobs: Jobs,
    commands: Arc<SharedCommands>,
    /// The jobs that have not ended, by run and volume.
    running: BTreeMap<(String, String), Running>,
    /// Dropping a run's entry ends its freeze.
    freezes: BTreeMap<String, DropGuard>,
    /// Events with the name of their run. A job sends about four a second.
    events: mpsc::UnboundedReceiver<(String, Event)>,
    event_sender: mpsc::UnboundedSender<(String, Event)>,
}

impl Follower {
    pub(super) fn new(
        member: Arc<Member>,
        engine: Engine,
        hostname: Hostname,
        turns: Arc<Semaphore>,
        local: Arc<LocalSnapshots>,
    ) -> Self {
        let (event_sender, events) = mpsc::unbounded_channel();
        Self {
            member,
            engine,
            hostname,
            turns,
            local,
            jobs: Jobs::default(),
            commands: Arc::default(),
            running: BTreeMap::new(),
            freezes: BTreeMap::new(),
            events,
            event_sender,
        }
    }

    pub(super) async fn run(mut self) {
        let began = Instant::now();
        let mut assignments = self.member.assignments();
        let mut orders = Orders::new();
        assignments.mark_changed();
        loop {
            let wakes_at = self.jobs.wakes_at();
            tokio::select! {
                biased;
                Ok(()) = assignments.changed() => {
                    let assignments = assignments.borrow_and_update();
                    if let Some(fresh) = assignments.as_ref().filter(|assignments| assignments.fresh)
                        && fresh.set.runs != orders
                    {
                        orders.clone_from(&fresh.set.runs);
                    }
                }
                Some((run, event)) = self.events.recv() => self.note(run, event, began.elapsed()),
                () = tokio::time::sleep_until(began + wakes_at.unwrap_or_default()), if wakes_at.is_some() => {}
            }
            while let Some((run, step)) = self.jobs.next_step(&orders, began.elapsed()) {
                self.take(step, orders.get(&run), run);
            }
            if let Some(states) = self.jobs.report(began.elapsed()) {
                self.member.job_states().send_replace(states);
            }
        }
    }

    fn note(&mut self, run: String, event: Event, now: Duration) {
        match &event {
            Event::Ended(volume, result) => match (self.running.remove(&(run.clone(), volume.clone())), result) {
                (None, _) => return,
                (Some(_), Ok(_)) => tracing::info!(run, volume, "a backup job is done"),
                (Some(_), Err(error)) => self.log_failure(&run, volume, error),
            },
            Event::Frozen(Err(_)) | Event::Thawed(Err(_)) => drop(self.freezes.remove(&run)),
            Event::Thawed(Ok(pause)) => tracing::info!(run, ?pause, "paused tasks for a backup"),
            Event::Progress(..) | Event::Prepared(_) | Event::Frozen(Ok(())) | Event::Captured(_) => {}
        }
        self.jobs.note(&run, event, now);
    }

    /// The error may quote a hook, which has run in one of this host's tasks.
    fn log_failure(&self, run: &str, volume: &str, error: &str) {
        let mut error = error.to_owned();
        if let Some(assignments) = &*self.member.assignments().borrow() {
            assignments.set.mask().apply(&mut error);
        }
        tracing::warn!(run, volume, error, "a backup job failed");
    }

    fn take(&mut self, step: Step, order: Option<&RunOrder>, run: String) {
        tracing::debug!(run, ?step, "next step of a backup run");
        match step {
            Step::Begin(volume) => self.start(run, volume, order, crate::clock::now()),
            Step::Release { volume, moment } => self.start(run, volume, order, moment),
            Step::Freeze { volumes, max_pause } => {
                let folder = |volume: &String| match &order?.jobs.get(volume)?.job {
                    Job::Save { details, .. } => details.folder.as_ref(),
                    _ => None,
                };
                let of_folders =
                    volumes.iter().filter_map(folder).flat_map(|folder| self.engine.names_of_folder(folder));
                let volumes = of_folders.chain(volumes.iter().map(|name| volume_of(name).to_owned())).collect();
                let thaw = CancellationToken::new();
                tokio::spawn(freeze(self.engine.clone(), volumes, max_pause, thaw.clone(), self.reporter(&run)));
                self.freezes.insert(run, thaw.drop_guard());
            }
            Step::Thaw => drop(self.freezes.remove(&run)),
            Step::Capture { volume, moment } => self.cue(run, volume, Cue::Capture(moment)),
            Step::Store(volume) => self.cue(run, volume, Cue::Store),
            Step::Cancel(volume) => {
                match self.jobs.states().get(&run).and_then(|states| states.get(&volume)) {
                    Some(JobState::Failed(error)) => self.log_failure(&run, &volume, error),
                    _ => tracing::info!(run, volume, "the leader has withdrawn a backup job"),
                }
                self.running.remove(&(run, volume));
            }
        }
    }

    fn start(&mut self, run: String, volume: String, order: Option<&RunOrder>, moment: Timestamp) {
        let Some((order, ordered)) = order.and_then(|order| Some((order, order.jobs.get(&volume)?))) else { return };
        let cancel = CancellationToken::new();
        let (cues, cue_receiver) = mpsc::unbounded_channel();
        let work = Work {
            processes: Processes {
                engine: self.engine.clone(),
                target: if order.is_local { self.local.target(&volume) } else { order.target.clone() },
                volume: volume.clone(),
                turns: self.turns.clone(),
                reporter: self.reporter(&run),
                cancel: cancel.clone(),
                is_urgent: order.is_local
                    || matches!(ordered.job, Job::Restore { .. } | Job::RestorePath { .. } | Job::RestoreImages(_)),
            },
            member: Arc::downgrade(&self.member),
            engine: self.engine.clone(),
            hostname: self.hostname.get(),
            order: ordered.clone(),
            commands: self.commands.clone(),
            local: order.is_local.then(|| self.local.clone()),
            moment,
        };
        // A cancelled job outlives the loop until its process has ended, so that its files are removed after that.
        tokio::spawn(Box::pin(work.run(cue_receiver)));
        self.running.insert((run, volume), Running { cues, _cancels: cancel.drop_guard() });
    }

    /// A job that has ended ignores the cue.
    fn cue(&self, run: String, volume: String, cue: Cue) {
        if let Some(running) = self.running.get(&(run, volume)) {
            let _ = running.cues.send(cue);
        }
    }

    fn reporter(&self, run: &str) -> Reporter {
        Reporter { run: run.to_owned(), events: self.event_sender.clone() }
    }
}

/// Keeps the writers of the volumes frozen until `thaw` is cancelled.
async fn freeze(engine: Engine, volumes: Vec<String>, max_pause: Duration, thaw: CancellationToken, to: Reporter) {
    let Some(frozen) = thaw.run_until_cancelled(engine.freeze(volumes.into_iter().collect(), max_pause)).await else {
        return;
    };
    let frozen = match frozen {
        Ok(frozen) => frozen,
        Err(error) => return to.send(Event::Frozen(Err(sentence(&error)))),
    };
    to.send(Event::Frozen(Ok(())));
    let thawed = match thaw.run_until_cancelled(frozen.failed()).await {
        Some(error) => Err(error),
        None => frozen.thaw().await,
    };
    to.send(Event::Thawed(thawed.map_err(|error| sentence(&error))));
}

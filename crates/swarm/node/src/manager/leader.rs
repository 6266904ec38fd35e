//! Leadership as one value: created when this manager is elected, and dropped, with all its tasks and timers, when it
//! no longer leads. [`skep_control::Writer`] decides what to write; this module writes it.

use std::sync::Arc;

use futures_util::FutureExt;
use skep_consensus::{Consensus, Notice, ProposeError};
use skep_control::large_swarm::is_large;
use skep_control::{Ctx, Step, Writer};
use skep_store::Batch;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::dispatcher::{Dispatcher, DispatcherTask, Input};
use super::roles::{self, Roster};
use super::{ManagerConfig, migration, root};
use crate::audit::AuditLog;
use crate::clock::{SteadyClock, now};
use crate::runtimes::computing;

/// Capacity for reports and node changes that wait for the log. Senders wait when it is full.
const INBOX: usize = 32_768;

pub(super) struct Leader {
    pub(super) dispatcher: Dispatcher,
    cancel: CancellationToken,
    tasks: TaskTracker,
}

impl Leader {
    pub(super) fn start(consensus: Consensus, roster: Arc<Roster>, term: u64, config: &ManagerConfig) -> Self {
        let (timing, gossip) = (config.timing, config.gossip.clone());
        let (cancel, tasks) = (CancellationToken::new(), TaskTracker::new());
        let (inbox, inputs) = mpsc::channel(INBOX);
        let (dispatcher, task): (Dispatcher, DispatcherTask) = Dispatcher::new();
        tasks.spawn(task.run(consensus.clone(), inbox, timing, gossip, roster.formats(), cancel.clone()));
        let audit = config.audit.clone();
        let mut writer =
            Loop { consensus: consensus.clone(), term, writer: Writer::new(term), clock: SteadyClock::new(), audit };
        let decide = cancel.clone().run_until_cancelled_owned(async move { writer.run(inputs).await });
        tasks.spawn_on(decide, &config.runtimes.main);
        if let Some(proxy) = config.proxy.clone() {
            let keep = crate::proxy::certificates::run(consensus.clone(), term, proxy).boxed();
            tasks.spawn_on(cancel.clone().run_until_cancelled_owned(keep), &config.runtimes.main);
        }
        tasks.spawn(cancel.clone().run_until_cancelled_owned(migration::run(consensus.clone(), term)));
        tasks.spawn(root::run(consensus, term, cancel.clone()));
        tasks.spawn(roles::run(roster, term, cancel.clone()));
        tasks.close();
        Self { dispatcher, cancel, tasks }
    }

    pub(super) async fn stop(self) {
        self.cancel.cancel();
        self.tasks.wait().await;
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

/// Drives [`Writer`].
struct Loop {
    consensus: Consensus,
    term: u64,
    writer: Writer<oneshot::Sender<()>>,
    clock: SteadyClock,
    audit: AuditLog,
}

impl Loop {
    /// Runs until leadership is over.
    async fn run(&mut self, mut inputs: mpsc::Receiver<Input>) {
        let mut events = self.consensus.events();
        loop {
            while let Ok(input) = inputs.try_recv() {
                self.writer.input(input);
            }
            while let Some(Some(notice)) = events.next().now_or_never() {
                self.note(&notice);
            }
            match self.next() {
                Some(Step::Write(batch)) => {
                    let Some(applied) = self.write(batch).await else { return };
                    let written = self.writer.wrote(applied, now());
                    written.done.into_iter().for_each(|waits| _ = waits.send(()));
                    if !written.pause.is_zero() {
                        tokio::time::sleep(written.pause).await;
                    }
                }
                Some(Step::Wait(rest)) => tokio::select! {
                    input = inputs.recv() => match input {
                        Some(input) => self.writer.input(input),
                        None => return,
                    },
                    notice = events.next() => match notice {
                        Some(notice) => self.note(&notice),
                        None => return,
                    },
                    () = tokio::time::sleep(rest) => self.writer.due(),
                },
                None => return,
            }
        }
    }

    fn note(&mut self, notice: &Notice) {
        match notice {
            Notice::Applied { events, .. } => self.writer.note(events),
            Notice::Resync { .. } => self.writer.note_all(),
        }
    }

    fn next(&mut self) -> Option<Step> {
        let view = self.consensus.view();
        let (now, steady_since) = self.clock.read();
        let mut decide = || self.writer.next(&view, &mut Ctx { now, steady_since, ids: &mut rand::random::<u128> });
        if is_large(&view) { computing(decide) } else { decide() }
    }

    /// Returns whether the batch was applied, or `None` if leadership is over or about to be.
    async fn write(&self, mut batch: Batch) -> Option<bool> {
        let Ok(lines) = skep_access::guard_rollbacks(&self.consensus.view(), &mut batch) else { return Some(false) };
        match self.consensus.propose_as_leader(self.term, batch).await {
            Ok(applied) => {
                self.audit.record(applied.index, &lines);
                Some(true)
            }
            Err(ProposeError::Refused(refused)) => {
                tracing::debug!(reason = %refused, "batch refused");
                Some(false)
            }
            Err(ProposeError::TooLarge { bytes, limit }) => {
                tracing::error!(bytes, limit, "batch exceeds the size limit of a log entry");
                Some(false)
            }
            Err(ProposeError::Interrupted { .. }) => Some(false),
            Err(error) => {
                tracing::debug!(%error, "leadership is over");
                None
            }
        }
    }
}

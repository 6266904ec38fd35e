//! The leader's write loop: commits to the Raft log the batches of changes that [`skep_control::Writer`] decides on.

use futures_util::FutureExt;
use skep_consensus::{Consensus, Notice, ProposeError};
use skep_control::large_swarm::is_large;
use skep_control::{Ctx, Fault, Step, Writer};
use skep_store::Batch;
use tokio::sync::{mpsc, oneshot};

use super::dispatcher::Input;
use crate::audit::AuditLog;
use crate::clock::{SteadyClock, now};
use crate::loops::LoopHandle;
use crate::runtimes::computing;

pub(super) struct WriterTask {
    consensus: Consensus,
    term: u64,
    writer: Writer<oneshot::Sender<()>>,
    clock: SteadyClock,
    audit: AuditLog,
    handle: LoopHandle,
}

impl WriterTask {
    pub(super) fn new(consensus: Consensus, term: u64, audit: AuditLog, handle: LoopHandle) -> Self {
        Self { consensus, term, writer: Writer::new(term), clock: SteadyClock::default(), audit, handle }
    }

    /// Runs until leadership is over. `is_restart` says that another writer has run in this tenure.
    pub(super) async fn run(mut self, mut inputs: mpsc::Receiver<Input>, is_restart: bool) {
        let mut events = self.consensus.events();
        // The last batch of that writer may still be on its way. An empty one after it brings it into the view.
        while is_restart && self.write(Batch::new(now(), Vec::new())).await == Some(false) {}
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
        let step = if is_large(&view) { computing(decide) } else { decide() };
        for fault in self.writer.take_faults() {
            match fault {
                Fault::Panic { .. } => self.handle.panicked(&fault.to_string()),
                Fault::Refused { .. } => self.handle.failed(&fault.to_string()),
            };
        }
        if !self.writer.is_behind() {
            self.handle.succeeded();
        }
        step
    }

    /// Returns whether the batch was applied, or `None` if leadership is over or about to be.
    async fn write(&self, mut batch: Batch) -> Option<bool> {
        let refused = |reason: &dyn std::fmt::Display| {
            self.handle.failed(&format!("a batch was refused: {reason}"));
            Some(false)
        };
        let lines = match skep_access::guard_rollbacks(&self.consensus.view(), &mut batch) {
            Ok(lines) => lines,
            Err(denied) => return refused(&crate::denial::node_error(denied)),
        };
        match self.consensus.propose_as_leader(self.term, batch).await {
            Ok(applied) => {
                self.audit.record(applied.index, &lines);
                Some(true)
            }
            Err(ProposeError::Refused(reason)) => refused(&reason),
            Err(error @ (ProposeError::TooLarge { .. } | ProposeError::Interrupted { .. })) => refused(&error),
            Err(error) => {
                tracing::debug!(%error, "leadership is over");
                None
            }
        }
    }
}

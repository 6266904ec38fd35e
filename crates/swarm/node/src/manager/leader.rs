//! `Leader`, the value that owns all of the leader's tokio tasks and timers. It is created when this manager is
//! elected, and dropped when the manager no longer leads.
//!
//! Crates that depend on this crate add their own loops through [`Loops`](crate::loops::Loops). Those loops start and
//! stop together with the `Leader`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use skep_consensus::Consensus;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::dispatcher::Dispatcher;
use super::roles::{self, Roster};
use super::writer::WriterTask;
use super::{ManagerConfig, conversion, root};
use crate::loops::{LoopHandle, LoopSpec, MakeLoop, Tenure};
use crate::proxy::certificates;

/// Capacity for reports and node changes that wait for the log. Senders wait when it is full.
const INBOX: usize = 32_768;

/// Creates a [`Leader`] on election and drops it when this manager no longer leads.
pub(super) async fn lead(
    consensus: Consensus,
    roster: Arc<Roster>,
    config: ManagerConfig,
    dispatcher: watch::Sender<Option<Dispatcher>>,
    cancel: CancellationToken,
) {
    let mut leadership = consensus.leadership();
    let mut leading: Option<((u64, u64), Leader)> = None;
    loop {
        let tenure = leadership.borrow_and_update().current_tenure();
        if leading.as_ref().map(|(tenure, _)| *tenure) != tenure {
            if let Some(((term, _), leader)) = leading.take() {
                tracing::info!(term, "leadership ended");
                leader.stop().await;
            }
            if let Some(tenure @ (term, _)) = tenure {
                tracing::info!(term, "leading");
                leading = Some((tenure, Leader::start(&consensus, &roster, term, &config, &dispatcher)));
            }
        }
        tokio::select! {
            () = cancel.cancelled() => break,
            changed = leadership.changed() => if changed.is_err() { break },
        }
    }
    if let Some((_, leader)) = leading {
        leader.stop().await;
    }
}

struct Leader {
    core: Core,
    tasks: TaskTracker,
}

impl Leader {
    fn start(
        consensus: &Consensus,
        roster: &Arc<Roster>,
        term: u64,
        config: &ManagerConfig,
        dispatcher: &watch::Sender<Option<Dispatcher>>,
    ) -> Self {
        let tenure = Tenure { consensus: consensus.clone(), term, is_over: CancellationToken::new() };
        config.loops.set_tenure(Some(tenure.clone()));
        let core = Core { tenure, roster: roster.clone(), config: config.clone(), dispatcher: dispatcher.clone() };
        let leader = Self { core, tasks: TaskTracker::new() };
        leader.tasks.spawn(leader.core.clone().run());
        if let Some(proxy) = &config.proxy {
            leader.drive(certificates::LOOP, certificates::make(consensus, term, proxy), &config.runtimes.main);
        }
        leader.drive(conversion::LOOP, conversion::make(consensus, term), &Handle::current());
        leader.drive(root::LOOP, root::make(consensus, term), &Handle::current());
        leader.drive(roles::LOOP, roles::make(roster, term), &Handle::current());
        leader.tasks.close();
        leader
    }

    fn drive(&self, spec: LoopSpec, make: MakeLoop, runtime: &Handle) {
        let (loops, tenure) = (self.core.config.loops.clone(), self.core.tenure.clone());
        self.tasks.spawn_on(async move { loops.drive_in(tenure, spec, &make).await }, runtime);
    }

    async fn stop(self) {
        let tasks = self.tasks.clone();
        drop(self);
        tasks.wait().await;
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.core.tenure.is_over.cancel();
        self.core.dispatcher.send_replace(None);
        self.core.config.loops.set_tenure(None);
    }
}

/// The dispatcher and the writer. Each holds a part of the nodes' reports, so after a panic of one both start again,
/// and the nodes open new sessions as with a new leader.
#[derive(Clone)]
struct Core {
    tenure: Tenure,
    roster: Arc<Roster>,
    config: ManagerConfig,
    dispatcher: watch::Sender<Option<Dispatcher>>,
}

impl Core {
    async fn run(self) {
        let mut is_restart = false;
        while let Some(pause) = self.run_once(is_restart).await {
            if self.tenure.is_over.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
                return;
            }
            is_restart = true;
        }
    }

    /// Returns the pause before the next start if one of the two has panicked.
    async fn run_once(&self, is_restart: bool) -> Option<Duration> {
        let Self { tenure: Tenure { consensus, term, is_over }, config, .. } = self;
        let cancel = is_over.child_token();
        let (inbox, inputs) = mpsc::channel(INBOX);
        let (dispatcher, task) = Dispatcher::new(config.loops.handle("dispatcher"));
        self.dispatcher.send_replace(Some(dispatcher));
        let (timing, gossip, formats) = (config.timing, config.gossip.clone(), self.roster.formats());
        let dispatch = task.run(consensus.clone(), inbox, timing, gossip, formats, cancel.clone());
        let dispatch = watched(config.loops.handle("dispatcher"), dispatch.boxed(), cancel.clone());

        let writer = WriterTask::new(consensus.clone(), *term, config.audit.clone(), config.loops.handle("decisions"));
        let write = cancel.clone().run_until_cancelled_owned(writer.run(inputs, is_restart)).map(drop);
        let write = config.runtimes.main.spawn(watched(config.loops.handle("decisions"), write.boxed(), cancel));

        let (dispatched, written) = tokio::join!(dispatch, write);
        self.dispatcher.send_replace(None);
        dispatched.max(written.ok().flatten())
    }
}

/// Runs one of the two, and ends the other if it panics.
async fn watched(handle: LoopHandle, work: BoxFuture<'static, ()>, cancel: CancellationToken) -> Option<Duration> {
    handle.run_once(work).await.inspect_err(|_| cancel.cancel()).err()
}

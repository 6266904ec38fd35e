//! Manages this host's copies of replicated volumes, which DRBD mirrors between two hosts (ADR 0054).
//! `agent::volumes::replication` decides the steps.
//!
//! This file starts one loop (`actor`) for each copy. The loop reads the copy's state (`copy`), changes that state
//! (`steps`), and backs off after failures (`attempts`). It also converts a volume between a folder and a block device
//! (`conversion`). `support` checks whether this host can run DRBD. The results are collected in `report`, which the
//! main volume loop (`keeper`) sends to the leader.

mod actor;
mod attempts;
mod conversion;
mod copy;
mod departure;
mod report;
mod steps;
mod support;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use skep_drbd::Replicas;
use skep_engine::Engine;
use skep_os::{blocking, in_background};
use tokio::sync::{Semaphore, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use self::actor::ActorContext;
use self::conversion::Converter;
pub(super) use self::report::Report;
use super::fetch::ROUNDS_AT_ONCE;
use super::orders::{FreshOrders, Orders};
use crate::agent_loop::EngineExecutor;
use crate::member::Member;

/// The kernel's state is read at this period while it has a device.
const KERNEL_PERIOD: Duration = Duration::from_millis(250);
/// A disk that hangs holds up the host's first report for this long.
const DISK_AWAITED: Duration = Duration::from_secs(10);
/// Delay after an actor has panicked.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Follows the member's orders until it stops.
pub(super) fn keep(member: &Arc<Member>, executor: Arc<EngineExecutor>, replicas: Replicas) -> watch::Receiver<Report> {
    let (report, reports) = watch::channel(Report::default());
    let (kernel, kernel_changes) = watch::channel(String::new());
    member.spawn(support::follow(member.clone(), report.clone()));
    member.spawn(watch_kernel(reports.clone(), kernel));
    let context = ActorContext {
        engine: executor.engine.clone(),
        replicas,
        orders: FreshOrders(member.assignments()),
        kernel_changes,
        report,
        converter: Converter { member: member.clone(), executor, turns: Arc::new(Semaphore::new(ROUNDS_AT_ONCE)) },
    };
    member.spawn(Actors { context, by_key: BTreeMap::new(), tasks: JoinSet::new() }.run());
    reports
}

/// Takes the copies of a host that has left its swarm out of the engine and the kernel. Their files stay.
pub(super) async fn take_down(engine: Engine, replicas: Replicas) {
    let keys = keys_in_use(&engine, &replicas).await;
    let copies = keys.into_iter().map(|key| departure::leave(engine.clone(), replicas.clone(), key));
    JoinSet::from_iter(copies).join_all().await;
}

fn or_none(keys: skep_drbd::Result<Vec<String>>) -> Vec<String> {
    keys.inspect_err(|error| tracing::warn!(%error, "cannot list the copies of replicated volumes")).unwrap_or_default()
}

/// Lists the copies that the kernel or the engine may have.
async fn keys_in_use(engine: &Engine, replicas: &Replicas) -> BTreeSet<String> {
    let (store, replicas) = (engine.volumes().clone(), replicas.clone());
    blocking(move || {
        let offered = store.device_offers().into_iter().map(|(_, key)| key);
        offered.chain(or_none(replicas.attached_keys())).collect()
    })
    .await
}

async fn watch_kernel(mut reports: watch::Receiver<Report>, kernel: watch::Sender<String>) {
    let mut ticks = interval(KERNEL_PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while reports.wait_for(Report::has_device).await.is_ok() {
        ticks.tick().await;
        let summary = skep_drbd::summary();
        if summary != *kernel.borrow() {
            kernel.send_replace(summary);
        }
    }
}

struct Actors {
    context: ActorContext,
    by_key: BTreeMap<String, AbortHandle>,
    tasks: JoinSet<()>,
}

impl Actors {
    async fn run(mut self) {
        self.find_all().await;
        let mut fresh = self.context.orders.clone();
        let mut search = JoinSet::new();
        let mut orders = None;
        loop {
            tokio::select! {
                () = fresh.differ_from(orders.as_ref()) => {
                    orders = fresh.all();
                    // The disk of the copies may have been mounted meanwhile.
                    if search.is_empty() {
                        search.spawn(stored_keys(self.context.replicas.clone()));
                    }
                }
                Some(keys) = search.join_next() => self.start(keys.unwrap_or_default()),
                Some(ended) = self.tasks.join_next() => if ended.is_err() {
                    sleep(RESTART_DELAY).await;
                },
            }
            let ordered = orders.iter().flat_map(Orders::values).filter_map(|order| order.replication.copy.as_ref());
            self.start(ordered.map(|copy| copy.key.clone()));
        }
    }

    /// The leader would separate a pair whose copy is missing in the daemon's first report.
    async fn find_all(&mut self) {
        let in_use = keys_in_use(&self.context.engine, &self.context.replicas).await;
        self.start(in_use);
        let report = self.context.report.clone();
        let read_disk = async {
            let stored = stored_keys(self.context.replicas.clone()).await;
            self.start(stored);
            let _ = report.subscribe().wait_for(|report| report.unread.is_empty()).await;
        };
        if timeout(DISK_AWAITED, read_disk).await.is_err() {
            tracing::warn!("the disk with the copies of replicated volumes does not answer");
        }
        report.send_modify(|report| report.has_all_copies = true);
    }

    fn start(&mut self, keys: impl IntoIterator<Item = String>) {
        self.by_key.retain(|_, actor| !actor.is_finished());
        for key in keys {
            self.by_key.entry(key).or_insert_with_key(|key| {
                self.context.report.send_modify(|report| _ = report.unread.insert(key.clone()));
                self.tasks.spawn(Box::pin(actor::run(self.context.clone(), key.clone())))
            });
        }
    }
}

async fn stored_keys(replicas: Replicas) -> Vec<String> {
    in_background("list-copies", move || or_none(replicas.stored_keys())).await.unwrap_or_default()
}

//! Configures this host's networks and reverse proxy from the assignments that the leader sends, and saves the
//! assignments to disk.
//!
//! Changes that arrive while a configuration is being applied are collected, and then applied together.

use std::sync::Arc;
use std::time::Duration;

use skep_agent::dataplane::{PlanCache, next_plan};
use skep_model::NodeId;
use skep_model::worker::assignment::AssignmentSet;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::executor::Executor;
use super::plan_journal::{self, PlanJournal};
use super::session::{Assignments, InForce};
use crate::state::StateFiles;

/// Pause that joins a burst of changes into one write to disk. During a longer burst, [`SAVE_PERIOD`] separates the
/// writes.
const SAVE_PAUSE: Duration = Duration::from_millis(500);
const SAVE_PERIOD: Duration = Duration::from_secs(2);

/// Delay before a plan that could not be applied is retried.
const RETRY: Duration = Duration::from_secs(1);

/// Loads the assignments that apply until a manager answers, and removes a plan journal that does not belong to them.
pub(crate) fn saved_assignments(files: &StateFiles, executor: &dyn Executor) -> Option<Assignments> {
    let saved = files.load_assignments();
    if let Some(path) = executor.plan_journal().filter(|_| !saved.has_journal) {
        plan_journal::remove(&path);
    }
    saved.facts.0.map(|facts| Assignments { facts, set: Arc::new(saved.set), fresh: false, word: None })
}

pub(crate) async fn run(
    node_id: NodeId,
    executor: Arc<dyn Executor>,
    files: StateFiles,
    mut assignments: watch::Receiver<Option<Assignments>>,
    in_force: watch::Sender<InForce>,
    cancel: CancellationToken,
) {
    let saver = save(files, assignments.clone(), cancel.clone());
    let applier = async {
        let mut applied = None;
        let mut cache = PlanCache::default();
        // An earlier daemon may have left a proxy.
        let mut had_routes = true;
        let mut is_routed = true;
        let mut journal = executor.plan_journal().map(PlanJournal::new);
        let mut inherited = applied_by_earlier_daemon(&*executor).await;
        loop {
            let current = assignments.borrow_and_update().clone();
            if let Some(current) = current {
                inherited = inherited.filter(|_| !current.fresh);
                let source = inherited.as_ref().unwrap_or(&current);
                let plan = next_plan(&source.set, &node_id, source.facts.data_path_port, &mut cache);
                let plan = Arc::new(plan);
                if applied.as_ref() != Some(&plan) {
                    journal = record(journal, source).await;
                    applied = executor.apply(&plan).await.then_some(plan);
                }
                // A swarm without routes does not pay for the thread.
                let has_routes = crate::proxy::has_routes(&current.set);
                if let Some(proxy) = executor.proxy().filter(|_| had_routes || has_routes) {
                    let set = without_ended_containers(&current.set, &*executor);
                    let (node_id, is_fresh) = (node_id.clone(), current.fresh);
                    is_routed = skep_os::blocking(move || proxy.apply(&set, &node_id, is_fresh)).await;
                    had_routes = has_routes || !is_fresh;
                }
                if applied.is_some() && is_routed {
                    in_force.send_replace(current.word);
                }
            }
            tokio::select! {
                () = cancel.cancelled() => return,
                changed = assignments.changed() => if changed.is_err() { return },
                () = executor.routed_containers_changed(), if had_routes => {}
                () = tokio::time::sleep(RETRY), if applied.is_none() || !is_routed => {}
            }
        }
    };
    tokio::join!(saver, applier);
    if let Some(proxy) = executor.proxy() {
        skep_os::blocking(move || proxy.detach()).await;
    }
}

async fn applied_by_earlier_daemon(executor: &dyn Executor) -> Option<Assignments> {
    let path = executor.plan_journal()?;
    let (facts, set) = skep_os::blocking(move || plan_journal::read(&path)).await?;
    Some(Assignments { facts, set: Arc::new(set), fresh: false, word: None })
}

/// Lends the journal to a thread that may block.
async fn record(journal: Option<PlanJournal>, assignments: &Assignments) -> Option<PlanJournal> {
    let (mut journal, assignments) = (journal?, assignments.clone());
    skep_os::blocking(move || {
        journal.record(&assignments.facts, &assignments.set);
        Some(journal)
    })
    .await
}

/// Removes the routes of containers that no longer have their address. Another one may get it before the leader knows.
fn without_ended_containers(set: &Arc<AssignmentSet>, executor: &dyn Executor) -> Arc<AssignmentSet> {
    if set.routed.values().all(|routed| routed.container.is_none()) {
        return set.clone();
    }
    let present = executor.routed_containers();
    let mut set = AssignmentSet::clone(set);
    set.routed.retain(|_, routed| {
        routed.container.is_none_or(|target| {
            let mut named = present.iter().filter(|container| routed.aliases.contains(&container.name));
            named.any(|container| container.addresses.values().any(|address| *address == target.address))
        })
    });
    Arc::new(set)
}

async fn save(files: StateFiles, mut assignments: watch::Receiver<Option<Assignments>>, cancel: CancellationToken) {
    let mut next = Instant::now();
    loop {
        tokio::select! {
            () = cancel.cancelled() => return,
            changed = assignments.changed() => if changed.is_err() { return },
        }
        let at = next.max(Instant::now() + SAVE_PAUSE);
        tokio::select! { () = cancel.cancelled() => {}, () = tokio::time::sleep_until(at) => {} }
        next = at + SAVE_PERIOD;
        let Some(current) = assignments.borrow_and_update().clone().filter(|o| o.fresh) else { continue };
        let files = files.clone();
        let saved =
            tokio::task::spawn_blocking(move || files.save_assignments(Some(&current.facts), &current.set)).await;
        if let Ok(Err(error)) = saved {
            tracing::warn!(%error, "cannot save assignments");
        }
    }
}

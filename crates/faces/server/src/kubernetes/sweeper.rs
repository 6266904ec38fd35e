//! On the leader, writes what [`verbs::sweep`] decides, such as the removal of a deleted namespace's objects.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skep_access::Caller;
use skep_kube::verbs;
use skep_model::Timestamp;
use skep_model::kubernetes::ObjectName;
use skep_os::clock::now;
use tokio::time::{Instant, sleep, timeout};

use super::answer::{Result, status_of};
use super::face::{Face, off_thread};
use super::writes::is_overtaken;

/// Debounce time: changes within it are handled together. It grows with the time that a sweep takes.
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_FACTOR: u32 = 4;

pub(super) async fn run(face: Arc<Face>) {
    let mut changes = face.node().changes();
    let mut last_failure = String::new();
    let mut refused = BTreeSet::new();
    loop {
        changes.mark_unchanged();
        let began = Instant::now();
        let due = round(&face, &mut refused).await.unwrap_or_else(|status| {
            if status.message() != last_failure {
                status.message().clone_into(&mut last_failure);
                tracing::warn!(error = last_failure, "cannot clean up Kubernetes objects");
            }
            Some(now().plus(MAX_PAUSE))
        });
        sleep((began.elapsed() * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE)).await;
        if let Ok(Err(_)) = timeout(due.map_or(Duration::MAX, |due| due.since(now())), changes.changed()).await {
            return;
        }
    }
}

/// Returns the time of the next round if nothing changes. The `refused` objects wait until all other work is done.
async fn round(face: &Face, refused: &mut BTreeSet<ObjectName>) -> Result<Option<Timestamp>> {
    let Some(view) = face.node().view_as_leader() else { return Ok(None) };
    let skipped = refused.clone();
    let look = move || Ok((verbs::sweep(&view, now(), &skipped).is_some(), verbs::next_sweep(&view)));
    let (has_work, due) = off_thread(look).await?;
    if !has_work {
        let must_retry = !std::mem::take(refused).is_empty();
        return Ok(if must_retry { Some(now().plus(MAX_PAUSE)) } else { due });
    }
    // Most rounds find nothing, and must not hold up clients. The others decide again in their turn.
    let _turn = face.turn_to_write.lock().await;
    let view = face.view()?;
    let skipped = refused.clone();
    let Some((object, intent)) = off_thread(move || Ok(verbs::sweep(&view, now(), &skipped))).await? else {
        return Ok(due);
    };
    match face.node().write(&Caller::OWNER, intent).await {
        Err(error) if !is_overtaken(&error) => {
            refused.insert(object);
            Err(status_of(error))
        }
        _ => Ok(due),
    }
}

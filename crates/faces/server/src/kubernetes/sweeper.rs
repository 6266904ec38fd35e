//! Garbage collection of Kubernetes objects, such as those of a deleted namespace. It runs on the leader, and writes
//! what [`verbs::sweep`] decides.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skep_access::Caller;
use skep_kube::verbs;
use skep_model::Timestamp;
use skep_model::kubernetes::ObjectName;
use skep_node::{LeaderLoop, LoopHandle, LoopSpec, NodeError};
use skep_os::clock::{now, steady_since};
use skep_store::View;
use tokio::time::{Instant, sleep};

use super::answer::{Result, status_of};
use super::face::{Face, off_thread};
use super::writes::is_overtaken;
use crate::boxed;

const LOOP: LoopSpec = LoopSpec { debounce: Duration::from_millis(20), ..LoopSpec::named("kubernetes-cleanup") };
/// The pause after a sweep grows with the time that it has taken, up to this limit.
const MAX_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_FACTOR: u32 = 4;

pub(super) async fn run(face: Arc<Face>) {
    let loops = face.node().loops().clone();
    loops.drive(LOOP, Box::new(move || Box::new(Sweeper { face: face.clone(), refused: BTreeSet::new() }))).await;
}

struct Sweeper {
    face: Arc<Face>,
    refused: BTreeSet<ObjectName>,
}

#[boxed]
impl LeaderLoop for Sweeper {
    async fn step(&mut self, view: View, _: &LoopHandle) -> std::result::Result<Option<Timestamp>, NodeError> {
        let began = Instant::now();
        let due = round(&self.face, view, &mut self.refused).await;
        sleep((began.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE)).await;
        due.map_err(|status| NodeError::Internal(status.message().to_owned()))
    }
}

/// Returns the time of the next round if nothing changes. The `refused` objects wait until all other work is done.
async fn round(face: &Face, view: View, refused: &mut BTreeSet<ObjectName>) -> Result<Option<Timestamp>> {
    let skipped = refused.clone();
    let look = move || {
        let (now, steady_since) = (now(), steady_since());
        Ok((verbs::sweep(&view, now, steady_since, &skipped).is_some(), verbs::next_sweep(&view, steady_since)))
    };
    let (has_work, due) = off_thread(look).await?;
    if !has_work {
        let must_retry = !std::mem::take(refused).is_empty();
        return Ok(if must_retry { Some(now().plus(MAX_PAUSE)) } else { due });
    }
    // Most rounds find nothing, and must not hold up clients. The others decide again in their turn.
    let _turn = face.turn_to_write.lock().await;
    let view = face.view()?;
    let skipped = refused.clone();
    let Some((object, intent)) = off_thread(move || Ok(verbs::sweep(&view, now(), steady_since(), &skipped))).await?
    else {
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

//! Takes down this host's copy of a replicated volume after the host has left its swarm.

use std::time::Duration;

use skep_agent::volumes::replication::{Step, step_to_leave};
use skep_drbd::Replicas;
use skep_engine::Engine;
use tokio::time::sleep;

use super::copy::LocalCopy;
use super::steps::{Next, Steps};

/// Period while a host that has left its swarm waits for a copy's users.
const LEAVING_PERIOD: Duration = Duration::from_millis(500);

/// Takes the copy `key` down, on a host that has left its swarm. A plain container may use it for as long as it likes.
pub(super) async fn leave(engine: Engine, replicas: Replicas, key: String) {
    let take_down = async {
        let copy = LocalCopy::open(engine.clone(), replicas, key.clone()).await?;
        copy.await_programs().await?;
        let Ok(Some(note)) = copy.read_note().await else {
            let Some(name) = copy.offered_as().await else { return Ok(()) };
            return copy.take(name, Step::Withdraw).await;
        };
        let mut steps = Steps::new(copy.clone());
        loop {
            let state = copy.observe(note.clone(), None, steps.is_busy()).await?.state;
            engine.volumes().set_stalled(&note.name, state.device.is_some_and(|device| device.is_frozen));
            let step = step_to_leave(&state);
            if step.is_none() && !state.is_busy && !state.has_users {
                return Ok(());
            }
            if let Next::Take(step) = steps.schedule(step, None) {
                steps.begin(&note.name, step).await;
                continue;
            }
            tokio::select! {
                Some(Ok((step, outcome))) = steps.slow.join_next() => steps.end(&note.name, step, outcome).await,
                () = sleep(LEAVING_PERIOD) => {}
            }
        }
    };
    if let Err(error) = Box::pin(take_down).await {
        tracing::warn!(copy = key, error, "cannot take a block copy down");
    }
}

//! The leader's loop that calls a URL, so that a service outside notices when the whole swarm is dead.

use std::time::Duration;

use skep_boxed::boxed;
use skep_model::Timestamp;
use skep_model::settings::{ALERTS_HEARTBEAT, ALERTS_HEARTBEAT_EVERY, Settings};
use skep_node::{LeaderLoop, LoopHandle, LoopSpec, Node, NodeError};
use skep_os::clock::now;
use skep_store::View;

const LOOP: LoopSpec =
    LoopSpec { is_concerned: |event| event.is_about::<Settings>(), ..LoopSpec::outward("heartbeat") };
const SHORTEST_PERIOD: Duration = Duration::from_secs(1);

/// Never returns.
#[boxed]
pub async fn send_heartbeats(node: Node) {
    node.loops().drive(LOOP, Box::new(|| Box::new(Heartbeat::default()))).await;
}

#[derive(Default)]
struct Heartbeat {
    url: String,
    sent_at: Timestamp,
}

#[boxed]
impl LeaderLoop for Heartbeat {
    async fn step(&mut self, view: View, _: &LoopHandle) -> Result<Option<Timestamp>, NodeError> {
        let settings = view.settings();
        let url = settings.text(ALERTS_HEARTBEAT);
        if url.is_empty() {
            return Ok(None);
        }
        let period = settings.duration(ALERTS_HEARTBEAT_EVERY).max(SHORTEST_PERIOD);
        if url != self.url || !(self.sent_at..self.sent_at.plus(period)).contains(&now()) {
            let begun = now();
            // Every role reads a loop's error, and the client's may quote the secret URL.
            skep_telemetry::notify::heartbeat(&settings).await.map_err(|_| {
                NodeError::Unreachable(
                    "the URL of alerts.heartbeat does not take its call, and `skep alert test` shows why".to_owned(),
                )
            })?;
            *self = Self { url: url.to_owned(), sent_at: begun };
        }
        Ok(Some(self.sent_at.plus(period)))
    }
}

//! A dead man's switch: the leader calls a URL periodically, so that an outside service notices when the whole swarm is
//! down.

use std::time::Duration;

use skep_boxed::boxed;
use skep_model::Timestamp;
use skep_model::admin::settings::{ALERTS_HEARTBEAT, ALERTS_HEARTBEAT_EVERY, Settings};
use skep_node::{LeaderLoop, LoopHandle, LoopSpec, Node, NodeError};
use skep_os::clock::now;
use skep_store::View;

const LOOP: LoopSpec =
    LoopSpec { is_concerned: |event| event.is_about::<Settings>(), ..LoopSpec::outward("heartbeat") };
const SHORTEST_PERIOD: Duration = Duration::from_secs(1);
/// Pause after two failures in a row. Healthchecks asks for at most five calls a minute.
const RETRY_PAUSE: Duration = Duration::from_secs(20);

/// Never returns.
#[boxed]
pub async fn send_heartbeats(node: Node) {
    node.loops().drive(LOOP, Box::new(|| Box::new(Heartbeat::default()))).await;
}

#[derive(Default)]
struct Heartbeat {
    url: String,
    sent_at: Timestamp,
    failures: u32,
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
        if url != self.url {
            *self = Self { url: url.to_owned(), ..Self::default() };
        }
        let pause = match self.failures {
            0 => period,
            1 => Duration::ZERO,
            _ => period.min(RETRY_PAUSE),
        };
        if !(self.sent_at..self.sent_at.plus(pause)).contains(&now()) {
            self.sent_at = now();
            let has_arrived = skep_telemetry::notify::heartbeat(&settings).await.is_ok();
            self.failures = if has_arrived { 0 } else { self.failures.saturating_add(1) };
        }
        if self.failures > 0 {
            // Every role reads a loop's error, and the client's may quote the secret URL.
            return Err(NodeError::Unreachable(
                "the URL of alerts.heartbeat does not take its call, and `skep alert test` shows why".to_owned(),
            ));
        }
        Ok(Some(self.sent_at.plus(period)))
    }
}

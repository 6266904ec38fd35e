//! Every manager keeps the alerts up to date, and the leader sends them. A message is repeated until it has arrived.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::alerts::{Problems, SentAlerts as Sent};
use skep_model::error::sentence;
use skep_model::settings::{ALERTS_DELAY, Settings};
use skep_monitor::alerts::{self, Alerts, NO_LEADER};
use skep_node::NodeError;
use skep_os::clock::now;
use skep_telemetry::notify::{Channel, Message};
use tokio::time::{Instant, sleep};

use crate::state::ServerState;

const MAX_REST: Duration = Duration::from_secs(60);
/// Pause after a change, which joins those that follow.
const CHANGE_PAUSE: Duration = Duration::from_secs(1);
/// The pause after a failure doubles up to 64 times this.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

pub(super) async fn run(state: ServerState) {
    let (mut changes, mut sampled) = (state.node().changes(), state.observed().sampled.subscribe());
    let mut watcher = Watcher::default();
    loop {
        let rest = watcher.step(&state).await.inspect_err(|_| watcher = Watcher::default());
        tokio::select! {
            _ = changes.changed() => sleep(CHANGE_PAUSE).await,
            _ = sampled.changed() => {}
            () = sleep(rest.unwrap_or(MAX_REST)) => {}
        }
    }
}

/// By channel: the number of failures in a row, and the time of the next attempt.
type Failures = BTreeMap<&'static str, (u32, Instant)>;

#[derive(Default)]
struct Watcher {
    alerts: Option<Alerts>,
    /// The channels that this manager has sent [`NO_LEADER`]. Without a leader it cannot be stored.
    sent_alone: Sent,
    failures: Failures,
}

impl Watcher {
    /// Returns the time until the next step. Fails on a host that is no manager.
    async fn step(&mut self, state: &ServerState) -> Result<Duration, NodeError> {
        let node = state.node();
        let view = node.view()?;
        let settings = view.settings();
        let known = view.only::<Sent>();
        let present =
            alerts::problems(&state.observed().overview(node)?, &node.certificates_in_use(), &settings, now());
        let alerts = self.alerts.get_or_insert_with(|| Alerts::resume(&known));
        let due = alerts.update(&present, settings.duration(ALERTS_DELAY), now());
        let firing = alerts.firing().clone();
        state.observed().alerts.send_if_modified(|shown| std::mem::replace(shown, firing.clone()) != firing);

        let (own, shared) = firing.into_iter().partition(|(key, _)| key == NO_LEADER);
        let mut is_done = send(&settings, &own, &mut self.sent_alone, &mut self.failures).await;
        if node.managers().leader == node.info().node_id {
            let mut sent = known.clone();
            is_done &= send(&settings, &shared, &mut sent, &mut self.failures).await;
            is_done &= sent == known || node.write_record(&view, "", Some(&sent)).await.is_ok();
        }
        let longest = if is_done { MAX_REST } else { RETRY_PAUSE };
        Ok(due.map_or(longest, |due| due.since(now()).min(longest)))
    }
}

/// Sends each channel the alerts that have started or ended since `sent`. Returns false if one has failed.
async fn send(settings: &Settings, firing: &Problems, sent: &mut Sent, failures: &mut Failures) -> bool {
    let mut before = std::mem::take(&mut sent.0);
    let mut is_done = true;
    for channel in Channel::configured(settings) {
        let name = channel.setting().key;
        let mut known = before.remove(name).unwrap_or_default();
        if !known.keys().eq(firing.keys()) && failures.get(name).is_none_or(|(_, next)| *next <= Instant::now()) {
            let count = failures.remove(name).map_or(0, |(count, _)| count);
            let (started, resolved) = (alerts::except(firing, &known), alerts::except(&known, firing));
            match channel.send(settings, &Message { sender: skep_node::hostname(), firing: started, resolved }).await {
                Ok(()) => known = firing.clone(),
                Err(error) => {
                    tracing::warn!(channel = name, error = sentence(&error), "cannot send an alert");
                    failures.insert(name, (count + 1, Instant::now() + RETRY_PAUSE * (1 << count.min(6))));
                }
            }
        }
        is_done &= known.keys().eq(firing.keys());
        if !known.is_empty() {
            sent.0.insert(name.to_owned(), known);
        }
    }
    is_done
}

//! Sends the messages that [`skep_monitor::notices`] decides on.

use std::time::Duration;

use futures_util::FutureExt;
use skep_model::error::sentence;
use skep_model::settings::Settings;
use skep_monitor::alerts::{failing_loops, problems};
use skep_monitor::notices::{DEBOUNCE, MAX_REST, Notice, Notifier, debounce};
use skep_monitor::overview::Listed;
use skep_node::NodeError;
use skep_os::clock::now;
use skep_telemetry::notify::{Channel, Message};
use tokio::time::sleep;

use crate::boxed;
use crate::observer::Observer;

const LOOP: &str = "alerts";

/// Keeps the alerts up to date and sends them. Never returns. Unlike the leader's loops it runs on every manager,
/// because each shows the alerts, and tells by itself that there is no leader.
#[boxed]
pub async fn send_alerts(observer: &Observer) {
    observer.node.loops().handle(LOOP).supervise(&|| take_steps(observer).boxed()).await;
}

async fn take_steps(observer: &Observer) {
    let mut changes = observer.node.changes();
    let mut sampled = observer.sampled.subscribe();
    let mut notifier = Notifier::default();
    loop {
        let rest = step(observer, &mut notifier).await.inspect_err(|_| notifier = Notifier::default());
        tokio::select! {
            _ = changes.changed() => sleep(observer.node.view().map_or(DEBOUNCE, |view| debounce(&view))).await,
            _ = sampled.changed() => {}
            () = sleep(rest.unwrap_or(MAX_REST)) => {}
        }
    }
}

/// Returns the time until the next step. Fails on a host that is no manager.
async fn step(observer: &Observer, notifier: &mut Notifier) -> Result<Duration, NodeError> {
    let node = &observer.node;
    let handle = node.loops().handle(LOOP);
    let view = node.view()?;
    let settings = view.settings();
    let mut present = problems(&observer.overview(Listed::Nothing)?, &node.certificates_in_use(), &settings, now());
    present.extend(skep_monitor::alerts::missing_certificates(node.certificates_missing()));
    present.extend(failing_loops(&node.loops().statuses(), &settings, now()));
    present.extend(notifier.failing_channels());
    present.extend(skep_monitor::alerts::gaps_in_backups(&view));
    let leads = node.managers().leader == node.info().node_id;
    let notices = notifier.step(&view, &present, leads, now());
    let firing = notifier.firing();
    observer.alerts.send_if_modified(|shown| std::mem::replace(shown, firing.clone()) != firing);
    for notice in notices {
        let has_arrived = send(&settings, &notice).await;
        notifier.sent(&notice, has_arrived, now());
    }
    if let Some(change) = notifier.to_store(&node.view()?)
        && let Err(error) = handle.in_term(node.write_status(change)).await
    {
        handle.failed(&format!("cannot store which alerts were sent: {error}"));
    } else {
        handle.succeeded();
    }
    Ok(notifier.rest(&node.view()?, now()))
}

async fn send(settings: &Settings, notice: &Notice) -> bool {
    let mut channels = Channel::configured(settings).into_iter();
    let Some(channel) = channels.find(|channel| channel.setting().key == notice.channel) else { return false };
    let message =
        Message { sender: skep_node::hostname(), firing: notice.started.clone(), resolved: notice.resolved.clone() };
    let sent = channel.send(settings, &message).await;
    sent.inspect_err(|error| tracing::warn!(notice.channel, error = sentence(error), "cannot send an alert")).is_ok()
}

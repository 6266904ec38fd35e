//! Keeps the health signals, such as a service's share of failed requests, and the alerts up to date. It sends the
//! alert messages that [`skep_monitor::notices`] decides on.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use skep_control::large_swarm::is_large;
use skep_model::error::sentence;
use skep_model::monitoring::alerts::Problems;
use skep_model::monitoring::signals::Signals;
use skep_model::monitoring::timeline::TimelineEntry;
use skep_monitor::alerts::{failing_loops, problems};
use skep_monitor::notices::{DEBOUNCE, MAX_REST, Notice, Notifier, debounce};
use skep_monitor::overview::Listed;
use skep_monitor::signals::Watch;
use skep_node::{Node, NodeError};
use skep_os::clock::now;
use skep_os::locked;
use skep_store::View;
use skep_telemetry::notify::{Channel, Message};
use tokio::task::JoinSet;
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

/// The messages that are under way. A slow channel holds up no other, and gets one message after the other.
#[derive(Default)]
struct Outbox {
    sending: JoinSet<(Notice, bool)>,
    /// The channel of each message.
    channels: Vec<&'static str>,
}

impl Outbox {
    fn send(&mut self, node: &Node, view: &View, mut notices: Vec<Notice>) {
        notices.retain(|notice| !self.channels.contains(&notice.channel));
        for notice in notices {
            self.channels.push(notice.channel);
            let (node, view) = (node.clone(), view.clone());
            self.sending.spawn(async move {
                let has_arrived = send(&node, &view, &notice).await;
                (notice, has_arrived)
            });
        }
    }

    /// Waits for the end of a message, and returns whether it has arrived.
    async fn next(&mut self) -> (Notice, bool) {
        let (notice, has_arrived) = match self.sending.join_next().await {
            Some(Ok(ended)) => ended,
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Some(Err(_)) | None => std::future::pending().await,
        };
        if let Some(position) = self.channels.iter().position(|channel| *channel == notice.channel) {
            self.channels.swap_remove(position);
        }
        (notice, has_arrived)
    }
}

async fn take_steps(observer: &Observer) {
    let mut changes = observer.node.changes();
    let mut sampled = observer.sampled.subscribe();
    let (mut notifier, mut outbox) = (Notifier::default(), Outbox::default());
    loop {
        let rest = step(observer, &mut notifier, &mut outbox).await;
        if rest.is_err() {
            (notifier, outbox) = Default::default();
        }
        tokio::select! {
            // The next leader repeats a message whose arrival is not stored.
            biased;
            (notice, has_arrived) = outbox.next() => notifier.sent(&notice, has_arrived, now()),
            _ = changes.changed() => sleep(observer.node.view().map_or(DEBOUNCE, |view| debounce(&view))).await,
            _ = sampled.changed() => {}
            () = observer.measured.notified() => sleep(DEBOUNCE).await,
            () = sleep(rest.unwrap_or(MAX_REST)) => {}
        }
    }
}

/// The leader judges the signals and stores them. Its alerts do not depend on that write, which a full disk may refuse.
async fn signals(observer: &Observer, view: &View) -> Signals {
    let Some(leader) = observer.node.info().node_id.filter(|_| observer.leads()) else {
        *locked(&observer.watch) = Watch::default();
        return view.only();
    };
    let signals = locked(&observer.watch).judge(view, &leader, &locked(&observer.metrics), now());
    if let Some(change) = skep_monitor::signals::to_store(view, &signals)
        && let Err(error) = observer.node.loops().handle(LOOP).in_term(observer.node.write_status(change)).await
    {
        tracing::warn!(%error, "cannot store the signals");
    }
    signals
}

/// Returns the time until the next step. Fails on a host that is no manager.
async fn step(observer: &Observer, notifier: &mut Notifier, outbox: &mut Outbox) -> Result<Duration, NodeError> {
    let node = &observer.node;
    let handle = node.loops().handle(LOOP);
    let signals = signals(observer, &node.view()?).await;
    let view = node.view()?;
    let settings = view.settings();
    let overview = observer.overview(Listed::Nothing)?;
    // A start that takes too long changes a service's state without any event.
    let is_any_starting = skep_model::monitoring::overview::each(&overview.services)
        .any(|(_, row)| row.finding.is_some() && !row.failing);
    let mut present = problems(&overview, &node.certificates_in_use(), &signals, now());
    skep_monitor::causes::add_to_alerts(&view, &mut present, now());
    present.extend(skep_monitor::alerts::missing_certificates(node.certificates_missing()));
    present.extend(failing_loops(&node.loops().statuses(), &settings, now()));
    present.extend(notifier.failing_channels());
    present.extend(skep_monitor::alerts::gaps_in_backups(&view, now()));
    present.extend(skep_monitor::missed_guards::problems(&view));
    present.extend(skep_monitor::open_ports::problems(&view));
    let leads = observer.leads();
    let before = notifier.firing_at_start(&view);
    let notices = notifier.step(&view, &present, leads, now());
    let firing = notifier.firing();
    let shown = notifier.shown(&present);
    observer.alerts.send_if_modified(|earlier| std::mem::replace(earlier, shown.clone()) != shown);
    let mut entries = skep_monitor::timeline::entries::of_alerts(&view, now(), &before, &firing);
    entries.retain(|entry| leads || entry.id == skep_monitor::alerts::NO_LEADER);
    // The error is logged, and a full disk must not stop the alert about it.
    let _ = observer.record(entries).await;
    outbox.send(node, &view, notices);
    if leads && notifier.is_one_starting() && !is_large(&view) {
        // Fresh samples show whether the problem lasts, and bring its cause into the same message.
        observer.wanted.notify_one();
    }
    let written = match notifier.to_store(&node.view()?) {
        Some(change) => handle.in_term(node.write_status(change)).await.inspect(|()| notifier.stored()),
        None => Ok(()),
    };
    match written {
        Ok(()) => handle.succeeded(),
        Err(error) => _ = handle.failed(&format!("cannot store which alerts were sent: {error}")),
    }
    Ok(notifier.rest(&node.view()?, now()).min(if is_any_starting { debounce(&view) * 5 } else { MAX_REST }))
}

/// Returns for each alert its page in the dashboard, or a command while that is off.
async fn links(node: &Node, view: &View, alerts: &Problems) -> BTreeMap<String, String> {
    let dashboard = node.dashboard_url().await.ok();
    let links = alerts.keys().map(|key| {
        let (page, command) = skep_monitor::alerts::cause_of(view, key);
        (key.clone(), dashboard.as_ref().map_or(command, |url| format!("{}/{page}", url.trim_end_matches('/'))))
    });
    links.collect()
}

/// Tells the channels of a deploy, if the settings ask for that. Unlike an alert, it is given up after a minute.
pub(crate) async fn announce(node: Node, deploy: TimelineEntry) {
    const PAUSES: [Duration; 3] = [Duration::ZERO, Duration::from_secs(10), Duration::from_secs(50)];
    let Ok(view) = node.view() else { return };
    let (settings, key) = (view.settings(), format!("deploy/{}", deploy.subject));
    if !settings.is_on(skep_model::admin::settings::ALERTS_DEPLOYS)
        || view.is_passive()
        || skep_monitor::silences::silenced_until(&view, &key, now()).is_some()
    {
        return;
    }
    let news = Problems::from([(key, deploy.text)]);
    let message =
        Message { sender: skep_node::hostname(), links: links(&node, &view, &news).await, news, ..Message::default() };
    let mut channels = Channel::configured(&settings);
    for pause in PAUSES {
        sleep(pause).await;
        for channel in std::mem::take(&mut channels) {
            if let Err(error) = channel.send(&settings, &message).await {
                tracing::warn!(channel = channel.setting().key, error = sentence(&error), "cannot announce a deploy");
                channels.push(channel);
            }
        }
        if channels.is_empty() {
            return;
        }
    }
}

async fn send(node: &Node, view: &View, notice: &Notice) -> bool {
    let settings = &view.settings();
    let mut channels = Channel::configured(settings).into_iter();
    let Some(channel) = channels.find(|channel| channel.setting().key == notice.channel) else { return false };
    let message = Message {
        sender: skep_node::hostname(),
        firing: notice.started.clone(),
        resolved: notice.resolved.clone(),
        links: links(node, view, &notice.started).await,
        news: Problems::new(),
    };
    let sent = channel.send(settings, &message).await;
    sent.inspect_err(|error| tracing::warn!(notice.channel, error = sentence(error), "cannot send an alert")).is_ok()
}

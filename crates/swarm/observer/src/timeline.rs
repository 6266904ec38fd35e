//! Records the swarm's events in the timeline, which is the event history that `skep timeline` shows, and copies the
//! timeline to the other managers (ADR 0045).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use skep_boxed::boxed;
use skep_model::monitoring::overview::LogLine;
use skep_model::monitoring::timeline::{LogSearch, TimelineEntry};
use skep_model::{NodeId, Timestamp};
use skep_monitor::timeline::{Crash, Crashes, entries};
use skep_node::timeline_events::{DockerEvent, TimelineEvent};
use skep_os::blocking;
use skep_os::clock::now;
use skep_store::View;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::hosts::{Call, HostCall, PARALLEL_NODES};
use crate::observer::Observer;

/// Route at which a manager takes another's entries.
pub const ENTRIES_PATH: &str = "/skep/timeline/entries";
/// Pause after a write, so that a busy swarm syncs its timeline only a few times a second.
const PAUSE: Duration = Duration::from_millis(200);
const RETRY_PAUSE: Duration = Duration::from_secs(10);
const MAX_BATCH: usize = 2000;
/// Number of entries that are held while the disk takes none.
const MAX_UNWRITTEN: usize = 2000;
const LAST_LINES: usize = 30;
const LINES_TIMEOUT: Duration = Duration::from_secs(5);

/// Records until `stop`, and then writes what is left.
#[boxed]
pub async fn keep_timeline(observer: &Observer, call: &Call, stop: &CancellationToken) {
    let Some(mut queue) = observer.node.timeline_queue().take() else { return };
    let mut recorder = Recorder { observer, crashes: Crashes::default(), unwritten: Vec::new() };
    loop {
        let mut batch = Vec::new();
        let retry = (!recorder.unwritten.is_empty()).then_some(RETRY_PAUSE);
        let rest = recorder.crashes.due().map(|due| due.since(now()).min(RETRY_PAUSE)).or(retry);
        tokio::select! {
            biased;
            _ = queue.recv_many(&mut batch, MAX_BATCH) => {}
            () = stop.cancelled() => {}
            () = sleep(rest.unwrap_or_default()), if rest.is_some() => {}
        }
        // A manager's first events come before the node knows that it is one.
        let is_ready = async {
            while observer.node.view().is_err() {
                sleep(PAUSE).await;
            }
        };
        stop.run_until_cancelled(timeout(RETRY_PAUSE, is_ready)).await;
        let is_last = stop.is_cancelled();
        let handle = observer.node.loops().handle("timeline");
        handle.isolate(|| "an entry".to_owned(), recorder.record(call, batch, is_last)).await;
        if is_last {
            return;
        }
        stop.run_until_cancelled(sleep(PAUSE)).await;
    }
}

struct Recorder<'a> {
    observer: &'a Observer,
    crashes: Crashes,
    unwritten: Vec<TimelineEntry>,
}

impl Recorder<'_> {
    async fn record(&mut self, call: &Call, batch: Vec<TimelineEvent>, is_last: bool) {
        let observer = self.observer;
        let Ok(view) = observer.node.view() else {
            (self.crashes, self.unwritten) = Default::default();
            return;
        };
        let leads = observer.leads();
        let crashes =
            Vec::from_iter(batch.into_iter().filter_map(|timeline_event| self.take(&view, timeline_event, leads)));
        let completed =
            futures_util::stream::iter(crashes).map(|crash| with_lines(observer, call, crash)).buffered(PARALLEL_NODES);
        self.unwritten.extend(completed.collect::<Vec<_>>().await);
        self.unwritten.extend(self.crashes.take_counts(if is_last { Timestamp(i64::MAX) } else { now() }));
        let is_written = observer.record(self.unwritten.clone()).await.is_ok();
        self.unwritten.truncate(if is_written { 0 } else { MAX_UNWRITTEN });
    }

    /// Every manager derives the same entries from the log. Only the leader makes those that depend on the observer.
    fn take(&mut self, view: &View, timeline_event: TimelineEvent, leads: bool) -> Option<Crash> {
        match timeline_event {
            TimelineEvent::Changed { event, nth, for_docker } => {
                // A restarted manager applies the end of its log again.
                let is_own = leads && event.at >= self.observer.started_at;
                let public = for_docker.and_then(|DockerEvent { kind, action, attributes }| {
                    let entry = entries::of_docker_event(view, event.at, kind, action, &attributes, Some(&event))?;
                    if is_own && attributes.get("state").is_some_and(|state| state == "deployed") {
                        tokio::spawn(crate::alerts::announce(self.observer.node.clone(), entry.clone()));
                    }
                    Some(entry)
                });
                for (number, entry) in public.into_iter().chain(entries::of_change(view, &event)).enumerate() {
                    self.unwritten.push(TimelineEntry { id: format!("{}.{nth}.{number}", event.index), ..entry });
                }
                if is_own {
                    return self.crashes.note(view, &event);
                }
            }
            TimelineEvent::Seen { at, event } if leads => self.unwritten.extend(entries::of_docker_event(
                view,
                at,
                event.kind,
                event.action,
                &event.attributes,
                None,
            )),
            TimelineEvent::Seen { .. } => {}
            TimelineEvent::Audited { at, who, what, name } => {
                self.unwritten.extend(entries::of_audit_line(view, at, &who, &what, &name))
            }
            TimelineEvent::Built { at, stack, service, output, error } => {
                self.unwritten.push(entries::of_build(view, at, &stack, &service, &output, error.as_deref()))
            }
        }
        None
    }
}

async fn with_lines(observer: &Observer, call: &Call, Crash { entry, task }: Crash) -> TimelineEntry {
    let Some(node) = task.node_id.as_ref().filter(|_| task.has_run()) else { return entry };
    let wanted = LogSearch { task: task.id.to_string(), limit: LAST_LINES, ..LogSearch::default() };
    // The secrets of a failed release may be gone when the lines come.
    let Ok(mask) = observer.node.view().map(|view| view.mask_of([&*task.spec])) else { return entry };
    let quoted = |line: &LogLine| {
        let mut text = line.text.clone();
        mask.apply(&mut text);
        format!("{text:.500}")
    };
    let lines = match timeout(LINES_TIMEOUT, crate::logs::on_node(&observer.node, call, node, &wanted)).await {
        Ok(Ok(found)) => found.lines.iter().take(LAST_LINES).map(quoted).collect(),
        Ok(Err(_)) | Err(_) => vec!["(its node did not send the last lines)".to_owned()],
    };
    TimelineEntry { lines, ..entry }
}

/// Sends every other manager the lines that it has not had from this daemon. Never returns.
#[boxed]
pub async fn share_timeline(observer: &Observer, call: &Call) {
    let mut sent = BTreeMap::<NodeId, BTreeMap<String, u64>>::new();
    loop {
        let mut is_complete = true;
        if let Ok(view) = observer.node.view() {
            let own = observer.node.info().node_id;
            let others = view.nodes().filter(|node| {
                node.spec.role == skep_model::nodes::node::Role::Manager && Some(&node.id) != own.as_ref()
            });
            sent = others.map(|node| (node.id.clone(), sent.remove(&node.id).unwrap_or_default())).collect();
            let results =
                join_all(sent.iter_mut().map(|(node, offsets)| send_rest(observer, call, node, offsets))).await;
            is_complete = results.iter().all(Option::is_some);
        }
        tokio::select! {
            () = observer.recorded.notified() => sleep(PAUSE).await,
            () = sleep(RETRY_PAUSE), if !is_complete => {}
        }
    }
}

async fn send_rest(observer: &Observer, call: &Call, node: &NodeId, offsets: &mut BTreeMap<String, u64>) -> Option<()> {
    let files = observer.timeline_files().ok()?;
    let listed = files.clone();
    let days = blocking(move || listed.days()).await;
    offsets.retain(|day, _| days.contains_key(day));
    for (day, size) in days.into_iter().rev() {
        let offset = offsets.entry(day.clone()).or_default();
        while *offset < size {
            let (files, day, start) = (files.clone(), day.clone(), *offset);
            let lines = blocking(move || files.part(&day, start)).await.ok().filter(|lines| !lines.is_empty())?;
            let length = lines.len() as u64;
            call(HostCall { body: Some(lines.into()), ..HostCall::new(node, ENTRIES_PATH) }).await.ok()?;
            *offset += length;
        }
    }
    Some(())
}

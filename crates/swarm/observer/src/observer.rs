//! `Observer`, this manager's monitoring data: samples of resource usage, alerts, and the event history (`skep
//! timeline`). This crate's background loops write the data, and the API reads it.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use skep_boxed::boxed;
use skep_model::admin::settings::METRICS_ENABLED;
use skep_model::monitoring::alerts::Problems;
use skep_model::monitoring::overview::Overview;
use skep_model::monitoring::timeline::TimelineEntry;
use skep_model::{TaskId, Timestamp};
use skep_monitor::Metrics;
use skep_monitor::overview::{Listed, listing};
use skep_monitor::signals::Watch;
use skep_monitor::timeline::Query;
use skep_node::{Node, NodeError};
use skep_os::clock::now;
use skep_os::{blocking, locked};
use tokio::sync::{Notify, watch};

use crate::timeline_files::TimelineFiles;

pub struct Observer {
    pub(crate) node: Node,
    pub(crate) data_root: PathBuf,
    pub(crate) started_at: Timestamp,
    pub metrics: Mutex<Metrics>,
    /// Signals the end of each round of samples.
    pub sampled: watch::Sender<()>,
    pub alerts: watch::Sender<Problems>,
    /// Notify this while somebody is watching, to get the next samples soon.
    pub wanted: Notify,
    timeline: Mutex<Option<Arc<TimelineFiles>>>,
    /// Signals that the timeline has entries that other managers may lack.
    pub(crate) recorded: Notify,
    /// Lock it before `metrics`.
    pub(crate) watch: Mutex<Watch>,
    /// Signals that `watch` has news for the alerts.
    pub(crate) measured: Notify,
}

impl Observer {
    pub fn new(node: Node, data_root: PathBuf, started_at: Timestamp) -> Self {
        Self {
            started_at,
            node,
            data_root,
            metrics: Mutex::default(),
            sampled: watch::Sender::default(),
            alerts: watch::Sender::default(),
            wanted: Notify::new(),
            timeline: Mutex::default(),
            recorded: Notify::new(),
            watch: Mutex::default(),
            measured: Notify::new(),
        }
    }

    pub(crate) fn leads(&self) -> bool {
        self.node.managers().leader.is_some_and(|leader| Some(leader) == self.node.info().node_id)
    }

    /// Records the time that a task took to answer the leader's check.
    pub(crate) fn record_page_time(&self, task: &TaskId, time: Duration) {
        let Some(view) = self.node.view().ok().filter(|view| view.settings().is_on(METRICS_ENABLED)) else { return };
        let Some(task) = view.task(task) else { return };
        if locked(&self.watch).page_times.record(&mut locked(&self.metrics).history, task, time, seconds()) {
            self.measured.notify_one();
        }
    }

    /// Returns the files of the swarm that this host manages.
    pub(crate) fn timeline_files(&self) -> std::io::Result<Arc<TimelineFiles>> {
        let swarm = self.node.view().ok().and_then(|view| Some(view.cluster()?.id.to_string()));
        let folder = self
            .data_root
            .join("timeline")
            .join(swarm.ok_or_else(|| std::io::Error::other("this node is no manager"))?);
        let mut open = locked(&self.timeline);
        open.take_if(|files| files.folder() != folder);
        Ok(open.get_or_insert_with(|| Arc::new(TimelineFiles::new(folder))).clone())
    }

    /// Adds the entries that the timeline lacks.
    #[boxed]
    pub async fn record(&self, entries: Vec<TimelineEntry>) -> std::io::Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        let files = self.timeline_files()?;
        blocking(move || files.append(entries))
            .await
            .inspect_err(|error| tracing::warn!(%error, "cannot write the timeline"))?;
        self.recorded.notify_one();
        Ok(())
    }

    #[boxed]
    pub async fn timeline(&self, query: Query) -> std::io::Result<Vec<TimelineEntry>> {
        let files = self.timeline_files()?;
        blocking(move || files.select(&query)).await
    }

    /// Fails on a host that is no manager.
    pub fn overview(&self, listed: Listed) -> Result<Overview, NodeError> {
        let view = self.node.view()?;
        let leader = self.node.managers().leader;
        let alerts = self.alerts.borrow().iter().map(|(key, text)| (key.clone(), Some(text.clone()))).collect();
        Ok(Overview { alerts, ..listing(&view, leader.as_ref(), &locked(&self.metrics), listed, now()) })
    }
}

/// Returns the present time as [`Metrics`] takes it: in seconds since 1970.
pub fn seconds() -> u64 {
    now().since(skep_model::Timestamp::ZERO).as_secs()
}

//! This manager's usage samples and alerts. The loops write them, and the API reads them.

use std::path::PathBuf;
use std::sync::Mutex;

use skep_model::alerts::Problems;
use skep_model::overview::Overview;
use skep_monitor::Metrics;
use skep_monitor::overview::{Listed, listing};
use skep_node::{Node, NodeError};
use skep_os::clock::now;
use skep_os::locked;
use tokio::sync::{Notify, watch};

pub struct Observer {
    pub(crate) node: Node,
    pub(crate) data_root: PathBuf,
    pub metrics: Mutex<Metrics>,
    /// Signals the end of each round of samples.
    pub sampled: watch::Sender<()>,
    pub alerts: watch::Sender<Problems>,
    /// Notify this while somebody is watching, to get the next samples soon.
    pub wanted: Notify,
}

impl Observer {
    pub fn new(node: Node, data_root: PathBuf) -> Self {
        Self {
            node,
            data_root,
            metrics: Mutex::default(),
            sampled: watch::Sender::default(),
            alerts: watch::Sender::default(),
            wanted: Notify::new(),
        }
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

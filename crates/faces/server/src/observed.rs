//! This manager's usage samples and alerts. `monitor` writes it, and routes read it.

use std::sync::Mutex;

use skep_model::alerts::Problems;
use skep_model::overview::Overview;
use skep_monitor::Metrics;
use skep_node::{Node, NodeError};
use skep_os::clock::now;
use skep_os::locked;
use tokio::sync::{Notify, watch};

#[derive(Default)]
pub(crate) struct Observed {
    pub(crate) metrics: Mutex<Metrics>,
    /// Signals the end of each round of samples.
    pub(crate) sampled: watch::Sender<()>,
    pub(crate) alerts: watch::Sender<Problems>,
    /// Somebody is watching, and wants the next samples soon.
    pub(crate) wanted: Notify,
}

impl Observed {
    pub(crate) fn overview(&self, node: &Node) -> Result<Overview, NodeError> {
        let (view, leader) = (node.view()?, node.managers().leader);
        let alerts = self.alerts.borrow().iter().map(|(key, text)| (key.clone(), Some(text.clone()))).collect();
        Ok(Overview { alerts, ..skep_monitor::overview::of(&view, leader.as_ref(), &locked(&self.metrics), now()) })
    }
}

/// The present time as [`Metrics`] takes it.
pub(crate) fn seconds() -> u64 {
    now().since(skep_model::Timestamp::ZERO).as_secs()
}

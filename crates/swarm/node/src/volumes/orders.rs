//! Watches the instructions (orders) that the leader sends to this host about its volumes. Orders that were saved on
//! disk before the daemon restarted are ignored, because they may be outdated.

use std::collections::BTreeMap;

use skep_model::data::volume::{Marker, VolumeOrder};
use tokio::sync::watch;

use crate::agent_loop::Assignments;

pub(super) type Orders = BTreeMap<String, VolumeOrder>;

/// Follows only the orders that a leader has sent to this daemon. Those from the disk may be outdated.
#[derive(Clone)]
pub(super) struct FreshOrders(pub(super) watch::Receiver<Option<Assignments>>);

fn fresh(assignments: &Option<Assignments>) -> Option<&Orders> {
    assignments.as_ref().filter(|assignments| assignments.fresh).map(|assignments| &assignments.set.volumes)
}

/// Returns the marker of the copy that a move or a conversion makes of this host's data.
pub(super) fn granted_marker(order: &VolumeOrder) -> Option<Marker> {
    order.grant().map(|grant| order.marker(grant.epoch))
}

impl FreshOrders {
    /// Returns `None` until a leader has sent assignments.
    pub(super) fn all(&self) -> Option<Orders> {
        fresh(&self.0.borrow()).cloned()
    }

    pub(super) fn of(&self, name: &str) -> Option<VolumeOrder> {
        fresh(&self.0.borrow())?.get(name).cloned()
    }

    /// Returns when the orders are other than `known`.
    pub(super) async fn differ_from(&mut self, known: Option<&Orders>) {
        self.wait(|orders| orders != known).await;
    }

    /// Returns when the order about `name`, or its absence, is as wanted.
    pub(super) async fn until(&mut self, name: &str, is_wanted: impl Fn(Option<&VolumeOrder>) -> bool) {
        self.wait(|orders| is_wanted(orders.and_then(|orders| orders.get(name)))).await;
    }

    /// Returns when the orders, or their absence, are as wanted.
    pub(super) async fn wait(&mut self, is_wanted: impl Fn(Option<&Orders>) -> bool) {
        let is_closed = self.0.wait_for(|assignments| is_wanted(fresh(assignments))).await.is_err();
        if is_closed {
            // The member has stopped, which cancels the caller.
            std::future::pending::<()>().await;
        }
    }
}

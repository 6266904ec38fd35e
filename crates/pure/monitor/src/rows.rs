//! Small formatting helpers for the status rows that clients show for volumes, backups and restores.

use std::time::Duration;

use skep_model::data::volume::HostVolumes;
use skep_model::time::in_words;
use skep_model::{NodeId, Timestamp};
use skep_store::View;

pub(crate) fn report<'a>(view: &'a View, node: &NodeId) -> Option<&'a HostVolumes> {
    view.get::<HostVolumes>(node.as_str()).map(|stored| stored.spec)
}

/// A node that was removed has only its id.
pub(crate) fn hostname(view: &View, id: &NodeId) -> String {
    view.node_name(id)
}

pub(crate) fn time(time: Option<Timestamp>) -> String {
    time.map(|time| time.to_string()).unwrap_or_default()
}

pub(crate) fn pause_in_words(pause: Duration) -> String {
    if pause < Duration::from_secs(1) { "under a second".to_owned() } else { in_words(pause) }
}

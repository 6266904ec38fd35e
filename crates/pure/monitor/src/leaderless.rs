//! Stops status output from showing healthy states while the swarm has no leader.
//!
//! Only a leader sends test requests to services and records the end of tasks, so a stored healthy state may be out of
//! date.

use skep_model::monitoring::explain::{Explanation, Finding, Topic};
use skep_model::monitoring::overview::{
    Health, HealthState, NodeRowState, Overview, ReplicationState, Tone, VolumeRow,
};

const REASON: &str = "The swarm has no leader, so nothing is checked, and this is the last known state.";

pub fn doubt_state(health: &mut Health) {
    if health.tone < Tone::Warning {
        *health = crate::health::health(HealthState::Unknown, Tone::Warning, REASON);
    }
}

/// A replicated volume may have frozen since its last report.
pub fn doubt_volume(volume: &mut VolumeRow) {
    if let Some(replication) = &mut volume.replication {
        replication.summary = format!("{REASON} {}", replication.summary);
        (replication.state, replication.failing) = (ReplicationState::Unknown, true);
    }
    volume.summary = format!("{REASON} {}", volume.summary);
}

pub fn doubt_overview(overview: &mut Overview) {
    for node in overview.nodes.values_mut().flatten().filter(|node| node.state == NodeRowState::Ready) {
        node.state = NodeRowState::Unknown;
    }
    overview.volumes.values_mut().flatten().for_each(doubt_volume);
    let services = overview.services.values_mut().flatten().map(|row| &mut row.health);
    services.chain(overview.stacks.values_mut().flatten().map(|row| &mut row.health)).for_each(doubt_state);
}

pub fn doubt_explanation(explanation: &mut Explanation) {
    let advice = "More than half of the managers must be online: `docker node ls` shows which are missing.".to_owned();
    explanation.findings.insert(0, Finding { about: Topic::Node, says: REASON.to_owned(), advice });
    explanation.as_asked = false;
}

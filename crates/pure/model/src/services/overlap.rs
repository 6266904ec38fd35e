//! Decides whether a new task may start while the task that it replaces still runs, and gives the reason if not.
//! Canaries, rebalancing and a deploy's default update order depend on this.

use crate::networking::network::HOST;
use crate::services::service::{PublishMode, ServiceSpec};
use crate::services::stop_after::STOP_AFTER_LABEL;
use crate::services::storage::{FAILOVER_DELAY_LABEL, written_by};

/// A reason why a task cannot start beside the one that it replaces, the gravest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverlapObstacle {
    WritesData,
    /// A label promises that the task never runs twice.
    Fenced,
    FixedIdentity,
    HostPort,
    Device,
    LimitPerNode,
}

impl OverlapObstacle {
    /// Whether it also keeps the new task from starting on another node.
    pub fn holds_across_nodes(self) -> bool {
        match self {
            Self::WritesData | Self::Fenced | Self::FixedIdentity => true,
            Self::HostPort | Self::Device | Self::LimitPerNode => false,
        }
    }

    /// Continues the words "the service".
    pub fn phrase(self) -> &'static str {
        match self {
            Self::WritesData => "writes to a volume or to a folder of its host",
            Self::Fenced => "has skep.stop-after or skep.failover-delay",
            Self::FixedIdentity => "has a fixed name or address",
            Self::HostPort => "uses ports of its host",
            Self::Device => "uses a device",
            Self::LimitPerNode => "limits its tasks per node",
        }
    }
}

/// Returns the gravest reason why two tasks of a slot cannot overlap, or `None` if they can.
pub fn overlap_obstacle(spec: &ServiceSpec) -> Option<OverlapObstacle> {
    let extras = || spec.task.containers().filter_map(|container| container.extras.as_ref());
    let has_identity = extras().any(|extras| !extras.container_name.is_empty() || !extras.mac_address.is_empty())
        || spec.networks().iter().any(|network| network.address.is_some());
    if written_by(&spec.task).next().is_some() {
        Some(OverlapObstacle::WritesData)
    } else if spec.labels.contains_key(STOP_AFTER_LABEL) || spec.labels.contains_key(FAILOVER_DELAY_LABEL) {
        Some(OverlapObstacle::Fenced)
    } else if has_identity {
        Some(OverlapObstacle::FixedIdentity)
    } else if has_host_port(spec) {
        Some(OverlapObstacle::HostPort)
    } else if extras().any(|extras| !extras.devices.is_empty() || !extras.device_requests.is_empty()) {
        Some(OverlapObstacle::Device)
    } else if spec.task.placement.as_ref().is_some_and(|placement| placement.max_replicas > 0) {
        Some(OverlapObstacle::LimitPerNode)
    } else {
        None
    }
}

pub(crate) fn has_host_port(spec: &ServiceSpec) -> bool {
    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    ports.any(|port| port.mode == PublishMode::Host) || spec.networks().iter().any(|network| network.target == HOST)
}

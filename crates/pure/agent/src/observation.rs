//! The result of inspecting one container on the host: whether it exists, runs and is healthy, and how it exited.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use skep_model::NetworkId;
use skep_model::services::service::{PortConfig, Protocol, PublishMode};
use skep_model::services::task::Task;

/// Delay before a failed observation or removal is repeated.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Result of looking for a task's container on the host. If the look-up failed it is Unknown, never Absent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observation {
    Absent,
    /// The look-up failed; the machine repeats it.
    Unknown,
    Known {
        container_id: String,
        state: ContainerFacts,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContainerFacts {
    Created,
    Running {
        pid: i64,
        /// `None` without a health check.
        health: Option<Health>,
        host_ports: Vec<PortConfig>,
        addresses: BTreeMap<NetworkId, Ipv4Addr>,
    },
    Exited(Exit),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    Starting,
    Healthy,
    Unhealthy,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exit {
    pub code: i64,
    /// Further cause (`OOM killed`), or empty.
    pub cause: String,
}

/// A running container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Started {
    pub pid: i64,
    /// It has a health check, so it counts as running once that succeeds.
    pub has_health_check: bool,
    /// Host-mode ports as they are bound.
    pub host_ports: Vec<PortConfig>,
    /// Addresses on node-local networks.
    pub addresses: BTreeMap<NetworkId, Ipv4Addr>,
    /// Ports that the image or the service exposes, such as `80/tcp`.
    pub exposed_ports: Vec<String>,
    /// Paths of its anonymous volumes.
    pub anonymous_volumes: Vec<String>,
    /// Paths of newer files of its image that its volumes cover.
    pub hidden_files: Vec<String>,
    /// Id of its image, if no registry is known to have that.
    pub unpublished_image: Option<String>,
}

/// TCP ports to which the mesh sends connections. There is no way to see whether a program waits for datagrams.
pub fn ports_awaited(task: &Task) -> Vec<u16> {
    let awaited = |p: &&PortConfig| p.mode == PublishMode::Ingress && p.protocol == Protocol::Tcp;
    task.ports.iter().filter(awaited).map(|p| p.target_port).collect()
}

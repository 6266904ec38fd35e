//! `Executor`, the trait through which a node's agent acts on its host.
//!
//! One implementation uses this host's container engine and the networking crate `net`. The other is for tests, and
//! completes every action at once.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use skep_agent::slot::Found;
use skep_agent::spec::{NodeFacts, PullRequest};
use skep_agent::task::{Observation, Started, TaskEvent};
use skep_boxed::boxed;
use skep_cluster::message::LogRequest;
use skep_cluster::transport::HostsNetwork;
use skep_engine::volume::Seals;
use skep_model::containers::secret::{Config, Secret};
use skep_model::data::volume::Marker;
use skep_model::data::volume::occupancy::{KnownHomes, Occupants};
use skep_model::networking::network::NetworkSpec;
use skep_model::nodes::node::NodeDescription;
use skep_model::services::task::Task;
use skep_model::worker::plan::HostPlan;
use skep_model::{ConfigId, NetworkId, SecretId, ServiceId, TaskId, Timestamp};
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, watch};

use super::pods::Pods;
use crate::proxy::HostProxy;

/// Assigned objects that a task's container depends on.
#[derive(Clone, Debug)]
pub(crate) struct TaskContext {
    pub(crate) node: NodeFacts,
    pub(crate) secrets: BTreeMap<SecretId, Secret>,
    pub(crate) configs: BTreeMap<ConfigId, Config>,
    pub(crate) networks: BTreeMap<NetworkId, NetworkSpec>,
}

#[derive(Clone, Debug)]
pub(crate) struct LogLine {
    pub(crate) service_id: ServiceId,
    pub(crate) stderr: bool,
    pub(crate) at: Timestamp,
    pub(crate) data: Bytes,
    pub(crate) attributes: skep_model::Labels,
}

pub(crate) type LogLines = BoxStream<'static, Result<LogLine, String>>;

/// Errors are texts for users: they become a task's `status.err`. Every call may be repeated.
#[boxed]
pub(crate) trait Executor: Send + Sync + 'static {
    /// `address` is this node's own, if it is known.
    async fn describe(&self, root_pem: &str, address: Option<IpAddr>) -> NodeDescription;
    /// Returns when the description has changed in a way that the leader should learn at once.
    async fn description_changed(&self) {
        std::future::pending::<()>().await;
    }
    async fn observe(&self, task: &Task) -> Observation;
    async fn pull(&self, task: &Task) -> Result<(), String>;
    /// Gets one image. With `refreshes`, the registry is asked even if the host has it.
    async fn pull_for_pod(&self, _request: &PullRequest, _refreshes: bool) -> Result<(), String> {
        Ok(())
    }
    async fn create(&self, task: &Task, context: &TaskContext) -> Result<String, String>;
    /// Whether other hosts may reach a volume that the container writes to.
    fn has_shared_volume(&self, container_id: &str) -> bool;
    /// Returns the processor time that a container has used, if it can be read. Blocks.
    fn cpu_time(&self, _container_id: &str) -> Option<Duration> {
        None
    }
    /// Returns the bytes of memory that the containers of a task use. Blocks.
    fn working_set(&self, _container_id: &str) -> Option<u64> {
        None
    }
    /// Reads a volume's marker from the disk.
    async fn volume_marker(&self, _name: &str) -> Option<Marker> {
        None
    }
    /// Has the report of this host's volumes read again, because a volume is not as the leader expects.
    fn recheck_volumes(&self) {}
    /// Sets the function that tells which volumes may get no new writer.
    fn use_seals(&self, _seals: Seals) {}
    /// Gives the engine the swarm's homes. Those from saved assignments apply only if it has none.
    fn follow_homes(&self, _homes: KnownHomes, _is_fresh: bool) {}
    /// Follows the containers that write to volumes and folders.
    fn occupants(&self) -> watch::Receiver<Occupants> {
        watch::Sender::default().subscribe()
    }
    /// Gives the container its secrets and configs again, if an earlier daemon has created it.
    fn restore_files(&self, _task: &Task, _context: &TaskContext, _container_id: &str) -> Result<(), String> {
        Ok(())
    }
    /// `None` in tests without a host.
    fn pods(&self) -> Option<Pods> {
        None
    }
    async fn start(&self, task: &Task, container_id: &str) -> Result<Started, String>;
    /// Returns when a container without a health check listens on one of the ports or has ended, at the latest after
    /// `at_most`.
    async fn listening(&self, container_id: &str, ports: &[u16], at_most: Duration);
    /// Sends `HealthChanged` for each change and finally `Exited`, also if the container ended before the call.
    async fn watch(&self, container_id: &str, events: mpsc::Sender<TaskEvent>);
    /// Lets open requests end before it sends the stop signal.
    async fn stop(&self, container_id: &str, drain: skep_agent::drain::Drain, grace: Duration) -> Result<(), String>;
    async fn kill(&self, container_id: &str) -> Result<(), String>;
    /// Sets the time since boot at which the container is killed, even without a daemon, unless a later lease extends
    /// it.
    async fn lease(&self, container_id: &str, until: Duration) -> Result<(), String>;
    async fn remove(&self, task: &Task, container_id: Option<&str>) -> Result<(), String>;
    /// Returns the tasks that have a container here, whoever created it.
    async fn found(&self) -> Vec<Found>;
    /// Removes the container of a task that is no longer known.
    async fn remove_stray(&self, task: &TaskId) -> Result<(), String>;
    /// Returns true if new connections now go only where the plan says.
    async fn apply(&self, plan: &Arc<HostPlan>) -> bool;
    /// Path of the [journal](super::plan_journal) of applied plans. `None` in tests without a host.
    fn plan_journal(&self) -> Option<PathBuf> {
        None
    }
    fn hosts_network(&self) -> HostsNetwork {
        HostsNetwork::default()
    }
    /// Returns the plain containers that concern the proxy.
    fn routed_containers(&self) -> Vec<skep_model::routing::proxy::RoutedContainer> {
        Vec::new()
    }
    /// Returns when those may have changed. It has one caller at a time.
    async fn routed_containers_changed(&self) {
        std::future::pending::<()>().await;
    }
    /// `None` in tests without a host.
    fn proxy(&self) -> Option<Arc<HostProxy>> {
        None
    }
    /// Serves a manager's connection to the API of this host's containers.
    async fn serve(&self, connection: DuplexStream);
    async fn logs(&self, task: &TaskId, request: &LogRequest) -> Result<LogLines, String>;
}

//! `Member`, this host while it belongs to a swarm. It holds the node's identity, the agent that runs its tasks and, if
//! the node is a manager, the manager's components.

mod certificate;
mod departure;
mod role;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use skep_agent::backups::JobStates;
use skep_cluster::ca::CertificateFiles;
use skep_cluster::gossip::Gossip;
use skep_cluster::message::{RemoteManager, Trust};
use skep_cluster::transport::LiveTls;
use skep_cluster::{NodeError, Result};
use skep_control::dispatch::Gossip as Opinion;
use skep_model::NodeId;
use skep_model::nodes::node::Role;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::server::Router;

use crate::agent_loop::{
    Assignments, Executor, ImageReport, InForce, REMOVED, SessionLoop, SharedReports, VolumeReport, WorkerLoop,
    plan_journal, run_plane, saved_assignments,
};
use crate::config::NodeConfig;
use crate::events::EventLog;
use crate::info::{LocalState, SwarmInfo};
use crate::manager::Manager;
use crate::state::{SavedState, StateFiles};

/// Interval for checking whether a join is complete.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

pub(crate) struct Member {
    config: NodeConfig,
    state: Mutex<SavedState>,
    state_files: StateFiles,
    certificates: CertificateFiles,
    tls: LiveTls,
    /// May be running before the other managers have admitted it.
    manager: RwLock<Option<Arc<Manager>>>,
    /// The list that the leader sent last.
    managers: watch::Sender<Vec<RemoteManager>>,
    connected: watch::Receiver<bool>,
    removed: watch::Receiver<bool>,
    wanted_role: watch::Sender<Option<Role>>,
    wanted_trust: watch::Sender<Option<Trust>>,
    executor: Arc<dyn Executor>,
    assignments: watch::Sender<Option<Assignments>>,
    volume_report: watch::Sender<VolumeReport>,
    image_report: watch::Sender<ImageReport>,
    job_states: watch::Sender<JobStates>,
    events: Arc<EventLog>,
    gossip: Gossip,
    cancel: CancellationToken,
    tasks: TaskTracker,
}

/// Returns the nodes of the swarm, with their addresses.
fn addresses(assignments: Option<&Assignments>) -> BTreeMap<NodeId, Ipv4Addr> {
    let Some(Assignments { set, .. }) = assignments else { return BTreeMap::new() };
    set.nodes.keys().filter_map(|id| Some((id.clone(), set.address_of(id)?))).collect()
}

fn as_remote(manager: &Manager) -> RemoteManager {
    RemoteManager { node_id: manager.node_id().clone(), addr: manager.address().to_string() }
}

impl Member {
    #[expect(clippy::too_many_arguments, reason = "one call site; a struct would only repeat the fields")]
    pub(crate) fn start(
        config: NodeConfig,
        state: SavedState,
        state_files: StateFiles,
        certificates: CertificateFiles,
        tls: LiveTls,
        manager: Option<Arc<Manager>>,
        executor: Arc<dyn Executor>,
        events: Arc<EventLog>,
        gossip: Gossip,
        sharing: Router,
    ) -> Arc<Self> {
        let node_id = state.node_id.clone();
        let (assignments, _) = watch::channel(saved_assignments(&state_files, &*executor));
        let (managers, _) = watch::channel(state.managers.clone());
        let (connected_sender, connected) = watch::channel(false);
        let (wanted_role, _) = watch::channel(None);
        let (wanted_trust, _) = watch::channel(None);
        let (removed_sender, removed) = watch::channel(false);
        let reports = Arc::new(SharedReports::default());
        let (answered, _) = watch::channel(None);
        let (cancel, tasks) = (CancellationToken::new(), TaskTracker::new());

        let advertised = (state.advertise_given && !state.advertise.ip().is_unspecified())
            .then_some(state.advertise.ip())
            .or(manager.is_some().then_some(state.advertise.ip()));
        let in_force = watch::Sender::new(InForce::None);
        let volume_report = watch::Sender::new(VolumeReport::None);
        let image_report = watch::Sender::new(ImageReport::None);
        let (loads, meter) = crate::agent_loop::measure_load(executor.clone(), assignments.subscribe());
        tasks.spawn(cancel.clone().run_until_cancelled_owned(meter));
        let session = SessionLoop {
            node_id: node_id.clone(),
            tls: tls.clone(),
            timing: config.timing,
            main_runtime: config.runtimes.main.clone(),
            format: config.format,
            executor: executor.clone(),
            reports: reports.clone(),
            volumes: volume_report.subscribe(),
            images: image_report.subscribe(),
            loads,
            assignments: assignments.clone(),
            gossip: gossip.clone(),
            in_force: in_force.subscribe(),
            answered: answered.clone(),
            managers: managers.clone(),
            connected: connected_sender,
            removed: removed_sender,
            wanted_role: wanted_role.clone(),
            wanted_trust: wanted_trust.clone(),
            advertise: state.data_path.or(advertised),
        };
        let names = (node_id.clone(), config.hostname.clone());
        tasks.spawn(WorkerLoop::run(
            executor.clone(),
            reports,
            names,
            assignments.subscribe(),
            answered.subscribe(),
            cancel.clone(),
        ));
        let plane = run_plane(
            node_id,
            executor.clone(),
            state_files.clone(),
            assignments.subscribe(),
            in_force,
            cancel.clone(),
        );
        tasks.spawn(plane);
        tasks.spawn_on(session.run(cancel.clone()), &config.runtimes.cluster);
        let listen = state.listen.ip();
        // Layers would delay heartbeats on the cluster's thread.
        let (main, tracker, server_tls, stop) =
            (config.runtimes.main.clone(), tasks.clone(), tls.clone(), cancel.clone());
        let serve = move |listener| {
            tracker.spawn_on(
                stop.clone()
                    .run_until_cancelled_owned(skep_cluster::transport::serve(listener, server_tls, sharing, stop)),
                &main,
            )
        };
        let gossiping = gossip.clone().run(
            state.node_id.clone(),
            (listen, executor.hosts_network()),
            assignments.subscribe(),
            // Gossip would tell every host of every other, so a large swarm has none.
            |assignments| addresses(assignments.as_ref().filter(|current| current.set.large_swarm_period().is_none())),
            serve,
            cancel.clone(),
        );
        tasks.spawn_on(gossiping, &config.runtimes.cluster);

        let member = Arc::new(Self {
            config,
            state: Mutex::new(state),
            state_files,
            certificates,
            tls,
            manager: RwLock::new(manager),
            managers,
            connected,
            removed,
            wanted_role,
            wanted_trust,
            executor,
            assignments,
            volume_report,
            image_report,
            job_states: watch::Sender::default(),
            events,
            gossip,
            cancel: cancel.clone(),
            tasks: tasks.clone(),
        });
        let keeper = member.clone();
        tasks.spawn(async move {
            tokio::select! { () = cancel.cancelled() => {}, () = keeper.keep() => {} }
        });
        tasks.close();
        member
    }

    /// Runs `work` until this member stops.
    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.cancel.clone().run_until_cancelled_owned(work));
    }

    pub(crate) fn assignments(&self) -> watch::Receiver<Option<Assignments>> {
        self.assignments.subscribe()
    }

    /// The session sends each new value to the leader.
    pub(crate) fn volume_report(&self) -> &watch::Sender<VolumeReport> {
        &self.volume_report
    }

    pub(crate) fn image_report(&self) -> &watch::Sender<ImageReport> {
        &self.image_report
    }

    /// States of this host's backups and restores, which become a part of the volumes' report.
    pub(crate) fn job_states(&self) -> &watch::Sender<JobStates> {
        &self.job_states
    }

    pub(crate) fn tls(&self) -> &LiveTls {
        &self.tls
    }

    /// Addresses of the managers that this node knows.
    pub(crate) fn manager_addresses(&self) -> Vec<String> {
        self.managers.borrow().iter().map(|manager| manager.addr.clone()).collect()
    }

    /// Addresses at which this host reaches the gossip port of each node. Behind NAT, its own advertised address may
    /// not lead back to it.
    pub(crate) fn addresses(&self) -> BTreeMap<NodeId, Ipv4Addr> {
        let (node_id, listen) = self.with_state(|state| (state.node_id.clone(), state.listen.ip()));
        let mut addresses = addresses(self.assignments.borrow().as_ref());
        addresses.entry(node_id).and_modify(|own| *own = crate::address::of_listener(listen).unwrap_or(*own));
        addresses
    }

    pub(crate) fn knows(&self, id: &NodeId) -> bool {
        self.assignments
            .borrow()
            .as_ref()
            .is_some_and(|current| current.set.nodes.contains_key(id) && current.set.address_of(id).is_some())
    }

    pub(crate) fn knows_manager(&self, id: &NodeId) -> bool {
        self.managers.borrow().iter().any(|manager| manager.node_id == *id)
    }

    /// Returns whether gossip has not reached the node for longer than a busy host explains.
    pub(crate) fn has_lost(&self, id: &NodeId) -> bool {
        const LOST_FOR: Duration = Duration::from_secs(10);
        matches!(self.gossip.says().get(id), Some(Opinion::Lost { lasting }) if *lasting > LOST_FOR)
    }

    pub(crate) fn node_id(&self) -> NodeId {
        self.tls.current().identity.node_id.clone()
    }

    /// Returns the manager if consensus counts it as a voter.
    pub(crate) fn manager(&self) -> Option<Arc<Manager>> {
        self.started_manager().filter(|manager| manager.votes())
    }

    fn started_manager(&self) -> Option<Arc<Manager>> {
        self.manager.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns true if the other managers list this one at its address. Its own log is no proof: a manager that was
    /// removed while it was cut off never learns of it.
    fn is_announced(&self, manager: &Manager) -> bool {
        manager.is_promoted() && self.managers.borrow().contains(&as_remote(manager))
    }

    /// Adds this manager to the list if it leads. The list on disk may be from before its promotion, and no other
    /// manager may be left to send a newer one.
    fn list_if_leading(&self, manager: &Manager) {
        if manager.consensus().leadership().borrow().is_leader && !self.is_announced(manager) {
            self.managers.send_modify(|known| {
                known.retain(|other| other.node_id != *manager.node_id());
                known.push(as_remote(manager));
            });
        }
    }

    fn set_manager(&self, manager: Option<Arc<Manager>>) {
        *self.manager.write().unwrap_or_else(PoisonError::into_inner) = manager;
        self.events.changed.send_replace(());
    }

    fn with_state<T>(&self, f: impl FnOnce(&mut SavedState) -> T) -> T {
        f(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) async fn wait_connected(&self, limit: Duration) {
        let mut connected = self.connected.clone();
        let settled = async {
            let _ = connected.wait_for(|now| *now).await;
            // Once the node's address is known, the allocator puts it on the ingress network. That changes its version,
            // which would fail a `docker node update` that follows at once.
            let Some(manager) = self.manager() else { return };
            let mut events = manager.consensus().events();
            let is_pending = || {
                manager.view().ingress_network().is_some()
                    && manager.view().nodes().any(|node| node.attachments.is_empty())
            };
            while is_pending() && events.next().await.is_some() {}
        };
        let _ = tokio::time::timeout(limit, settled).await;
    }

    /// Waits until the swarm counts this node in its role. After `limit` the join goes on in the background.
    pub(crate) async fn wait_joined(&self, limit: Duration) -> Result<()> {
        let joined = async {
            let _ = self.connected.clone().wait_for(|now| *now).await;
            while self.role() == Role::Manager && !self.started_manager().is_some_and(|m| self.is_announced(&m)) {
                tokio::time::sleep(LOOK_AGAIN).await;
            }
        };
        tokio::time::timeout(limit, joined).await.map_err(|_| NodeError::JoinTimeout)
    }

    pub(crate) fn local_state(&self) -> LocalState {
        if *self.removed.borrow() {
            return LocalState::Error;
        }
        // A manager speaks for itself; a worker is active once a manager knows it.
        let known = self.manager().is_some() || *self.connected.borrow() || self.assignments.borrow().is_some();
        if known { LocalState::Active } else { LocalState::Pending }
    }

    /// A worker without `--advertise-addr` learns its address from the leader.
    pub(crate) fn advertised_address(&self) -> Option<IpAddr> {
        let (node_id, advertised) = self.with_state(|state| (state.node_id.clone(), state.advertise.ip()));
        if !advertised.is_unspecified() {
            return Some(advertised);
        }
        Some(self.assignments.borrow().as_ref()?.set.nodes.get(&node_id)?.vtep.into())
    }

    pub(crate) fn info(&self) -> SwarmInfo {
        let manager = self.manager();
        let view = manager.as_ref().map(|m| m.view());
        let node_addr = self.advertised_address().map(|address| address.to_string()).unwrap_or_default();
        SwarmInfo {
            node_id: Some(self.node_id()),
            cluster_id: self.tls.current().identity.cluster_id.to_string(),
            node_addr,
            state: self.local_state(),
            role: self.tls.current().identity.role,
            control_available: manager.is_some(),
            error: match self.started_manager() {
                _ if *self.removed.borrow() => REMOVED.to_owned(),
                Some(manager) => manager.consensus().why_ended().unwrap_or_default(),
                None => String::new(),
            },
            remote_managers: self.managers.borrow().clone(),
            nodes: view.as_ref().map(skep_store::View::nodes_len),
            managers: view.as_ref().map(|v| v.nodes().filter(|n| n.manager.is_some()).count()),
            cluster: view.as_ref().and_then(|v| v.cluster().map(|c| (**c).clone())),
        }
    }

    /// Returns the role in the certificate.
    fn role(&self) -> Role {
        self.tls.current().identity.role
    }

    pub(crate) fn is_connected(&self) -> bool {
        *self.connected.borrow()
    }

    #[cfg(test)]
    pub(crate) fn abandon(&self) {
        self.cancel.cancel();
        if let Some(manager) = self.started_manager() {
            manager.abandon();
        }
    }

    /// Stops the member in order; containers keep running.
    pub(crate) async fn stop(&self) {
        self.cancel.cancel();
        let _ = tokio::time::timeout(Duration::from_secs(5), self.tasks.wait()).await;
        if let Some(manager) = self.started_manager() {
            self.set_manager(None);
            manager.stop().await;
        }
    }
}

/// Removes everything that the swarm ran on this host.
pub(crate) async fn take_away(executor: &dyn Executor) {
    for task_id in executor.found().await.into_iter().map(|found| found.task_id) {
        if let Err(error) = executor.remove_stray(&task_id).await {
            tracing::warn!(task.id = %task_id, error, "cannot remove a task's container");
        }
    }
    if let Some(proxy) = executor.proxy() {
        skep_os::blocking(move || proxy.end()).await;
    }
    if let Some(path) = executor.plan_journal() {
        plan_journal::remove(&path);
    }
    executor.apply(&Arc::default()).await;
}

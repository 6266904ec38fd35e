//! The state machine of this host's swarm membership: outside a swarm, joining, inside, or leaving.
//!
//! Only one transition, such as a join, runs at a time. Code that only reads the present state never waits for a
//! transition to end.

mod alone;
mod init;
mod join;
mod locked;
mod restore;
mod retry;

use std::sync::{Arc, PoisonError, RwLock};

use skep_builder::Builder;
use skep_cluster::ca::CertificateFiles;
use skep_cluster::gossip::Gossip;
use skep_cluster::message::RemoteManager;
use skep_cluster::transport::{LiveTls, TlsMaterial};
use skep_cluster::{NodeError, Result};
use skep_engine::Engine;
use skep_model::data::volume::occupancy::KnownHomes;
use skep_model::nodes::node::Role;
use skep_net::Net;
use tokio_util::sync::CancellationToken;

use crate::address;
use crate::agent_loop::{EngineExecutor, Executor};
use crate::backups::Backups;
use crate::config::NodeConfig;
use crate::disk::DiskKeeper;
use crate::events::EventLog;
use crate::images::ImageKeeper;
use crate::info::{LocalState, SwarmInfo};
use crate::lifecycle::locked::Locked;
use crate::manager::{Manager, ManagerConfig, NodeParts, listen, new_raft_id};
use crate::member::Member;
use crate::proxy::HostProxy;
use crate::sandboxes::{CurrentMember, NetSandboxes};
use crate::sharing::Sharing;
use crate::state::{SavedState, StateFiles};
use crate::volumes::Volumes;

pub(crate) struct Host {
    pub(crate) sharing: Arc<Sharing>,
    pub(crate) proxy: Arc<HostProxy>,
    pub(crate) backups: Backups,
    volumes: Volumes,
    executor: Arc<EngineExecutor>,
    pub(crate) engine: Engine,
    sandboxes: NetSandboxes,
}

#[derive(Clone, Default)]
enum Membership {
    #[default]
    Outside,
    Joining,
    Inside(Arc<Member>),
    /// A manager whose keys are sealed until someone enters the unlock key.
    Locked(Arc<Locked>),
    /// The saved state could not be resumed; `docker swarm leave --force` is the way out.
    Broken(String),
}

pub(crate) struct Inner {
    pub(crate) config: NodeConfig,
    pub(crate) events: Arc<EventLog>,
    pub(crate) connections: std::sync::Mutex<Option<tokio::sync::mpsc::Receiver<tokio::io::DuplexStream>>>,
    host: Option<Host>,
    executor: Arc<dyn Executor>,
    gossip: Gossip,
    certificates: CertificateFiles,
    membership: RwLock<Membership>,
    transition: tokio::sync::Mutex<()>,
    /// Ends the wait of a join, which would hold up the shutdown for minutes.
    stopping: CancellationToken,
}

impl CurrentMember for Inner {
    fn current_member(&self) -> Option<Arc<Member>> {
        self.member()
    }

    fn is_outside_swarm(&self) -> bool {
        matches!(self.get(), Membership::Outside)
    }
}

impl Inner {
    pub(crate) async fn start(
        config: NodeConfig,
        engine: Engine,
        builder: Builder,
        sandboxes: NetSandboxes,
    ) -> Result<Arc<Self>> {
        let (sender, connections) = tokio::sync::mpsc::channel(1);
        let disk = DiskKeeper::new(engine.clone(), builder.clone(), config.keeps_images);
        let net = sandboxes.net().clone();
        let sharing = Sharing::new(engine.images().clone(), builder);
        let executor =
            Arc::new(EngineExecutor::new(&config, engine.clone(), sharing.clone(), net, disk.report.clone(), sender));
        let proxy = executor.proxy.clone();
        let volumes = Volumes::new(&config, engine.clone(), executor.clone(), sharing.clone());
        let backups = Backups::new(engine.clone(), config.hostname.clone());
        let host =
            Host { sharing, proxy, backups, volumes, executor: executor.clone(), engine, sandboxes: sandboxes.clone() };
        let inner = Self::start_with(config, executor, Some(host)).await?;
        sandboxes.serve(&(inner.clone() as _));
        disk.start(&(inner.clone() as _));
        *inner.connections.lock().unwrap_or_else(PoisonError::into_inner) = Some(connections);
        Ok(inner)
    }

    /// Starts with another executor and without an engine.
    pub(crate) async fn start_without_host(config: NodeConfig, executor: Arc<dyn Executor>) -> Result<Arc<Self>> {
        Self::start_with(config, executor, None).await
    }

    async fn start_with(config: NodeConfig, executor: Arc<dyn Executor>, host: Option<Host>) -> Result<Arc<Self>> {
        let inner = Arc::new(Self {
            certificates: CertificateFiles::new(&config.swarm_dir()),
            config,
            events: Arc::new(EventLog::new()),
            connections: std::sync::Mutex::default(),
            host,
            executor,
            gossip: Gossip::default(),
            membership: RwLock::default(),
            transition: tokio::sync::Mutex::default(),
            stopping: CancellationToken::new(),
        });
        if let Some(host) = &inner.host {
            host.sharing.serve(&(inner.clone() as _));
        }
        let _guard = inner.transition.lock().await;
        inner.undo_half_a_restore();
        inner.take_up().await;
        inner.settle_restore().await;
        if inner.is_outside_swarm() {
            inner.forget_homes();
        }
        drop(_guard);
        if matches!(inner.get(), Membership::Broken(_)) {
            tokio::spawn(retry::keep_trying(Arc::downgrade(&inner)));
        }
        Ok(inner)
    }

    /// Resumes from the files on disk and sets the resulting state.
    async fn take_up(self: &Arc<Self>) {
        self.set(match Box::pin(self.resume()).await {
            Ok(Some(member)) => Membership::Inside(member),
            Ok(None) => Membership::Outside,
            Err(NodeError::Locked) => {
                tracing::warn!("this manager is locked; unlock it with `docker swarm unlock`");
                Membership::Locked(Locked::start(&self.config, self.executor.clone()))
            }
            Err(error) => {
                tracing::error!(%error, "cannot rejoin the swarm from the saved state");
                Membership::Broken(error.to_string())
            }
        });
    }

    pub(crate) fn host(&self) -> &Host {
        self.host.as_ref().expect("a node started by the daemon has a host; only stand-ins start without")
    }

    /// `None` in this crate's tests, which start without a host.
    pub(crate) fn net_if_any(&self) -> Option<&Net> {
        self.host.as_ref().map(|host| host.sandboxes.net())
    }

    /// `None` in this crate's tests, which start without a host.
    pub(crate) fn sharing_if_any(&self) -> Option<&crate::sharing::Sharing> {
        self.host.as_ref().map(|host| &*host.sharing)
    }

    pub(crate) fn engine(&self) -> &Engine {
        &self.host().engine
    }

    pub(crate) fn net(&self) -> &Net {
        self.host().sandboxes.net()
    }

    fn get(&self) -> Membership {
        self.membership.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, membership: Membership) {
        *self.membership.write().unwrap_or_else(PoisonError::into_inner) = membership;
    }

    pub(crate) fn member(&self) -> Option<Arc<Member>> {
        match self.get() {
            Membership::Inside(member) => Some(member),
            Membership::Outside | Membership::Joining | Membership::Locked(_) | Membership::Broken(_) => None,
        }
    }

    pub(crate) fn manager(&self) -> Result<Arc<Manager>> {
        let member = match self.get() {
            Membership::Inside(member) => member,
            Membership::Locked(_) => return Err(NodeError::Locked),
            Membership::Outside | Membership::Joining | Membership::Broken(_) => return Err(NodeError::NoSwarm),
        };
        member.manager().ok_or(NodeError::NotManager)
    }

    fn files(&self) -> (StateFiles, CertificateFiles) {
        (StateFiles::new(&self.config.swarm_dir()), self.certificates.clone())
    }

    /// Deletes all files of the swarm that this host was in.
    fn forget(&self) -> Result<()> {
        self.forget_homes();
        self.certificates.forget();
        self.files().0.forget()
    }

    /// Ends the engine's care for the data of a swarm.
    fn forget_homes(&self) {
        if let Some(host) = &self.host {
            let volumes = host.engine.volumes();
            volumes.follow_homes(KnownHomes { awaited: volumes.homes().awaited.clone(), ..KnownHomes::default() });
        }
    }

    /// Restores the member that this host was when the daemon last ran.
    async fn resume(self: &Arc<Self>) -> Result<Option<Arc<Member>>> {
        let (state_files, certificates) = self.files();
        let Some(mut state) = state_files.load()? else { return Ok(None) };
        // The network may have changed an address that was detected rather than given.
        let ip = state.advertise.ip();
        if !state.advertise_given && !ip.is_unspecified() && !ip.is_loopback() && !address::is_own(ip) {
            match address::advertise("", self.config.default_advertise.as_deref(), state.listen) {
                Ok(found) => state.move_to(found),
                Err(error) => tracing::warn!(%error, "keeping an advertised address this host does not have"),
            }
        }
        let tls = self.tls_of(&certificates)?;
        let role = tls.current().identity.role;
        let manager = match (role, state.raft_id) {
            // A Raft id must not vote again without its log: the member joins anew under another id.
            (Role::Manager, Some(raft_id)) if state_files.has_raft() => {
                let listener = listen(state.listen).await?;
                let config = self.manager_config(&state, raft_id, &tls, &certificates)?;
                alone::rewrite_log(&state, &config).await?;
                let manager = Manager::start(config, listener).await?;
                if state.alone_from.is_some() {
                    alone::take_over(&manager, state.advertise, &self.config.hostname.get()).await?;
                    state.alone_from = None;
                    state.managers =
                        vec![RemoteManager { node_id: state.node_id.clone(), addr: state.advertise.to_string() }];
                    state_files.save(&state)?;
                }
                Some(manager)
            }
            (Role::Manager | Role::Worker, _) => None,
        };
        Ok(Some(self.member_of(state, tls, manager).await))
    }

    fn tls_of(&self, certificates: &CertificateFiles) -> Result<LiveTls> {
        let Some((root, certificate, key)) = certificates.load()? else {
            return Err(NodeError::Certificate("the node's certificate is missing".into()));
        };
        Ok(LiveTls::new(TlsMaterial::new(&root, &certificate, &key)?))
    }

    async fn member_of(&self, state: SavedState, mut tls: LiveTls, manager: Option<Arc<Manager>>) -> Arc<Member> {
        tls.hosts_network = self.executor.hosts_network();
        if let Some(host) = &self.host
            && let Err(error) = host.sandboxes.net().ensure_gwbridge().await
        {
            tracing::warn!(%error, "cannot make docker_gwbridge");
        }
        if let Some(host) = &self.host {
            host.sandboxes.net().set_listen_address(state.listen.ip());
        }
        let (state_files, certificates) = self.files();
        let router = crate::sharing::router(self.host.as_ref().map(|host| host.sharing.clone()))
            .add_optional_service(self.host.as_ref().map(|host| crate::anywhere::service(host.sharing.clone())))
            .add_optional_service(self.host.as_ref().map(|host| host.volumes.service()));
        let member = Member::start(
            self.config.clone(),
            state,
            state_files,
            certificates,
            tls,
            manager,
            self.executor.clone(),
            self.events.clone(),
            self.gossip.clone(),
            router,
        );
        if let Some(host) = &self.host {
            let sharing = host.sharing.clone();
            let volumes = host.volumes.service();
            let router = move || crate::sharing::router(Some(sharing.clone())).add_service(volumes.clone());
            crate::anywhere::keep(&member, self.executor.hosts_network(), router);
            host.sandboxes.keep_attachments(&member);
            host.volumes.keep(&member);
            host.backups.follow(&member);
            crate::host_settings::follow(&member);
            ImageKeeper::start(&member, host.engine.clone(), host.executor.clone());
        }
        member
    }

    fn manager_config(
        &self,
        state: &SavedState,
        raft_id: u64,
        tls: &LiveTls,
        certificates: &CertificateFiles,
    ) -> Result<ManagerConfig> {
        let proxy = self.executor.proxy();
        let node = NodeParts { config: &self.config, certificates, events: &self.events, gossip: &self.gossip, proxy };
        ManagerConfig::new(node, state, raft_id, tls)
    }

    /// Removes the files of a failed attempt.
    fn undo(&self, error: NodeError) -> NodeError {
        if let Err(left) = self.forget() {
            tracing::warn!(error = %left, "cannot clean up");
        }
        self.set(Membership::Outside);
        error
    }

    fn refuse_if_inside(&self) -> Result<()> {
        match self.get() {
            Membership::Outside => Ok(()),
            Membership::Joining | Membership::Inside(_) | Membership::Locked(_) | Membership::Broken(_) => {
                Err(NodeError::AlreadyInSwarm)
            }
        }
    }

    pub(crate) async fn leave(self: &Arc<Self>, force: bool) -> Result<()> {
        let _guard = self.transition.lock().await;
        self.end_membership(force).await?;
        if let Some(host) = &self.host {
            host.sandboxes.disconnect_from_swarm(&host.engine).await;
            host.volumes.take_copies_down().await;
        }
        Ok(())
    }

    async fn end_membership(self: &Arc<Self>, force: bool) -> Result<()> {
        let member = match self.get() {
            Membership::Inside(member) => member,
            Membership::Broken(_) if force => {
                crate::member::take_away(self.executor.as_ref()).await;
                self.forget()?;
                self.set(Membership::Outside);
                return Ok(());
            }
            Membership::Locked(locked) if force => {
                locked.stop().await;
                crate::member::take_away(self.executor.as_ref()).await;
                self.forget()?;
                self.set(Membership::Outside);
                return Ok(());
            }
            Membership::Locked(_) => return Err(NodeError::LeaveLocked),
            Membership::Broken(error) => return Err(NodeError::Internal(error)),
            Membership::Outside | Membership::Joining => return Err(NodeError::NotInSwarm),
        };
        if !force {
            let mut objections = Vec::from_iter(member.manager().map(|manager| manager.leave_warning()));
            objections.extend(crate::volumes::objection_to_leaving(&member));
            if !objections.is_empty() {
                return Err(NodeError::LeaveRefused(objections.join(" ")));
            }
        }
        let swarm_goes_on = !member.is_last_manager();
        member.leave().await;
        if let Some(host) = &self.host {
            host.volumes.discard_arriving().await;
            if swarm_goes_on {
                let volumes = host.engine.volumes();
                volumes.follow_homes(volumes.homes().after_leaving());
            }
        }
        self.forget()?;
        self.set(Membership::Outside);
        Ok(())
    }

    pub(crate) async fn announce_restart(&self) {
        self.stopping.cancel();
        let _guard = self.transition.lock().await;
        if let Membership::Inside(member) = self.get() {
            member.announce_restart().await;
        }
    }

    pub(crate) async fn shutdown(&self) {
        self.stopping.cancel();
        let _guard = self.transition.lock().await;
        match self.get() {
            Membership::Inside(member) => member.stop().await,
            Membership::Locked(locked) => locked.stop().await,
            Membership::Outside | Membership::Joining | Membership::Broken(_) => {}
        }
        self.set(Membership::Outside);
    }

    /// Stops as if the process had been killed.
    #[cfg(test)]
    pub(crate) fn abandon(&self) {
        if let Membership::Inside(member) = self.get() {
            member.abandon();
        }
    }

    #[cfg(test)]
    pub(crate) fn gossip(&self) -> &Gossip {
        &self.gossip
    }

    pub(crate) fn local_state(&self) -> LocalState {
        match self.get() {
            Membership::Outside => LocalState::Inactive,
            Membership::Joining => LocalState::Pending,
            Membership::Locked(_) => LocalState::Locked,
            Membership::Broken(_) => LocalState::Error,
            Membership::Inside(member) => member.local_state(),
        }
    }

    pub(crate) fn info(&self) -> SwarmInfo {
        let state = self.local_state();
        match self.get() {
            Membership::Outside | Membership::Joining => SwarmInfo { state, ..SwarmInfo::default() },
            Membership::Locked(_) => SwarmInfo { state, error: NodeError::Locked.to_string(), ..SwarmInfo::default() },
            Membership::Broken(error) => SwarmInfo { state, error, ..SwarmInfo::default() },
            Membership::Inside(member) => member.info(),
        }
    }
}

//! Keeps this node in the role that its certificate names: a promoted worker starts its manager components, and a
//! demoted manager stops them.
//!
//! The same loop renews the certificate after 50 to 80 percent of the certificate's lifetime.

use std::time::Duration;

use skep_agent::role::{ManagerState, RETRY as ROLE_RETRY, RoleAction, RoleState};
use skep_cluster::Result;
use skep_cluster::message::RemoteManager;
use skep_model::nodes::node::Role;
use tokio::sync::watch;

use super::Member;
use crate::manager::{Manager, ManagerConfig, NodeParts};

const RENEW_RETRY: Duration = Duration::from_secs(5);
/// Delay before consensus restarts after it ended on this host; long enough to limit the load if it keeps failing.
const BEGIN_AGAIN: Duration = Duration::from_secs(5);

impl Member {
    /// Saves changed lists of managers, follows the wanted role and root, and renews the certificate.
    pub(super) async fn keep(&self) {
        let mut managers = self.managers.subscribe();
        managers.mark_changed();
        let mut wanted = self.wanted_role.subscribe();
        let mut trust = self.wanted_trust.subscribe();
        let random = rand::random();
        let mut pause = ROLE_RETRY;
        loop {
            let role = *wanted.borrow_and_update();
            let manager = self.started_manager();
            let state = RoleState {
                wanted: role,
                certified: self.role(),
                manager: self.manager_state(manager.as_deref()),
                root_changed: trust.has_changed().unwrap_or(false),
            };
            let (step, outcome) = match (state.next_action(), manager) {
                (Some(RoleAction::RenewCertificate), _) => {
                    let renewed = self.renew().await;
                    ("renew the certificate for another role", renewed.map(|()| role == Some(self.role())))
                }
                (Some(RoleAction::StartManager), _) => {
                    ("start the manager", Box::pin(self.become_manager()).await.map(|()| true))
                }
                (Some(RoleAction::StopManager), Some(manager)) => {
                    ("stop the manager", self.become_worker(&manager).await.map(|()| true))
                }
                (Some(RoleAction::AdoptRoot), _) => {
                    let due = trust.borrow_and_update().clone();
                    let followed = self.follow_trust(due).await;
                    if !matches!(followed, Ok(true)) {
                        trust.mark_changed();
                    }
                    ("adopt the swarm's root certificate", followed)
                }
                (Some(RoleAction::RestartConsensus), Some(manager)) => {
                    tokio::time::sleep(BEGIN_AGAIN).await;
                    ("take part in consensus again", self.begin_again(&manager).await.map(|()| true))
                }
                (Some(RoleAction::JoinConsensus), Some(manager)) => {
                    let remotes = self.manager_addresses();
                    let joined = tokio::select! {
                        joined = manager.join_consensus(&remotes) => joined,
                        // A second demotion ends the wait. The leader may repeat the role it wants, so only a change to
                        // worker counts.
                        _ = wanted.wait_for(|role| *role == Some(Role::Worker)) => Ok(true),
                    };
                    // The leader's new list of managers may arrive before the next attempt.
                    match joined {
                        Ok(true) => {
                            self.list_if_leading(&manager);
                            ("join consensus", Ok(false))
                        }
                        Ok(false) => ("renew a certificate from before a demotion", self.renew().await.map(|()| false)),
                        Err(error) => ("join consensus", Err(error)),
                    }
                }
                _ => {
                    tokio::select! {
                        changed = managers.changed() => {
                            if changed.is_err() { return }
                            self.save_managers(&mut managers);
                        }
                        changed = wanted.changed() => if changed.is_err() { return },
                        () = async {
                            tokio::select! {
                                () = self.renewal_due(random) => {}
                                () = self.certificates.exposed() => {}
                            }
                        } => if let Err(error) = self.renew().await {
                            tracing::warn!(%error, "cannot renew the certificate");
                            tokio::time::sleep(RENEW_RETRY).await;
                        },
                        changed = trust.changed() => {
                            if changed.is_err() { return }
                            trust.mark_changed();
                        }
                        () = self.consensus_ended() => {}
                    }
                    continue;
                }
            };
            match outcome {
                Ok(true) => pause = ROLE_RETRY,
                Ok(false) => tokio::time::sleep(ROLE_RETRY).await,
                Err(error) => {
                    tracing::warn!(error = &error as &dyn std::error::Error, "cannot {step}");
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(RENEW_RETRY);
                }
            }
        }
    }

    fn save_managers(&self, managers: &mut watch::Receiver<Vec<RemoteManager>>) {
        let known = managers.borrow_and_update().clone();
        let state = self.with_state(|state| {
            state.managers = known;
            state.clone()
        });
        if let Err(error) = self.state_files.save(&state) {
            tracing::warn!(%error, "cannot save the list of managers");
        }
    }

    fn manager_state(&self, manager: Option<&Manager>) -> ManagerState {
        match manager {
            None => ManagerState::Absent,
            Some(manager) if manager.consensus().has_ended() => ManagerState::Failed,
            Some(manager) if !self.is_announced(manager) => ManagerState::Outside,
            Some(_) => ManagerState::Voting,
        }
    }

    async fn become_worker(&self, manager: &Manager) -> Result<()> {
        self.set_manager(None);
        manager.stop().await;
        self.state_files.forget_raft()?;
        self.certificates.forget_log_key()?;
        // A worker needs no lock, and nobody would unlock it.
        self.certificates.unseal()?;
        let state = self.with_state(|state| {
            state.raft_id = None;
            state.clone()
        });
        self.state_files.save(&state)
    }

    /// Waits until this manager no longer takes part in consensus.
    async fn consensus_ended(&self) {
        let Some(manager) = self.started_manager() else { return std::future::pending().await };
        // The wait wakes at every heartbeat, so it runs on the thread that is awake then.
        let (consensus, mut wait) = (manager.consensus().clone(), tokio::task::JoinSet::new());
        wait.spawn_on(async move { consensus.ended().await }, &self.config.runtimes.cluster);
        wait.join_next().await;
    }

    /// Restarts consensus from its log after a disk failure, usually a full disk, once the disk accepts writes. Reads
    /// are served until then.
    async fn begin_again(&self, manager: &Manager) -> Result<()> {
        self.state_files.try_disk()?;
        manager.stop().await;
        self.set_manager(None);
        Ok(())
    }

    async fn become_manager(&self) -> Result<()> {
        let mut state = self.with_state(|state| state.clone());
        // An interrupted attempt may have made this id a voter already: finish that one instead of adding another. A
        // Raft id must not vote again without its log, and the log is useless under another id.
        let raft_id = match state.raft_id.filter(|_| self.state_files.has_raft()) {
            Some(raft_id) => raft_id,
            None => {
                self.state_files.forget_raft()?;
                crate::manager::new_raft_id()
            }
        };
        state.raft_id = Some(raft_id);
        let own = self.assignments.borrow().as_ref().and_then(|o| o.set.nodes.get(&state.node_id).map(|n| n.vtep));
        // A worker without `--advertise-addr` is known by the address that its connections come from.
        let is_behind_nat = !state.advertise_given && own.is_some_and(|own| crate::address::is_translated(own.into()));
        if state.advertise.ip().is_unspecified() || is_behind_nat {
            state.advertise = match own {
                Some(vtep) => (vtep, state.listen.port()).into(),
                None => crate::address::advertise("", self.config.default_advertise.as_deref(), state.listen)?,
            };
            // Otherwise the next start would replace an address behind NAT with one that no other host reaches.
            state.advertise_given |= is_behind_nat;
        }
        self.state_files.save(&state)?;
        self.with_state(|own| *own = state.clone());
        let listener = crate::manager::listen(state.listen).await?;
        let node = NodeParts {
            config: &self.config,
            certificates: &self.certificates,
            events: &self.events,
            gossip: &self.gossip,
            proxy: self.executor.proxy(),
        };
        let config = ManagerConfig::new(node, &state, raft_id, &self.tls)?;
        let manager = Manager::start(config, listener).await?;
        self.set_manager(Some(manager));
        Ok(())
    }
}

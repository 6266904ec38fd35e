//! Tells the managers that this member leaves the swarm, or that its daemon restarts.

use std::time::Duration;

use skep_cluster::message::RemoteManager;
use skep_cluster::transport::{Connection, pack};

use super::{Member, take_away};

/// Longest time to announce a departure: all managers may be gone.
const GOODBYE_DEADLINE: Duration = Duration::from_secs(5);
/// Longest time to announce a restart: the leader may be gone, and the service manager waits.
const ANNOUNCE_DEADLINE: Duration = Duration::from_secs(2);

impl Member {
    pub(crate) fn is_last_manager(&self) -> bool {
        self.manager().is_some_and(|manager| manager.consensus().members().len() <= 1)
    }

    /// Announces the departure, removes this host's tasks and stops.
    pub(crate) async fn leave(&self) {
        // An open session would make the node ready again.
        self.cancel.cancel();
        if let Some(manager) = self.started_manager() {
            manager.hand_over().await;
        }
        let managers = self.managers.borrow().clone();
        if !self.is_last_manager() {
            let goodbye = self.goodbye(&managers);
            let _ = tokio::time::timeout(GOODBYE_DEADLINE, goodbye).await;
        }
        self.stop().await;
        take_away(self.executor.as_ref()).await;
    }

    /// Leaves consensus first, then the swarm. Only the leader accepts these calls, and a new leader may need a moment.
    async fn goodbye(&self, managers: &[RemoteManager]) {
        let request = |seconds| {
            let mut request = tonic::Request::new(pack(&()));
            request.set_timeout(Duration::from_secs(seconds));
            request
        };
        let mut manages = self.started_manager().is_some();
        loop {
            for remote in managers {
                let Ok(connection) = Connection::lazy(&remote.addr, &self.tls) else { continue };
                if manages && connection.control().leave_raft(request(5)).await.is_ok() {
                    manages = false;
                }
                if !manages && connection.dispatcher().leave(request(2)).await.is_ok() {
                    return;
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Tells the leader that this daemon restarts while its containers keep running, so that their tasks stay here for
    /// a while. The caller must call [`Self::stop`] next.
    pub(crate) async fn announce_restart(&self) {
        // An open session would count as the node's return.
        self.cancel.cancel();
        if let Some(manager) = self.started_manager() {
            if manager.consensus().members().len() <= 1 {
                return;
            }
            manager.hand_over().await;
        }
        let managers = self.managers.borrow().clone();
        if tokio::time::timeout(ANNOUNCE_DEADLINE, self.tell_of_restart(&managers)).await.is_err() {
            tracing::info!("could not announce the restart to the leader: tasks move after three seconds");
        }
    }

    async fn tell_of_restart(&self, managers: &[RemoteManager]) {
        loop {
            let mut is_known = false;
            for remote in managers {
                let Ok(connection) = Connection::lazy(&remote.addr, &self.tls) else { continue };
                let mut request = tonic::Request::new(pack(&()));
                request.set_timeout(ANNOUNCE_DEADLINE / 2);
                match connection.dispatcher().restart(request).await {
                    Ok(_) => return,
                    Err(status) => {
                        is_known |= status.code() != tonic::Code::Unimplemented;
                        tracing::debug!(manager = remote.addr, %status, "not told of the restart");
                    }
                }
            }
            // All managers run a release without this call.
            if !is_known {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

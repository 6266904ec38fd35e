//! Connects the dashboard to the built-in reverse proxy. It provides the socket to which the proxy forwards requests,
//! the dashboard's URL, and the CA that signs the dashboard's TLS certificates.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use skep_control::certificates;
use skep_model::Timestamp;
use skep_model::routing::certificate::{LOCAL_ISSUER, Signer};
use skep_store::{Batch, Change};

use super::Node;
use crate::boxed;
use crate::clock::now;
use crate::proxy::certificates::describe;

impl Node {
    /// Returns the path of the socket to which the proxy forwards the dashboard's requests.
    pub fn dashboard_socket(&self) -> Option<PathBuf> {
        self.inner.host().proxy.dashboard_socket()
    }

    /// Gives the proxy the local authority whenever it changes, so that it makes the dashboard's certificates without
    /// the daemon.
    #[boxed]
    pub async fn share_authority(&self) {
        let mut changes = self.changes();
        let mut shared = None;
        loop {
            let authority = self.local_authority();
            if authority != shared {
                shared = authority;
                self.send_authority().await;
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    async fn send_authority(&self) {
        let node = self.clone();
        skep_os::blocking(move || node.inner.host().proxy.set_authority(node.local_authority())).await;
    }

    /// Returns the dashboard's URL on this manager, or on one that this worker reaches. The error says why there is
    /// none.
    #[boxed]
    pub async fn dashboard_url(&self) -> Result<String, String> {
        let info = self.info();
        // `None` on a worker.
        let wanted = self.view().ok().as_ref().map(skep_control::routing::dashboard).transpose()?;
        let manager = match wanted {
            Some(_) => info.node_addr.parse().ok(),
            None => self.inner.member().and_then(|member| {
                let reached = info.remote_managers.iter().filter(|it| !member.has_lost(&it.node_id));
                reached.flat_map(|it| it.addr.parse::<SocketAddr>()).map(|it| it.ip()).next()
            }),
        };
        let manager = manager.ok_or("this host is not connected to a swarm's manager")?;
        let served = || self.inner.host().proxy.dashboard(&manager.to_string());
        // A new account or port takes a moment to be in force.
        for _ in 0..50 {
            if wanted.is_none() || (served().ok() == wanted && self.local_authority().is_some()) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(40)).await;
        }
        self.send_authority().await;
        let (port, domain) = served()?;
        let host =
            if domain.is_empty() { SocketAddr::new(manager, port).to_string() } else { format!("{domain}:{port}") };
        Ok(format!("https://{}", host.trim_end_matches(":443")))
    }

    /// Returns the key and certificate of the swarm's local authority as PEM, or `None` on a worker.
    pub fn local_authority(&self) -> Option<String> {
        Some(self.view().ok()?.get::<Signer>(LOCAL_ISSUER)?.spec.key.clone())
    }

    /// Writes what a loop of this manager has found out. Nobody asked for it, so it has no line in the audit log.
    #[boxed]
    pub async fn write_status(&self, change: Change) -> skep_cluster::Result<()> {
        self.write_statuses(vec![change]).await
    }

    /// Writes all changes, or none.
    #[boxed]
    pub async fn write_statuses(&self, changes: Vec<Change>) -> skep_cluster::Result<()> {
        self.inner.manager()?.settle(Batch::new(now(), changes)).await.map(drop)
    }

    /// Name, start and end of the certificates whose end would break something.
    pub fn certificates_in_use(&self) -> Vec<(String, Timestamp, Timestamp)> {
        let Ok(view) = self.view() else { return Vec::new() };
        let served = certificates::in_use(&view, &describe, now()).into_iter().map(|it| (it.names.join(", "), it));
        let root = view.cluster().and_then(|cluster| describe(&cluster.root_ca.cert_pem));
        let named = served.chain(root.map(|root| ("the swarm's root".to_owned(), root)));
        named.map(|(name, it)| (name, it.not_before, it.not_after)).collect()
    }
}

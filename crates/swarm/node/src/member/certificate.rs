//! Renews this node's certificate, and switches to the swarm's new root CA when the CA is rotated.

use std::time::Duration;

use skep_agent::role::renew_in;
use skep_cluster::ca::{NodeKey, check_chain};
use skep_cluster::message::{IssueReply, IssueRequest, Trust};
use skep_cluster::transport::{Connection, TlsMaterial, pack, unpack};
use skep_cluster::{NodeError, Result};

use super::Member;
use crate::clock::now;
use crate::failed_call::cause;

/// Longest wait between two looks at the clock, which somebody may set.
const CLOCK_CHECK: Duration = Duration::from_secs(10);

impl Member {
    /// Returns false if the caller has to try again.
    pub(super) async fn follow_trust(&self, wanted: Option<Trust>) -> Result<bool> {
        let have = self.tls.current();
        match wanted {
            Some(wanted) if wanted.issuer_key != have.issuer.key => {
                self.renew().await?;
                // A manager that has not learned of the new root yet issues a certificate of the old one.
                Ok(self.tls.current().issuer.key == wanted.issuer_key)
            }
            Some(wanted) if wanted.root_pem != have.root_pem => self.adopt_root(&wanted.root_pem).map(|()| true),
            Some(_) | None => Ok(true),
        }
    }

    /// Waits until the certificate is due, has expired, or has not begun.
    pub(super) async fn renewal_due(&self, random: u16) {
        loop {
            let (current, now) = (self.tls.current(), now());
            let identity = &current.identity;
            let from = if identity.is_valid(now) { now.0 / 1_000_000_000 } else { identity.not_after };
            let rest = renew_in(identity.issued_at(), identity.not_after, from, random);
            tokio::time::sleep(rest.min(CLOCK_CHECK)).await;
            if rest <= CLOCK_CHECK {
                return;
            }
        }
    }

    pub(super) async fn renew(&self) -> Result<()> {
        let key = NodeKey::generate()?;
        let issue = IssueRequest {
            request_pem: key.request_pem()?,
            token: None,
            availability: skep_model::nodes::node::Availability::Active,
            format: self.config.format,
            hostname: self.config.hostname.get(),
        };
        let managers = self.managers.borrow().clone();
        let mut last = NodeError::NoLeader(String::new());
        for remote in &managers {
            let connection = Connection::lazy(&remote.addr, &self.tls)?;
            let mut request = tonic::Request::new(pack(&issue));
            request.set_timeout(Duration::from_secs(5));
            match connection.ca().issue(request).await {
                Ok(reply) => {
                    let reply: IssueReply =
                        unpack(reply.get_ref()).map_err(|status| NodeError::Internal(cause(&status)))?;
                    return self.take_up(&reply, &key);
                }
                Err(status) => last = NodeError::Internal(cause(&status)),
            }
        }
        // While no manager's certificate is valid, no other manager can issue one.
        match self.manager().filter(|_| !self.tls.current().identity.is_valid(now())) {
            Some(manager) => self.take_up(&manager.issue_to_itself(&issue.request_pem).await?, &key),
            None => Err(last),
        }
    }

    fn take_up(&self, reply: &IssueReply, key: &NodeKey) -> Result<()> {
        check_chain(&reply.root_pem, &reply.cert_pem)?;
        let material = TlsMaterial::new(&reply.root_pem, &reply.cert_pem, &key.pem())?;
        self.certificates.take(reply, key)?;
        self.tls.replace(material);
        tracing::info!(role = ?reply.role, "certificate renewed");
        Ok(())
    }

    /// Adopts a new root. This node's certificate must be valid for peers that trust only the new root.
    fn adopt_root(&self, root_pem: &str) -> Result<()> {
        let Some((_, cert_pem, key_pem)) = self.certificates.load()? else { return Ok(()) };
        check_chain(root_pem, &cert_pem)?;
        let material = TlsMaterial::new(root_pem, &cert_pem, &key_pem)?;
        self.certificates.save(root_pem, &cert_pem, &key_pem, material.identity.role)?;
        self.tls.replace(material);
        tracing::info!("the new root certificate is trusted from now on");
        Ok(())
    }
}

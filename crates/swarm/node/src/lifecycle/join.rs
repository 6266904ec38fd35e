//! `docker swarm join`: gets a certificate for a token, and becomes a member.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use skep_cluster::ca::{JoinToken, NodeKey};
use skep_cluster::message::{IssueReply, IssueRequest, RemoteManager};
use skep_cluster::transport::{Connection, LiveTls, TlsMaterial, fetch_root, pack, unpack};
use skep_cluster::{NodeError, Result};
use skep_model::error::RpcCode;
use skep_model::node::Role;

use super::{Inner, Membership};
use crate::address;
use crate::config::JoinRequest;
use crate::manager::{Manager, listen, new_raft_id};
use crate::member::Member;
use crate::state::SavedState;

/// moby's `swarmConnectTimeout`.
const JOIN_DEADLINE: Duration = Duration::from_secs(20);

impl Inner {
    pub(crate) async fn join(self: &Arc<Self>, request: JoinRequest) -> Result<()> {
        let _guard = self.transition.lock().await;
        self.refuse_if_inside()?;
        if request.remote_addrs.is_empty() {
            return Err(NodeError::BadRequest("at least 1 RemoteAddr is required to join".into()));
        }
        let token = JoinToken::parse(&request.join_token)?;
        let listen_at = address::listen(&request.listen_addr)?;
        let data_path = address::data_path(&request.data_path_addr)?;
        let remotes = request.remote_addrs.iter().map(|text| address::remote(text)).collect::<Result<Vec<String>>>()?;
        self.set(Membership::Joining);
        let enter = self.enter(&request, &token, listen_at, data_path, &remotes);
        let begun = Instant::now();
        let member = match tokio::time::timeout(JOIN_DEADLINE, Box::pin(enter)).await {
            Ok(Ok(member)) => member,
            Ok(Err(error)) => return Err(self.undo(error)),
            Err(_) => return Err(self.undo(NodeError::Unreachable("no manager issued a certificate in time".into()))),
        };
        self.set(Membership::Inside(member.clone()));
        member.wait_joined(JOIN_DEADLINE.saturating_sub(begun.elapsed())).await
    }

    async fn enter(
        self: &Arc<Self>,
        request: &JoinRequest,
        token: &JoinToken,
        listen_at: SocketAddr,
        data_path: Option<std::net::IpAddr>,
        remotes: &[String],
    ) -> Result<Arc<Member>> {
        let (state_files, certificates) = self.files();
        self.forget()?;
        let key = NodeKey::generate()?;
        let issue = IssueRequest {
            request_pem: key.request_pem()?,
            token: Some(request.join_token.clone()),
            availability: request.availability,
            format: self.config.format,
            hostname: self.config.hostname.get(),
        };
        let reply = ask_any(remotes, &token.root_digest, &issue).await?;
        certificates.take(&reply, &key)?;
        let tls = LiveTls::new(TlsMaterial::new(&reply.root_pem, &reply.cert_pem, &key.pem())?);
        let advertise = match reply.role {
            Role::Manager => {
                address::advertise(&request.advertise_addr, self.config.default_advertise.as_deref(), listen_at)?
            }
            // A worker does not listen. Without `--advertise-addr`, the manager uses the address that the worker
            // connects from.
            Role::Worker if request.advertise_addr.is_empty() => listen_at,
            Role::Worker => address::advertise(&request.advertise_addr, None, listen_at)?,
        };
        let state = SavedState {
            node_id: reply.node_id.clone(),
            listen: listen_at,
            advertise,
            advertise_given: !request.advertise_addr.is_empty(),
            data_path,
            raft_id: (reply.role == Role::Manager).then(new_raft_id),
            alone_from: None,
            managers: remotes
                .iter()
                .map(|addr| RemoteManager { node_id: reply.node_id.clone(), addr: addr.clone() })
                .collect(),
        };
        // Save the state before the member can count in consensus: a swarm of two would have no quorum without it.
        state_files.save(&state)?;
        let manager = match state.raft_id {
            Some(raft_id) => {
                let listener = listen(listen_at).await?;
                Some(Manager::start(self.manager_config(&state, raft_id, &tls, &certificates)?, listener).await?)
            }
            None => None,
        };
        Ok(self.member_of(state, tls, manager).await)
    }
}

/// Returns a certificate from the first manager that issues one.
async fn ask_any(remotes: &[String], digest: &str, issue: &IssueRequest) -> Result<IssueReply> {
    let mut last = NodeError::JoinTimeout;
    for remote in remotes {
        match ask(remote, digest, issue).await {
            Ok(reply) => return Ok(reply),
            Err(error) => last = error,
        }
    }
    Err(last)
}

async fn ask(remote: &str, digest: &str, issue: &IssueRequest) -> Result<IssueReply> {
    let root = fetch_root(remote).await?;
    if skep_cluster::ca::root_digest(&root) != digest {
        return Err(NodeError::Internal(RpcCode::Unknown.text(format!(
            "remote CA does not match fingerprint. Expected: {}",
            digest.trim_start_matches("sha256:")
        ))));
    }
    let connection = Connection::joining(remote, &root)?;
    let mut request = tonic::Request::new(pack(issue));
    request.set_timeout(Duration::from_secs(10));
    let reply = connection.ca().issue(request).await.map_err(|status| match status.code() {
        tonic::Code::InvalidArgument => NodeError::Refused {
            code: RpcCode::InvalidArgument,
            text: status.message().to_owned(),
            kind: skep_model::ErrorKind::Invalid,
        },
        tonic::Code::Unavailable => NodeError::Unreachable(status.message().to_owned()),
        _ => NodeError::Internal(status.to_string()),
    })?;
    unpack(reply.get_ref()).map_err(|status| NodeError::Internal(status.message().to_owned()))
}

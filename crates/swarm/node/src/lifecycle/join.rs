//! `docker swarm join`: this host presents a join token to a manager, gets a certificate, and becomes a member.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use skep_cluster::ca::{JoinToken, NodeKey};
use skep_cluster::message::{IssueReply, IssueRequest, RemoteManager};
use skep_cluster::transport::{Connection, LiveTls, TlsMaterial, fetch_root, pack, unpack};
use skep_cluster::{NodeError, Result};
use skep_model::error::RpcCode;
use skep_model::nodes::node::Role;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Inner, Membership};
use crate::address;
use crate::config::JoinRequest;
use crate::failed_call::cause;
use crate::manager::{Manager, listen, new_raft_id};
use crate::member::Member;
use crate::state::SavedState;

/// moby's `swarmConnectTimeout`.
const JOIN_DEADLINE: Duration = Duration::from_secs(20);
/// Time for which managers are asked again if they accept connections but answer too late.
const BUSY_DEADLINE: Duration = Duration::from_mins(3);
/// Limits of the random pause before that. It doubles each time.
const FIRST_PAUSE: Duration = Duration::from_secs(4);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
const ISSUE_DEADLINE: Duration = Duration::from_secs(10);
/// Time for a connection to a manager whose queue may be full. The kernel sends three requests in it.
const KNOCK_DEADLINE: Duration = Duration::from_secs(4);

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
        let own = match data_path {
            None if request.advertise_addr.is_empty() => address::toward(&remotes[0]).await,
            None => Some(address::advertise(&request.advertise_addr, None, listen_at)?.ip()),
            given => given,
        };
        own.map_or(Ok(()), address::check_for_overlays)?;
        self.set(Membership::Joining);
        let enter = self.enter(&request, &token, listen_at, data_path, &remotes);
        let member = Box::pin(enter).await.map_err(|error| self.undo(error))?;
        self.set(Membership::Inside(member.clone()));
        member.wait_joined(JOIN_DEADLINE).await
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
        let asked = self.stopping.run_until_cancelled(ask_patiently(remotes, &token.root_digest, &issue)).await;
        let reply =
            asked.ok_or_else(|| NodeError::Unreachable("the daemon stopped before a manager answered".into()))??;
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

/// Asks again while the managers are busy. The request stays the same, so it makes one node and spends a token once.
async fn ask_patiently(remotes: &[String], digest: &str, issue: &IssueRequest) -> Result<IssueReply> {
    let give_up_at = Instant::now() + BUSY_DEADLINE;
    let mut longest_pause = FIRST_PAUSE;
    let mut is_busy = false;
    loop {
        let error = match timeout(JOIN_DEADLINE, ask_any(remotes, digest, issue)).await {
            Ok(Ok(reply)) => return Ok(reply),
            Ok(Err(error)) => error,
            Err(_) => NodeError::Unreachable("no manager issued a certificate in time".into()),
        };
        let NodeError::Unreachable(reason) = &error else { return Err(error) };
        is_busy = is_busy || (is_overload(reason) && any_listens(remotes).await);
        if !is_busy || Instant::now() >= give_up_at {
            return Err(error);
        }
        tracing::info!(%error, "the managers are busy; the join is tried again");
        tokio::time::sleep(longest_pause.mul_f64(rand::random())).await;
        longest_pause = (longest_pause * 2).min(LONGEST_PAUSE);
    }
}

/// A busy manager lets a caller wait, or closes the connection unread.
fn is_overload(reason: &str) -> bool {
    let reason = reason.to_lowercase();
    ["timeout", "in time", "reset", "handshake eof", "transport error"].iter().any(|sign| reason.contains(sign))
}

async fn any_listens(remotes: &[String]) -> bool {
    let knocks = remotes.iter().map(|remote| timeout(KNOCK_DEADLINE, TcpStream::connect(remote)));
    join_all(knocks).await.iter().any(|knock| matches!(knock, Ok(Ok(_))))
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
    request.set_timeout(ISSUE_DEADLINE);
    let reply = connection.ca().issue(request).await.map_err(|status| match status.code() {
        tonic::Code::InvalidArgument => NodeError::Refused {
            code: RpcCode::InvalidArgument,
            text: status.message().to_owned(),
            kind: skep_model::ErrorKind::Invalid,
        },
        tonic::Code::Unavailable | tonic::Code::Cancelled | tonic::Code::DeadlineExceeded | tonic::Code::Unknown => {
            NodeError::Unreachable(status.message().to_owned())
        }
        _ => NodeError::Internal(cause(&status)),
    })?;
    unpack(reply.get_ref()).map_err(|status| NodeError::Internal(status.message().to_owned()))
}

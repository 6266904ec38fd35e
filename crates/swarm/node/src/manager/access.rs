//! Decides who may make each RPC call between the swarm's hosts.
//!
//! A certificate proves the caller's identity, and the replicated state says what that identity may do now. The table
//! has a column for each gRPC service. This module checks every call except those of `Ca`, the service that issues
//! certificates.
//!
//! | caller | `Ca` | `Dispatcher` | `Control` | `Raft` |
//! |---|---|---|---|---|
//! | no certificate | with a join token | no | no | no |
//! | worker | renews its certificate | yes, for itself | no | no |
//! | manager | renews its certificate | yes, for itself | yes | yes |
//! | member whose certificate is expired or not yet valid | renews its certificate | no | no | no |
//! | removed, demoted, or from another swarm | no | no | no | no |
//!
//! Only `Raft` calls reach managers whose copy of the state may lag behind. Such a manager accepts nodes that it does
//! not know yet, and refuses those that it knows to be removed or demoted.

use std::sync::Arc;

use skep_cluster::ca::Identity;
use skep_cluster::transport::peer_of;
use skep_control::membership::role_due;
use skep_model::nodes::cluster::Cluster;
use skep_model::nodes::node::{Node, Role};
use skep_store::View;
use tonic::{Request, Status};

use super::Manager;
use crate::agent_loop::REMOVED;
use crate::clock::now;

/// Returns the caller's identity if its certificate is of this swarm and is valid now, and this manager does not
/// know the node to be removed.
fn bearer<T>(request: &Request<T>, manager: &Manager, view: &View) -> Result<Identity, Status> {
    let identity = peer_of(request)?
        .identity
        .ok_or_else(|| Status::unauthenticated("a node certificate is required: join the swarm with a token first"))?;
    if identity.cluster_id != manager.tls().current().identity.cluster_id {
        return Err(other_swarm());
    }
    if identity.has_expired(now()) {
        return Err(Status::unauthenticated("the certificate of this node has expired; it must be renewed first"));
    }
    if !identity.is_valid(now()) {
        let text = "the certificate of this node is not valid yet; check the clocks of this node and of the manager";
        return Err(Status::unauthenticated(text));
    }
    if view.node(&identity.node_id).is_none() && view.revoked(&identity.node_id).is_some() {
        return Err(removed());
    }
    Ok(identity)
}

pub(super) fn other_swarm() -> Status {
    Status::permission_denied("the certificate is of another swarm")
}

pub(super) fn removed() -> Status {
    Status::permission_denied(REMOVED)
}

/// Returns the node that renews its certificate with the old one. An expired certificate counts only if it is the last
/// one that the node reported: an older copy of its key, from a backup for example, is worthless (ADR 0010).
pub(super) fn renewing<'a>(identity: &Identity, cluster: &Cluster, view: &'a View) -> Result<&'a Arc<Node>, Status> {
    if identity.cluster_id != cluster.id {
        return Err(other_swarm());
    }
    let node = view.node(&identity.node_id).ok_or_else(|| match view.revoked(&identity.node_id) {
        Some(_) => removed(),
        None => Status::unavailable("this manager has not heard of the node yet"),
    })?;
    let last = &node.description.tls_certificate;
    if identity.has_expired(now()) && !last.is_empty() && *last != identity.certificate {
        return Err(Status::permission_denied(
            "the certificate has expired and is not the last one this node had: remove the node and join again with a token",
        ));
    }
    Ok(node)
}

fn managers_only() -> Status {
    Status::permission_denied("only managers may call this")
}

/// Accepts any node, also one that this manager may not know yet. The leader checks [`present`] next.
pub(super) fn member<T>(request: &Request<T>, manager: &Manager) -> Result<Identity, Status> {
    bearer(request, manager, &manager.view())
}

/// Checks that the node exists. For the leader, whose state is the newest.
pub(super) fn present(identity: &Identity, manager: &Manager) -> Result<(), Status> {
    manager.view().node(&identity.node_id).map(drop).ok_or_else(removed)
}

/// Accepts managers by certificate and by the state here. For calls to the leader and to managers that are up to date.
pub(super) fn of_manager<T>(request: &Request<T>, manager: &Manager) -> Result<Identity, Status> {
    let view = manager.view();
    let identity = bearer(request, manager, &view)?;
    if identity.role != Role::Manager || view.node(&identity.node_id).is_some_and(|n| role_due(n) != Role::Manager) {
        return Err(managers_only());
    }
    Ok(identity)
}

/// Accepts managers, unless this one knows that the certificate is from before a demotion. A manager that is unknown
/// here may be the very leader that has yet to announce itself.
pub(super) fn raft_peer<T>(request: &Request<T>, manager: &Manager) -> Result<Identity, Status> {
    let view = manager.view();
    let identity = bearer(request, manager, &view)?;
    if identity.role != Role::Manager || is_void(&identity, &view) {
        return Err(managers_only());
    }
    Ok(identity)
}

/// Returns true if the certificate is from before the node was demoted or removed, even if it is a manager again.
fn is_void(identity: &Identity, view: &View) -> bool {
    view.revoked(&identity.node_id).is_some_and(|at| identity.issued_at() < at.0 / 1_000_000_000)
}

/// Accepts managers that join consensus. Other managers would refuse a certificate from before a demotion, so it must
/// be renewed first.
pub(super) fn of_joiner<T>(request: &Request<T>, manager: &Manager) -> Result<Identity, Status> {
    let identity = of_manager(request, manager)?;
    if is_void(&identity, &manager.view()) {
        return Err(Status::unauthenticated("the certificate is from before a demotion; it must be renewed first"));
    }
    Ok(identity)
}

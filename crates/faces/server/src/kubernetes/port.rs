//! Opens and closes the port of the Kubernetes API, and replaces the port's TLS certificate. It reacts to changes of
//! the swarm's settings, the host's role and the swarm's root CA certificate.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use skep_model::nodes::node::Role;
use skep_node::Node;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use super::certificate::Basis;
use super::face::Face;
use super::{connection, sweeper};
use crate::quota::Quota;
use crate::state::ServerState;

/// Period in which an open port drops old changes and checks its certificate, also if nothing changes.
const CHECK_PERIOD: Duration = Duration::from_secs(60);
const RETRY_PERIOD: Duration = Duration::from_secs(2);

/// Dropping it closes the port and all connections.
struct OpenPort {
    number: u16,
    basis: Basis,
    tls: watch::Sender<TlsAcceptor>,
    face: Arc<Face>,
}

impl Drop for OpenPort {
    fn drop(&mut self) {
        self.face.closed.cancel();
        tracing::info!(port = self.number, "closed the port of the Kubernetes API");
    }
}

/// While the API is off, this has no timer and no state.
pub(crate) async fn run(state: ServerState, quota: Quota) {
    let mut changes = state.node().changes();
    let mut open: Option<OpenPort> = None;
    loop {
        let wanted = wanted(state.node());
        let kept = open.take().filter(|open| wanted.as_ref().is_some_and(|(number, _)| *number == open.number));
        let kept = kept.filter(|open| open.face.follow_changes());
        let outcome = match wanted {
            Some((number, basis)) => Some(Box::pin(reconcile(&state, &quota, kept, number, basis)).await),
            None => None,
        };
        let report = outcome.as_ref().map(|outcome| outcome.as_ref().map(|open| open.number).map_err(String::clone));
        open = outcome.and_then(Result::ok);
        if state.kubernetes_port().send_replace(report.clone()) != report
            && let Some(Err(reason)) = &report
        {
            tracing::error!(reason, "cannot serve the Kubernetes API");
        }
        let has_ended = match report {
            None => changes.changed().await.is_err(),
            Some(outcome) => {
                let period = if outcome.is_ok() { CHECK_PERIOD } else { RETRY_PERIOD };
                matches!(tokio::time::timeout(period, changes.changed()).await, Ok(Err(_)))
            }
        };
        if has_ended {
            return;
        }
    }
}

fn wanted(node: &Node) -> Option<(u16, Basis)> {
    let view = node.view().ok()?;
    let number = skep_access::kubernetes_port(&view.settings())?;
    let info = node.info();
    // A demoted manager has a View for a moment longer.
    let is_manager = view.node(info.node_id.as_ref()?)?.spec.role == Role::Manager;
    is_manager.then(|| (number, Basis::of(&view, info.node_addr)))
}

async fn reconcile(
    state: &ServerState,
    quota: &Quota,
    kept: Option<OpenPort>,
    number: u16,
    basis: Basis,
) -> Result<OpenPort, String> {
    let issue = |basis: &Basis| basis.issue(state.node()).map_err(|error| format!("it has no certificate: {error}"));
    let mut open = match kept {
        Some(open) => open,
        None => {
            let listeners = listen(number).await.map_err(|error| format!("cannot listen on port {number}: {error}"))?;
            let tls = watch::Sender::new(issue(&basis)?);
            let face = Arc::new(Face::new(state.clone(), quota.clone()));
            face.follow_changes();
            for listener in listeners {
                let accepting = connection::accept(listener, tls.subscribe(), face.clone());
                tokio::spawn(face.closed.clone().run_until_cancelled_owned(accepting));
            }
            tokio::spawn(face.closed.clone().run_until_cancelled_owned(sweeper::run(face.clone())));
            tracing::info!(port = number, "serving the Kubernetes API");
            return Ok(OpenPort { number, basis, tls, face });
        }
    };
    if open.basis != basis {
        open.tls.send_replace(issue(&basis)?);
        open.basis = basis;
    }
    Ok(open)
}

/// On most hosts the socket for IPv6 also takes IPv4, and the second one is refused.
async fn listen(port: u16) -> io::Result<Vec<TcpListener>> {
    match (
        TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).await,
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await,
    ) {
        (Err(_), Err(error)) => Err(error),
        (first, second) => Ok(first.into_iter().chain(second).collect()),
    }
}

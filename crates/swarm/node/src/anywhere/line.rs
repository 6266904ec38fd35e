//! A *line*: a TLS connection between a host and a manager. Where UDP is blocked, a line carries the encrypted
//! datagrams of the tunnel that connects hosts behind NAT (`network.anywhere`).

use std::io;
use std::net::Ipv4Addr;

use skep_cluster::transport::proto::Envelope;
use skep_model::NodeId;
use skep_model::networking::anywhere::HostNumber;
use skep_net::TlsEnd;
use skep_net::overlay::Underlay;
use tokio::sync::mpsc;
use tonic::Streaming;

use crate::agent_loop::Assignments;

/// Batches that wait for the connection. More would only add delay.
pub(super) const IN_FLIGHT: usize = 2;

/// The facts that a line depends on. It ends when they change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Line {
    pub(super) manager: NodeId,
    pub(super) address: Ipv4Addr,
    dialler: HostNumber,
    listener: HostNumber,
    tunnel_port: u16,
}

impl Line {
    /// Returns `None` unless `host` should have a line to `manager`. Two managers need only one.
    pub(super) fn between(assignments: &Assignments, host: &NodeId, manager: &NodeId) -> Option<Self> {
        let dialler = assignments.set.tunnel_hosts.get(host)?;
        let listener = assignments.set.tunnel_hosts.get(manager)?;
        (listener.is_relay && (!dialler.is_relay || dialler.number > listener.number)).then(|| Self {
            manager: manager.clone(),
            address: listener.address,
            dialler: dialler.number,
            listener: listener.number,
            tunnel_port: Underlay { vtep: None, port: assignments.facts.data_path_port }.sealed_port(),
        })
    }

    pub(super) fn diallers_end(&self) -> io::Result<TlsEnd> {
        TlsEnd::open(self.tunnel_port, self.dialler, self.listener)
    }

    pub(super) fn listeners_end(&self) -> io::Result<TlsEnd> {
        TlsEnd::open(self.tunnel_port, self.listener, self.dialler)
    }
}

/// Copies both directions until one of them ends.
pub(super) async fn carry(end: &TlsEnd, mut incoming: Streaming<Envelope>, outgoing: mpsc::Sender<Envelope>) {
    let inward = async {
        while let Ok(Some(batch)) = incoming.message().await {
            end.deliver(&batch.body).await;
        }
    };
    let outward = async {
        while let Ok(room) = outgoing.reserve().await
            && let Ok(batch) = end.collect().await
        {
            room.send(Envelope { body: batch.into() });
        }
    };
    tokio::select! { () = inward => {}, () = outward => {} }
}

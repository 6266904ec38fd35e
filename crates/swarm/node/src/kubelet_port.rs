//! The port on which Prometheus and others look for a node's kubelet.
//!
//! skep runs no kubelet. The host forwards each connection to the Kubernetes API of a manager, and that manager
//! terminates TLS. So a worker needs no certificate for this port, and never sees a client's token.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Weak;
use std::time::Duration;

use skep_access::KUBELET_PORT;
use skep_model::NodeId;
use skep_model::networking::encryption::is_public;
use tokio::io::{AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::member::Member;

/// A connection that is passed on begins with this byte, the length of the node's id in one byte, and that id. No
/// TLS record begins so.
pub const KUBELET_GREETING: u8 = b'K';
const MAX_CONNECTIONS: usize = 256;
const MAX_PER_SOURCE: usize = 32;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_PERIOD: Duration = Duration::from_secs(5);

/// Dropping it closes the port and its connections.
pub(crate) struct KubeletPort {
    pub(crate) api_port: u16,
    _task: AbortOnDropHandle<()>,
}

impl KubeletPort {
    pub(crate) fn open(member: Weak<Member>, api_port: u16) -> Self {
        Self { api_port, _task: AbortOnDropHandle::new(tokio::spawn(serve(member, api_port))) }
    }
}

async fn serve(member: Weak<Member>, api_port: u16) {
    if api_port == KUBELET_PORT {
        return tracing::warn!("nodes serve no metrics on port {KUBELET_PORT}: set kubernetes.port to another one");
    }
    let listener = listen().await;
    let mut connections = Vec::<(Ipv4Addr, AbortOnDropHandle<_>)>::new();
    loop {
        let Ok((client, SocketAddr::V4(peer))) = listener.accept().await else {
            // The daemon may be out of file descriptors.
            sleep(RETRY_PERIOD).await;
            continue;
        };
        let Some(member) = member.upgrade() else { return };
        let source = *peer.ip();
        connections.retain(|(_, task)| !task.is_finished());
        let of_source = connections.iter().filter(|(other, _)| *other == source).count();
        if is_insider(&member, source) && of_source < MAX_PER_SOURCE && connections.len() < MAX_CONNECTIONS {
            let task = tokio::spawn(pass_on(client, member.node_id(), api_addresses(&member, api_port)));
            connections.push((source, AbortOnDropHandle::new(task)));
        }
    }
}

/// A host on the internet must not lead strangers to a manager whose API is behind a firewall.
fn is_insider(member: &Member, source: Ipv4Addr) -> bool {
    let assignments = member.assignments();
    !is_public(source)
        || assignments.borrow().iter().flat_map(|newest| newest.set.nodes.values()).any(|node| node.vtep == source)
}

async fn listen() -> TcpListener {
    let mut has_warned = false;
    loop {
        match TcpListener::bind((Ipv4Addr::UNSPECIFIED, KUBELET_PORT)).await {
            Ok(listener) => return listener,
            Err(error) if !has_warned => {
                tracing::warn!(%error, "cannot serve this node's metrics on port {KUBELET_PORT} until it is free");
                has_warned = true;
            }
            Err(_) => {}
        }
        sleep(RETRY_PERIOD).await;
    }
}

/// A manager asks itself. Another host begins with the managers that it reaches.
fn api_addresses(member: &Member, port: u16) -> Vec<SocketAddr> {
    if member.manager().is_some() {
        return vec![(Ipv4Addr::LOCALHOST, port).into()];
    }
    let mut managers = member.info().remote_managers;
    managers.sort_by_cached_key(|manager| member.has_lost(&manager.node_id));
    let addresses = managers.iter().flat_map(|manager| manager.addr.parse::<SocketAddr>());
    addresses.map(|address| SocketAddr::new(address.ip(), port)).collect()
}

async fn pass_on(mut client: TcpStream, node: NodeId, managers: Vec<SocketAddr>) -> io::Result<()> {
    let id = node.as_str().as_bytes();
    let greeting = [&[KUBELET_GREETING, u8::try_from(id.len()).map_err(io::Error::other)?], id].concat();
    for address in managers {
        let Ok(Ok(mut manager)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await else { continue };
        client.set_nodelay(true)?;
        manager.set_nodelay(true)?;
        manager.write_all(&greeting).await?;
        let ((mut from_client, mut to_client), (mut from_manager, mut to_manager)) = (client.split(), manager.split());
        // Either end closes both directions, so the manager's time limits also free the place here.
        return tokio::select! {
            ended = copy(&mut from_client, &mut to_manager) => ended.map(drop),
            ended = copy(&mut from_manager, &mut to_client) => ended.map(drop),
        };
    }
    tracing::debug!("no manager takes a connection to the kubelet's port");
    Ok(())
}

//! Opens sockets on the *hosts' network*: a hidden overlay network that carries the swarm's own traffic when the
//! setting `network.anywhere` connects hosts behind NAT (ADR 0039).
//!
//! That network has its own network namespace. So its addresses cannot collide with the host's addresses, and the
//! host's firewall does not apply. The only port that peers can reach on that network is 7946.

use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::sync::Arc;

use nix::sched::{CloneFlags, setns};
use skep_model::networking::anywhere::HOSTS_SUBNET;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::sync::watch;

use crate::boxed;

const BACKLOG: u32 = 1024;

/// Follows the namespace, which exists while the setting `network.anywhere` is on. The default never has one.
#[derive(Clone)]
pub struct HostsNetwork(watch::Receiver<Option<Arc<OwnedFd>>>);

impl Default for HostsNetwork {
    fn default() -> Self {
        Self(watch::channel(None).1)
    }
}

impl HostsNetwork {
    pub fn new(namespace: watch::Receiver<Option<Arc<OwnedFd>>>) -> Self {
        Self(namespace)
    }

    /// Whether the network exists. [`Self::changed`] waits from this call on.
    pub fn exists(&mut self) -> bool {
        self.0.borrow_and_update().is_some()
    }

    /// Returns when the network was made, made again or removed.
    #[boxed]
    pub async fn changed(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Connects to any address, through this network if the address is on it. The caller limits the time.
    pub(crate) async fn connect(&self, address: &str) -> io::Result<TcpStream> {
        let Some(inside) = address.parse::<SocketAddrV4>().ok().filter(|to| HOSTS_SUBNET.contains(to.ip())) else {
            return TcpStream::connect(address).await;
        };
        // Tasks begin while the plan is still being applied.
        drop(self.0.clone().wait_for(Option::is_some).await);
        self.inside(TcpSocket::new_v4)?.connect(inside.into()).await
    }

    pub fn listen(&self, port: u16) -> io::Result<TcpListener> {
        let socket = self.inside(TcpSocket::new_v4)?;
        socket.set_reuseaddr(true)?;
        socket.bind(SocketAddr::from(([0; 4], port)))?;
        socket.listen(BACKLOG)
    }

    pub(crate) fn bind(&self, port: u16) -> io::Result<UdpSocket> {
        let socket = self.inside(|| std::net::UdpSocket::bind(SocketAddr::from(([0; 4], port))))?;
        socket.set_nonblocking(true)?;
        UdpSocket::from_std(socket)
    }

    fn inside<T: Send>(&self, open: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        let namespace = self.0.borrow().clone().ok_or(io::ErrorKind::NetworkUnreachable)?;
        skep_os::on_own_thread("netns-visit", || {
            setns(&namespace, CloneFlags::CLONE_NEWNET)?;
            open()
        })?
    }
}

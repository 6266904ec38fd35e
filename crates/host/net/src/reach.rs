//! Tests whether this host can reach a task on an overlay network, over the same path that the routing mesh and the
//! proxy use.

use std::io;
use std::net::SocketAddrV4;
use std::time::Duration;

use tokio::net::TcpSocket;

use crate::proxy_sockets::ProxySockets;

/// A port on which hardly any program listens. The task's kernel refuses it, so the program notices nothing.
const CLOSED_PORT: u16 = 1;
/// Time limit of one attempt. It lets the kernel send a lost packet once more.
const PATIENCE: Duration = Duration::from_millis(1500);

/// Fails if this host has no way into the task's network.
pub(crate) async fn answers(sockets: &ProxySockets, task: SocketAddrV4) -> io::Result<bool> {
    // A task with a firewall of its own answers only on its open ports.
    for port in [CLOSED_PORT, task.port()] {
        let (socket, to) = sockets.to_overlay(SocketAddrV4::new(*task.ip(), port))?;
        let connecting = TcpSocket::from_std_stream(socket.into()).connect(to.into());
        match tokio::time::timeout(PATIENCE, connecting).await {
            Ok(Ok(_)) => return Ok(true),
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => return Ok(true),
            Ok(Err(error)) if error.kind() != io::ErrorKind::HostUnreachable => return Err(error),
            Ok(Err(_)) | Err(_) => {}
        }
    }
    Ok(false)
}

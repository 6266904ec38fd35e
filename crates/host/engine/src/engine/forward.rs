//! `skep port-forward`: connections to a container's ports from inside its network namespace.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use nix::sched::{CloneFlags, setns};

use super::Engine;
use crate::boxed;
use crate::error::{EngineError, Result};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

impl Engine {
    /// Connects to a TCP port on the container's `localhost`.
    #[boxed]
    pub async fn dial(&self, key: &str, port: u16) -> Result<tokio::net::TcpStream> {
        self.dial_inside(key, None, port).await
    }

    /// Connects to a TCP port on an address of the container. An address of any other machine is refused.
    #[boxed]
    pub async fn dial_own_address(&self, key: &str, address: SocketAddr) -> Result<tokio::net::TcpStream> {
        self.dial_inside(key, Some(address.ip()), address.port()).await
    }

    async fn dial_inside(&self, key: &str, address: Option<IpAddr>, port: u16) -> Result<tokio::net::TcpStream> {
        let record = self.inspect(key)?;
        let namespace = std::fs::File::open(format!("/proc/{}/ns/net", record.state.pid))
            .ok()
            .filter(|_| record.state.status.is_alive());
        let namespace = namespace.ok_or_else(|| EngineError::NotRunning(record.id.to_string()))?;
        let inside = move || -> io::Result<TcpStream> {
            setns(namespace, CloneFlags::CLONE_NEWNET)?;
            let connect = |address: IpAddr| TcpStream::connect_timeout(&(address, port).into(), CONNECT_TIMEOUT);
            let stream = match address {
                // Only a local address can be bound.
                Some(address) => UdpSocket::bind((address, 0)).and_then(|_| connect(address))?,
                None => connect(Ipv4Addr::LOCALHOST.into())
                    .or_else(|error| connect(Ipv6Addr::LOCALHOST.into()).map_err(|_| error))?,
            };
            stream.set_nodelay(true)?;
            stream.set_nonblocking(true).map(|()| stream)
        };
        let stream = skep_os::blocking(|| skep_os::on_own_thread("dial", inside)?).await;
        stream.and_then(tokio::net::TcpStream::from_std).map_err(|error| {
            EngineError::Unavailable(format!("cannot connect to port {port} of {}: {error}", record.name))
        })
    }
}

//! Lets the encrypted tunnel between hosts use a TLS connection where UDP is blocked.
//!
//! This module passes datagrams between the tunnel and the daemon's TLS connection to a peer. It does so through a UDP
//! socket on loopback, which the tunnel treats as another address of that peer.
//!
//! The TLS connection carries batches of encrypted datagrams. Each datagram is preceded by its length (two bytes,
//! big-endian).

use std::io;
use std::net::Ipv4Addr;

use nix::sys::socket::{setsockopt, sockopt};
use skep_model::networking::anywhere::HostNumber;
use tokio::net::UdpSocket;

use super::label::{Cargo, Label};
use crate::boxed;

/// No datagram of the tunnel is larger.
const MAX_DATAGRAM: usize = 1500;
/// Bytes that wait in the kernel while the connection is busy. More are dropped, which slows their senders.
const BUFFER: usize = 1 << 20;

pub struct TlsEnd {
    socket: UdpSocket,
    announcement: Label,
}

impl TlsEnd {
    /// Size limit of a batch, in bytes.
    pub const MAX_BATCH: usize = 64 << 10;

    /// Must be called in the host's namespace, on a runtime.
    pub fn open(tunnel_port: u16, own: HostNumber, peer: HostNumber) -> io::Result<Self> {
        let socket = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        socket.connect((Ipv4Addr::LOCALHOST, tunnel_port))?;
        socket.set_nonblocking(true)?;
        let _ = setsockopt(&socket, sockopt::RcvBufForce, &BUFFER);
        let announcement = Label { cargo: Cargo::TlsEnd, from: peer, to: own };
        Ok(Self { socket: UdpSocket::from_std(socket)?, announcement })
    }

    /// Makes this end known to the tunnel, if that runs.
    #[boxed]
    pub async fn announce(&self) {
        let _ = self.socket.send(&self.announcement.bytes()).await;
    }

    /// Waits for datagrams of the tunnel, and returns them as a batch.
    #[boxed]
    pub async fn collect(&self) -> io::Result<Vec<u8>> {
        let mut batch = Vec::new();
        while batch.is_empty() {
            self.socket.readable().await?;
            let mut datagram = [0; MAX_DATAGRAM];
            // An error says that nothing is left, or that the tunnel's port was closed for a moment.
            while batch.len() + size_of::<u16>() + MAX_DATAGRAM <= Self::MAX_BATCH
                && let Ok(length) = self.socket.try_recv(&mut datagram)
            {
                batch.extend((length as u16).to_be_bytes());
                batch.extend_from_slice(&datagram[..length]);
            }
        }
        Ok(batch)
    }

    /// Gives the peer's batch to the tunnel, up to the first malformed part.
    #[boxed]
    pub async fn deliver(&self, batch: &[u8]) {
        let mut left = batch;
        while let Some((length, rest)) = left.split_first_chunk()
            && let Some((datagram, rest)) = rest.split_at_checked(u16::from_be_bytes(*length).into())
            && Label::read(datagram).is_some_and(|label| label.cargo != Cargo::TlsEnd)
        {
            let _ = self.socket.send(datagram).await;
            left = rest;
        }
    }
}

//! The UDP socket over which the encrypted tunnel exchanges datagrams with other hosts. Each call sends or receives
//! many datagrams.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn, recvmsg, sendmsg, setsockopt, sockopt,
};
use smallvec::SmallVec;

use crate::link::Namespace;

/// Headers of IP and UDP.
pub(super) const UNDERLAY_OVERHEAD: usize = 28;
/// Limit for segments in one call, on all kernels that segment UDP.
const SEGMENTS: usize = 64;
/// Largest UDP payload.
const PAYLOAD: usize = 65_507;
const BUFFER: usize = 4 << 20;
const SENDING: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
pub(super) struct Destination {
    pub(super) address: SocketAddrV4,
    /// `None` leaves the choice to the socket.
    pub(super) source: Option<Ipv4Addr>,
    /// Bytes of each datagram. The last one may be shorter.
    pub(super) size: usize,
}

pub(super) struct Socket {
    socket: UdpSocket,
    pub(super) port: u16,
}

impl Socket {
    /// Binds in the host's namespace.
    pub(super) fn open(host: &Namespace, own: Ipv4Addr, port: u16, inherited: Option<OwnedFd>) -> io::Result<Self> {
        let bound = match inherited {
            Some(socket) => Ok(UdpSocket::from(socket)),
            None => host.run(|| UdpSocket::bind((own, port)))?,
        };
        let socket = bound.map_err(|error| {
            io::Error::new(error.kind(), format!("bind {own}:{port}/udp for encrypted networks: {error}"))
        })?;
        crate::sys::let_fragment(&socket)?;
        // An interface that no longer sends must not keep the sending thread from ending.
        socket.set_write_timeout(Some(SENDING))?;
        // The host's limits are meant for single programs, but this socket carries the traffic of all containers.
        let _ = setsockopt(&socket, sockopt::RcvBufForce, &BUFFER);
        let _ = setsockopt(&socket, sockopt::SndBufForce, &BUFFER);
        // Without this option, each call receives only one datagram.
        let _ = setsockopt(&socket, sockopt::UdpGroSegment, &true);
        Ok(Self { socket, port })
    }

    /// What the kernel does not accept is lost, as in any network.
    pub(super) fn send(&self, datagrams: &[u8], to: Destination) {
        let many = (PAYLOAD / to.size).clamp(1, SEGMENTS) * to.size;
        for chunk in datagrams.chunks(many) {
            if chunk.len() > to.size && self.send_at_once(chunk, to).is_ok() {
                continue;
            }
            for datagram in chunk.chunks(to.size) {
                let _ = self.send_at_once(datagram, to);
            }
        }
    }

    fn send_at_once(&self, datagrams: &[u8], to: Destination) -> io::Result<()> {
        let segment = u16::try_from(to.size).map_err(|_| io::ErrorKind::InvalidInput)?;
        let source = to.source.map(|source| libc::in_pktinfo {
            ipi_ifindex: 0,
            ipi_spec_dst: libc::in_addr { s_addr: u32::from(source).to_be() },
            ipi_addr: libc::in_addr { s_addr: 0 },
        });
        let mut control = SmallVec::<[ControlMessage<'_>; 2]>::new();
        control.extend((datagrams.len() > to.size).then_some(ControlMessage::UdpGsoSegments(&segment)));
        control.extend(source.as_ref().map(ControlMessage::Ipv4PacketInfo));
        let address = SockaddrIn::from(to.address);
        sendmsg(self.socket.as_raw_fd(), &[IoSlice::new(datagrams)], &control, MsgFlags::empty(), Some(&address))?;
        Ok(())
    }

    /// Makes packets that are too large for a path get lost, so that pings can measure it.
    pub(super) fn forbid_fragments(&self) -> io::Result<()> {
        crate::sys::forbid_fragments(&self.socket)
    }

    /// Returns the number of bytes received, the size of each datagram (the last one may be shorter), and the sender.
    /// Fails with `WouldBlock` if there is nothing.
    pub(super) fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, usize, SocketAddrV4)> {
        let mut control = nix::cmsg_space!(libc::c_int);
        let mut parts = [IoSliceMut::new(buffer)];
        let flags = MsgFlags::MSG_DONTWAIT;
        let message = recvmsg::<SockaddrIn>(self.socket.as_raw_fd(), &mut parts, Some(&mut control), flags)?;
        let size = message.cmsgs()?.find_map(|control| match control {
            ControlMessageOwned::UdpGroSegments(size) => usize::try_from(size).ok(),
            _ => None,
        });
        let from = message.address.ok_or(io::ErrorKind::InvalidData)?;
        let size = size.unwrap_or(message.bytes).max(1);
        Ok((message.bytes, size, SocketAddrV4::new(from.ip(), from.port())))
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

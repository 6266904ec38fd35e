//! UDP socket between the hosts. Each call sends or receives many datagrams.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn, recvmsg, sendmsg, setsockopt, sockopt,
};

use crate::link::Namespace;

/// Limit for segments in one call, on all kernels that segment UDP.
const SEGMENTS: usize = 64;
/// Largest UDP payload.
const PAYLOAD: usize = 65_507;
const BUFFER: usize = 4 << 20;
const SENDING: Duration = Duration::from_millis(100);

pub(super) struct Socket {
    socket: UdpSocket,
    port: u16,
}

impl Socket {
    /// Binds in the host's namespace, at its address on the underlay, by which peers recognize a sender.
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

    /// Sends datagrams of `size` bytes each; the last one may be shorter. What the kernel does not accept is lost, as
    /// in any network.
    pub(super) fn send(&self, datagrams: &[u8], size: usize, to: Ipv4Addr) {
        let to = SocketAddrV4::new(to, self.port);
        let many = SEGMENTS.min(PAYLOAD / size) * size;
        for chunk in datagrams.chunks(many) {
            if chunk.len() > size && self.send_segmented(chunk, size, to).is_ok() {
                continue;
            }
            for datagram in chunk.chunks(size) {
                let _ = self.socket.send_to(datagram, to);
            }
        }
    }

    fn send_segmented(&self, datagrams: &[u8], size: usize, to: SocketAddrV4) -> io::Result<()> {
        let segment = u16::try_from(size).map_err(|_| io::ErrorKind::InvalidInput)?;
        let parts = [IoSlice::new(datagrams)];
        let control = [ControlMessage::UdpGsoSegments(&segment)];
        let to = SockaddrIn::from(to);
        sendmsg(self.socket.as_raw_fd(), &parts, &control, MsgFlags::empty(), Some(&to))?;
        Ok(())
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

//! Notifications about changes to a namespace's rules by other programs.
//!
//! The kernel reports every change to all listeners, with the port number of the netlink socket that made it. All of
//! skep's sockets have port numbers in one range ([`OWN_PORTS`]), and a socket filter drops the reports from that
//! range. So the daemon is woken only by other programs' changes, and never by its own.

use std::io;
use std::os::fd::AsFd;

use netlink_sys::Socket;
use tokio::io::unix::AsyncFd;

use super::socket::{OWN_PORTS, OWN_PORTS_MASK, open_in};

/// `NFNLGRP_NFTABLES`.
const GROUP: u32 = 7;

/// Changes by other programs, except those of set elements alone.
pub(crate) struct Watch(AsyncFd<Socket>);

impl Watch {
    /// Must be called in a runtime.
    pub(crate) fn open(netns: impl AsFd) -> io::Result<Self> {
        let socket = open_in(netns.as_fd())?;
        crate::sys::only_changes_by_others(&socket, OWN_PORTS, OWN_PORTS_MASK)?;
        socket.add_membership(GROUP)?;
        socket.set_non_blocking(true)?;
        crate::sys::readable(socket).map(Self)
    }

    /// Waits for a change since the last call.
    pub(crate) async fn changed(&self) -> io::Result<()> {
        let mut ready = self.0.readable().await?;
        let mut buffer = vec![0_u8; 1 << 16];
        loop {
            match self.0.get_ref().recv(&mut &mut buffer[..], 0) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // There were more reports than the socket holds, so there are changes.
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => {}
                Err(error) => return Err(error),
            }
        }
        ready.clear_ready();
        Ok(())
    }
}

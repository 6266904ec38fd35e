//! Sockets for the proxy: into overlays, and on ports of the host for as long as no container wants them.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};

use ipnet::Ipv4Net;
use nix::sched::{CloneFlags, setns};
use rustix::net::{self, AddressFamily, SocketFlags, SocketType, sockopt};
use skep_os::locked;

use crate::ingress::alias;

#[derive(Debug, Default)]
pub struct ProxySockets {
    /// Subnets with the paths of their namespaces. The host reaches the ingress network from its own.
    overlays: Mutex<Vec<(Ipv4Net, Option<PathBuf>)>>,
    /// By port.
    lent: Mutex<Vec<(u16, Weak<OwnedFd>)>>,
}

fn socket(family: AddressFamily) -> io::Result<OwnedFd> {
    Ok(net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?)
}

impl ProxySockets {
    pub(crate) fn set_overlays(&self, overlays: Vec<(Ipv4Net, Option<PathBuf>)>) {
        *locked(&self.overlays) = overlays;
    }

    /// Ends the proxy's listening on a port, so that it can be published.
    pub(crate) fn reclaim(&self, port: u16) {
        for socket in
            locked(&self.lent).iter().filter(|(own, _)| *own == port).filter_map(|(_, socket)| socket.upgrade())
        {
            let _ = net::shutdown(&socket, net::Shutdown::Read);
        }
    }

    /// Returns a socket that reaches an address on an overlay, and the address to connect it to.
    pub fn to_overlay(&self, address: SocketAddrV4) -> io::Result<(OwnedFd, SocketAddrV4)> {
        let found = locked(&self.overlays).iter().find(|(subnet, _)| subnet.contains(address.ip())).cloned();
        let (_, Some(path)) = found.ok_or(io::ErrorKind::NetworkUnreachable)? else {
            return Ok((socket(AddressFamily::INET)?, SocketAddrV4::new(alias::of(*address.ip()), address.port())));
        };
        // A new thread for each socket would be too slow. This one runs nothing else while it is in the namespace.
        let home = File::open("/proc/thread-self/ns/net")?;
        setns(File::open(path)?, CloneFlags::CLONE_NEWNET)?;
        let made = socket(AddressFamily::INET);
        // Only a lack of memory can fail this.
        while setns(&home, CloneFlags::CLONE_NEWNET).is_err() {
            std::thread::yield_now();
        }
        Ok((made?, address))
    }

    /// `[::]` stands for both IP versions, as far as the host has them.
    pub fn bind(&self, mut address: SocketAddr, on_overlay: bool) -> io::Result<Arc<OwnedFd>> {
        let made = match address {
            SocketAddr::V4(address) if on_overlay => self.to_overlay(address)?.0,
            SocketAddr::V4(_) => socket(AddressFamily::INET)?,
            SocketAddr::V6(_) => match socket(AddressFamily::INET6) {
                Ok(both) => sockopt::set_ipv6_v6only(&both, false).map(|()| both)?,
                Err(_) if address.ip().is_unspecified() => {
                    address.set_ip(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
                    socket(AddressFamily::INET)?
                }
                Err(error) => return Err(error),
            },
        };
        // The address may come later, or move between hosts.
        sockopt::set_ip_freebind(&made, true)?;
        sockopt::set_socket_reuseaddr(&made, true)?;
        net::bind(&made, &address)?;
        let made = Arc::new(made);
        let mut lent = locked(&self.lent);
        lent.retain(|(_, socket)| socket.strong_count() > 0);
        lent.extend((!on_overlay).then(|| (address.port(), Arc::downgrade(&made))));
        Ok(made)
    }
}

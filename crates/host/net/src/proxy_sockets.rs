//! Sockets of the built-in proxy: its connections into overlay networks, and its listeners on ports of the host. A
//! listener gives its port up when a container publishes that port.
//!
//! The proxy runs in its own process, which creates the sockets. The daemon tells that process which overlay networks
//! exist, and when to give up a port.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, Weak};

use ipnet::Ipv4Net;
use nix::sched::{CloneFlags, setns};
use rustix::net::{self, AddressFamily, SocketFlags, SocketType, sockopt};
use skep_os::companion::{Companion, Launcher, PROXY, Sockets};
use skep_os::locked;

use crate::ingress::alias;

#[derive(Debug, Default)]
pub struct ProxySockets {
    /// Subnets with the paths of their namespaces. The host reaches the ingress network from its own.
    overlays: Mutex<Vec<(Ipv4Net, Option<PathBuf>)>>,
    /// The bound sockets, by [`name_of`].
    lent: Mutex<Vec<(String, Weak<OwnedFd>)>>,
    /// Listening sockets of the process's predecessor.
    inherited: Mutex<Sockets>,
    process: OnceLock<Companion>,
}

/// Prefix of the names of sockets on the host's own ports.
const ON_HOST: &str = "host ";

/// Names a listening socket. Other builds read the name.
fn name_of(address: SocketAddr, on_overlay: bool) -> String {
    format!("{}{address}", if on_overlay { "overlay " } else { ON_HOST })
}

fn socket(family: AddressFamily) -> io::Result<OwnedFd> {
    Ok(net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?)
}

impl ProxySockets {
    pub(crate) fn find_process(&self, launcher: &Launcher) {
        self.process.get_or_init(|| Companion::find(launcher, PROXY));
    }

    /// Returns the daemon's handle of the proxy's process.
    pub fn process(&self) -> Option<&Companion> {
        self.process.get()
    }

    /// Returns the subnets of this host's overlays, each with the path of its namespace.
    pub fn overlays(&self) -> Vec<(Ipv4Net, Option<PathBuf>)> {
        locked(&self.overlays).clone()
    }

    pub fn set_overlays(&self, overlays: Vec<(Ipv4Net, Option<PathBuf>)>) {
        *locked(&self.overlays) = overlays;
    }

    /// Sets the sockets that [`Self::bind`] returns in place of new ones.
    pub fn inherit(&self, sockets: Sockets) {
        *locked(&self.inherited) = sockets;
    }

    /// Returns the sockets on which the proxy listens.
    pub fn listening(&self) -> Sockets {
        let lent = locked(&self.lent);
        let open = lent.iter().filter_map(|(name, socket)| Some((name.clone(), socket.upgrade()?)));
        open.filter(|(_, socket)| sockopt::socket_acceptconn(socket) == Ok(true)).collect()
    }

    /// Blocks. Ends the proxy's listening on these ports, so that they can be published.
    pub(crate) fn reclaim(&self, ports: &[u16]) {
        let Some(process) = self.process().filter(|_| !ports.is_empty()) else { return };
        for (name, socket) in process.sockets() {
            let address = name.strip_prefix(ON_HOST).and_then(|address| address.parse::<SocketAddr>().ok());
            if address.is_some_and(|address| ports.contains(&address.port())) {
                let _ = net::shutdown(&socket, net::Shutdown::Read);
            }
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
    pub fn bind(&self, address: SocketAddr, on_overlay: bool) -> io::Result<Arc<OwnedFd>> {
        let name = name_of(address, on_overlay);
        let inherited = locked(&self.inherited).remove(&name);
        let socket = inherited.map_or_else(|| self.bind_new(address, on_overlay).map(Arc::new), Ok)?;
        let mut lent = locked(&self.lent);
        lent.retain(|(_, socket)| socket.strong_count() > 0);
        lent.push((name, Arc::downgrade(&socket)));
        Ok(socket)
    }

    fn bind_new(&self, mut address: SocketAddr, on_overlay: bool) -> io::Result<OwnedFd> {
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
        Ok(made)
    }
}

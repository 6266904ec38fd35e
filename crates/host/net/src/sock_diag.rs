//! Lists and aborts the TCP sockets of a namespace by sock_diag(7). For listeners in `/proc/net/tcp`, the kernel
//! would also walk the whole host's table of connections, which takes milliseconds.

use std::io;
use std::net::{IpAddr, SocketAddr};

use rtnetlink::sys::Socket;
use rtnetlink::sys::protocols::NETLINK_SOCK_DIAG;

use crate::link::Namespace;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
/// Sets of TCP's states, with one bit for each.
const LISTENING: u32 = 1 << 10;
/// `ESTABLISHED`, `SYN_SENT`, `FIN_WAIT1` and `FIN_WAIT2`: the peer has not ended its side.
const AWAITING_PEER: u32 = 1 << 1 | 1 << 2 | 1 << 4 | 1 << 5;
/// Sizes of `nlmsghdr`, `inet_diag_req_v2` and `inet_diag_sockid`.
const HEADER: usize = 16;
const REQUEST: usize = 56;
const ID: usize = 48;
/// The kernel's dumps have messages of up to this size.
const RECEIVE_BYTES: usize = 32 * 1024;

/// It keeps its namespace alive.
pub struct Listeners(Socket);

impl Listeners {
    pub fn open(namespace: &Namespace) -> io::Result<Self> {
        namespace.run(|| Socket::new(NETLINK_SOCK_DIAG))?.map(Self)
    }

    /// Fails on a kernel without the module `tcp_diag`. The kernel answers within the call, so it does not wait.
    pub fn list(&self) -> io::Result<Vec<SocketAddr>> {
        Ok(dump(&self.0, LISTENING)?.into_iter().map(|socket| socket.local).collect())
    }
}

/// Makes the reads and writes of connections fail, unless their peer has closed them. `is_chosen` gets the local and
/// the remote address. The kernel needs `CONFIG_INET_DIAG_DESTROY`.
pub(crate) fn abort(namespace: &Namespace, is_chosen: impl Fn(SocketAddr, SocketAddr) -> bool) -> io::Result<()> {
    let netlink = namespace.run(|| Socket::new(NETLINK_SOCK_DIAG))??;
    // An IPv6 socket can have an IPv4 connection.
    let canonical = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
    for socket in dump(&netlink, AWAITING_PEER)? {
        if !is_chosen(canonical(socket.local), canonical(socket.remote)) {
            continue;
        }
        netlink.send(&request(SOCK_DESTROY, libc::NLM_F_ACK, socket.family, AWAITING_PEER, &socket.id), 0)?;
        match receive(&netlink, &mut Vec::new()) {
            // It was closed meanwhile.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESTALE)) => {}
            answer => _ = answer?,
        }
    }
    Ok(())
}

struct TcpSocket {
    family: u8,
    local: SocketAddr,
    remote: SocketAddr,
    /// It has a cookie, which tells the socket from a later one with the same addresses.
    id: [u8; ID],
}

fn dump(netlink: &Socket, states: u32) -> io::Result<Vec<TcpSocket>> {
    let mut found = Vec::new();
    for family in [libc::AF_INET, libc::AF_INET6] {
        netlink.send(&request(SOCK_DIAG_BY_FAMILY, libc::NLM_F_DUMP, family as u8, states, &[0; ID]), 0)?;
        while receive(netlink, &mut found)? {}
    }
    Ok(found)
}

/// Returns false at the end of the answer.
fn receive(netlink: &Socket, found: &mut Vec<TcpSocket>) -> io::Result<bool> {
    let mut bytes = Vec::with_capacity(RECEIVE_BYTES);
    netlink.recv(&mut bytes, libc::MSG_DONTWAIT)?;
    let mut rest = bytes.as_slice();
    while let Some((header, body)) = rest.split_first_chunk::<HEADER>() {
        let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]) as usize;
        if u16::from_ne_bytes([header[4], header[5]]) != SOCK_DIAG_BY_FAMILY {
            // The end and an error both begin with a negative error number, or 0.
            let code = body.first_chunk().map_or(0, |code| i32::from_ne_bytes(*code));
            return if code < 0 { Err(io::Error::from_raw_os_error(-code)) } else { Ok(false) };
        }
        found.extend(parse(body));
        rest = rest.get(length.max(HEADER).next_multiple_of(4)..).unwrap_or_default();
    }
    Ok(true)
}

fn request(kind: u16, flags: i32, family: u8, states: u32, id: &[u8; ID]) -> Vec<u8> {
    let mut bytes = Vec::from(((HEADER + REQUEST) as u32).to_ne_bytes());
    bytes.extend(kind.to_ne_bytes());
    bytes.extend(((libc::NLM_F_REQUEST | flags) as u16).to_ne_bytes());
    bytes.resize(HEADER, 0);
    bytes.extend([family, libc::IPPROTO_TCP as u8, 0, 0]);
    bytes.extend(states.to_ne_bytes());
    bytes.extend(id);
    bytes
}

/// Reads an `inet_diag_msg`.
fn parse(message: &[u8]) -> Option<TcpSocket> {
    let (&[family, ..], rest) = message.split_first_chunk::<4>()?;
    let id = *rest.first_chunk()?;
    let (local_port, rest) = rest.split_first_chunk()?;
    let (remote_port, rest) = rest.split_first_chunk()?;
    let (local, rest) = rest.split_first_chunk()?;
    let address = |bytes: &[u8; 16], port: &[u8; 2]| {
        let ip = match i32::from(family) {
            libc::AF_INET => IpAddr::from(*bytes.first_chunk::<4>()?),
            _ => IpAddr::from(*bytes),
        };
        Some(SocketAddr::new(ip, u16::from_be_bytes(*port)))
    };
    Some(TcpSocket {
        family,
        local: address(local, local_port)?,
        remote: address(rest.first_chunk()?, remote_port)?,
        id,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_lists_the_listeners_of_both_ip_versions_and_no_client() {
        let servers = ["127.0.0.1:0", "[::1]:0"].map(|address| std::net::TcpListener::bind(address).unwrap());
        let client = std::net::TcpStream::connect(servers[0].local_addr().unwrap()).unwrap();
        let found = Listeners(Socket::new(NETLINK_SOCK_DIAG).unwrap()).list().unwrap();
        assert!(servers.iter().all(|server| found.contains(&server.local_addr().unwrap())), "{found:?}");
        assert!(!found.contains(&client.local_addr().unwrap()));
    }
}

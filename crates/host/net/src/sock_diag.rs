//! Lists the listening TCP sockets of a namespace by sock_diag(7). For `/proc/net/tcp` the kernel would also walk the
//! whole host's table of connections, which takes milliseconds.

use std::io;
use std::net::{IpAddr, SocketAddr};

use rtnetlink::sys::Socket;
use rtnetlink::sys::protocols::NETLINK_SOCK_DIAG;

use crate::link::Namespace;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const TCP_LISTEN: u32 = 10;
/// Sizes of `nlmsghdr` and of `inet_diag_req_v2`.
const HEADER: usize = 16;
const REQUEST: usize = 56;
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
        let mut found = Vec::new();
        for family in [libc::AF_INET, libc::AF_INET6] {
            self.0.send(&request(family as u8), 0)?;
            while self.receive(&mut found)? {}
        }
        Ok(found)
    }

    /// Returns false at the end of the dump.
    fn receive(&self, found: &mut Vec<SocketAddr>) -> io::Result<bool> {
        let mut bytes = Vec::with_capacity(RECEIVE_BYTES);
        self.0.recv(&mut bytes, libc::MSG_DONTWAIT)?;
        let mut rest = bytes.as_slice();
        while let Some((header, body)) = rest.split_first_chunk::<HEADER>() {
            let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]) as usize;
            if u16::from_ne_bytes([header[4], header[5]]) != SOCK_DIAG_BY_FAMILY {
                // The end and an error both begin with a negative error number, or 0.
                let code = body.first_chunk().map_or(0, |code| i32::from_ne_bytes(*code));
                return if code < 0 { Err(io::Error::from_raw_os_error(-code)) } else { Ok(false) };
            }
            found.extend(local_address(body));
            rest = rest.get(length.max(HEADER).next_multiple_of(4)..).unwrap_or_default();
        }
        Ok(true)
    }
}

fn request(family: u8) -> Vec<u8> {
    let mut bytes = Vec::from(((HEADER + REQUEST) as u32).to_ne_bytes());
    bytes.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    bytes.extend(((libc::NLM_F_REQUEST | libc::NLM_F_DUMP) as u16).to_ne_bytes());
    bytes.resize(HEADER, 0);
    bytes.extend([family, libc::IPPROTO_TCP as u8, 0, 0]);
    bytes.extend((1_u32 << TCP_LISTEN).to_ne_bytes());
    bytes.resize(HEADER + REQUEST, 0);
    bytes
}

/// Reads an `inet_diag_msg`.
fn local_address(message: &[u8]) -> Option<SocketAddr> {
    let (&[family, _, _, _, port_high, port_low, _, _], address) = message.split_first_chunk()?;
    let address = match i32::from(family) {
        libc::AF_INET => IpAddr::from(*address.first_chunk::<4>()?),
        _ => IpAddr::from(*address.first_chunk::<16>()?),
    };
    Some(SocketAddr::new(address, u16::from_be_bytes([port_high, port_low])))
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

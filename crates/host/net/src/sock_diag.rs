//! Lists and aborts the TCP sockets of a namespace by sock_diag(7). Reading `/proc/net/tcp` instead would take
//! milliseconds, because the kernel would walk the whole host's table of connections.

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
/// `ESTABLISHED`, `FIN_WAIT1`, `CLOSE_WAIT`, `LAST_ACK` and `CLOSING`: this side may have data left to deliver.
const MAY_SEND: u32 = 1 << 1 | 1 << 4 | 1 << 8 | 1 << 9 | 1 << 11;
/// The attribute of an answer that has a `tcp_info`, and the bit of a request that asks for it.
const INET_DIAG_INFO: u16 = 2;
const WANTS_INFO: u8 = 1 << (INET_DIAG_INFO - 1);
/// Size of `inet_diag_msg`, and the offset of its `idiag_wqueue`.
const MESSAGE: usize = 72;
const UNSENT_BYTES_AT: usize = 60;
/// Offsets of `tcpi_last_data_sent`, `tcpi_last_data_recv`, `tcpi_data_segs_in` and `tcpi_data_segs_out`.
const SINCE_SENT_AT: usize = 44;
const SINCE_RECEIVED_AT: usize = 52;
const SEGMENTS_IN_AT: usize = 152;
const SEGMENTS_OUT_AT: usize = 156;
/// Sizes of `nlmsghdr`, `inet_diag_req_v2` and `inet_diag_sockid`.
const HEADER: usize = 16;
const REQUEST: usize = 56;
const ID: usize = 48;
/// The kernel's dumps have messages of up to this size.
const RECEIVE_BYTES: usize = 32 * 1024;

/// A connection that a listener has accepted.
pub struct Accepted {
    pub client: SocketAddr,
    /// True if the client has sent the last data, or has not got all of the server's yet.
    pub owes_answer: bool,
}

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

    pub fn accepted(&self) -> io::Result<Vec<Accepted>> {
        let ports = Vec::from_iter(self.list()?.iter().map(SocketAddr::port));
        let own = dump(&self.0, MAY_SEND)?.into_iter().filter(|socket| ports.contains(&socket.local.port()));
        Ok(own.map(|socket| Accepted { client: socket.remote, owes_answer: socket.owes_answer }).collect())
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
    owes_answer: bool,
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
        found.extend(body.get(..length.saturating_sub(HEADER)).and_then(parse));
        rest = rest.get(length.max(HEADER).next_multiple_of(4)..).unwrap_or_default();
    }
    Ok(true)
}

fn request(kind: u16, flags: i32, family: u8, states: u32, id: &[u8; ID]) -> Vec<u8> {
    let mut bytes = Vec::from(((HEADER + REQUEST) as u32).to_ne_bytes());
    bytes.extend(kind.to_ne_bytes());
    bytes.extend(((libc::NLM_F_REQUEST | flags) as u16).to_ne_bytes());
    bytes.resize(HEADER, 0);
    bytes.extend([family, libc::IPPROTO_TCP as u8, if states == MAY_SEND { WANTS_INFO } else { 0 }, 0]);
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
        owes_answer: number_at(message, UNSENT_BYTES_AT)? > 0 || has_received_last(message).unwrap_or(false),
    })
}

fn number_at(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}

/// The kernel's times have steps of up to 10 ms. Within one step, the answer is taken to have followed the request.
fn has_received_last(message: &[u8]) -> Option<bool> {
    const ATTRIBUTE_HEADER: usize = 4;
    let mut attributes = message.get(MESSAGE..)?;
    let info = loop {
        let (&[length @ .., kind_0, kind_1], content) = attributes.split_first_chunk::<ATTRIBUTE_HEADER>()?;
        if u16::from_ne_bytes([kind_0, kind_1]) == INET_DIAG_INFO {
            break content;
        }
        let length = usize::from(u16::from_ne_bytes(length));
        attributes = attributes.get(length.max(ATTRIBUTE_HEADER).next_multiple_of(4)..)?;
    };
    let (has_received, has_sent) = (number_at(info, SEGMENTS_IN_AT)? > 0, number_at(info, SEGMENTS_OUT_AT)? > 0);
    Some(has_received && (!has_sent || number_at(info, SINCE_RECEIVED_AT)? < number_at(info, SINCE_SENT_AT)?))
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

    #[test]
    fn a_connection_owes_an_answer_from_the_request_until_the_client_has_the_answer() {
        use std::io::{Read, Write};
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut server, address) = listener.accept().unwrap();
        let sockets = Listeners(Socket::new(NETLINK_SOCK_DIAG).unwrap());
        let owes_answer = || sockets.accepted().unwrap().iter().find(|it| it.client == address).unwrap().owes_answer;
        assert!(!owes_answer());
        client.write_all(b"?").unwrap();
        server.read_exact(&mut [0]).unwrap();
        assert!(owes_answer());
        server.write_all(b"!").unwrap();
        let begun = std::time::Instant::now();
        while owes_answer() {
            assert!(begun.elapsed().as_secs() < 10, "the answer is not acknowledged");
        }
    }
}

//! Deletion of tracked connections, so that clients of a backend that is gone try another one instead of hanging.
//!
//! A balanced connection stays with its backend because conntrack remembers the translation. So a draining backend
//! keeps its connections at no extra cost, but a dead backend keeps them too. A TCP client goes on sending without an
//! answer, and a UDP client with a fixed source port never reaches another backend. Once the entry is deleted, the next
//! packet is balanced anew (UDP) or reset (TCP).

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;

use netlink_sys::Socket;

use crate::nft::socket::open_in;
use crate::nft::wire::{self, NLM_F_DUMP, PREAMBLE, Writer};
use crate::nft::{Address, Family};

/// `NFNL_SUBSYS_CTNETLINK`, `IPCTNL_MSG_CT_GET`, `IPCTNL_MSG_CT_DELETE`.
const SUBSYSTEM: u16 = 1;
const GET: u16 = 1;
const DELETE: u16 = 2;
/// `CTA_*`.
const TUPLE_ORIGINAL: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const TUPLE_IP: u16 = 1;
const TUPLE_PROTO: u16 = 2;
const PROTO_NUM: u16 = 1;
const PROTO_SRC_PORT: u16 = 2;
const PROTO_DST_PORT: u16 = 3;
const ID: u16 = 12;
const FILTER: u16 = 25;
/// `CTA_FILTER_F_CTA_IP_SRC`
const FILTER_IP_SOURCE: u32 = 1;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
/// Deletions per `send`.
const CHUNK: usize = 128;

/// Fields of a tracked connection by which a caller chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connection<A> {
    pub protocol: u8,
    pub original_destination: A,
    /// Address of the backend that answers.
    pub reply_source: A,
    /// Local and remote address of the client's socket, if the protocol has ports.
    pub client_socket: Option<(SocketAddr, SocketAddr)>,
}

/// A conntrack socket of one namespace. Open it when needed: it pins the namespace.
#[derive(Debug)]
pub struct Conntrack {
    socket: Socket,
}

impl Conntrack {
    pub fn open(netns: impl AsFd) -> io::Result<Self> {
        Ok(Self { socket: open_in(netns.as_fd())? })
    }

    /// Deletes the connections to `backends` for which `gone` returns true, and returns their number. The kernel walks
    /// the table of the whole machine for this, which takes milliseconds.
    pub fn forget<A: Address>(
        &self,
        backends: &BTreeSet<A>,
        mut gone: impl FnMut(&Connection<A>) -> bool,
    ) -> io::Result<usize> {
        let mut writer = Writer::default();
        writer.begin_in(SUBSYSTEM, GET, NLM_F_DUMP, A::FAMILY as u8);
        if let (1, Some(backend), Family::Ip) = (backends.len(), backends.first(), A::FAMILY) {
            // The kernel filters by source of the reply; an old one ignores the filter and sends all connections. There
            // is no filter for IPv6: `ctnetlink_filter_match_tuple` of Linux 6.18 has the comparison the wrong way
            // round, and would send the connections of all other backends.
            writer.nested(TUPLE_REPLY, |writer| {
                writer.nested(TUPLE_IP, |writer| {
                    writer.attribute(A::TRACKED_SOURCE, &backend.bytes());
                    writer.attribute(A::TRACKED_SOURCE + 1, &vec![0; A::LENGTH as usize]);
                });
            });
            writer.nested(FILTER, |writer| {
                writer.attribute(1, &0_u32.to_ne_bytes());
                writer.attribute(2, &FILTER_IP_SOURCE.to_ne_bytes());
            });
        }
        writer.end();
        let mut gone = |connection: &Connection<A>| backends.contains(&connection.reply_source) && gone(connection);
        self.socket.send(&writer.bytes, 0)?;
        let mut keys = Vec::new();
        let mut buffer = vec![0_u8; 1 << 16];
        'dump: loop {
            let length = match self.socket.recv(&mut &mut buffer[..], 0) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                other => other?,
            };
            for message in wire::messages(&buffer[..length]) {
                match message.kind {
                    NLMSG_DONE => break 'dump,
                    NLMSG_ERROR => {
                        return Err(io::Error::from_raw_os_error(-wire::u32_at(message.body, 0).cast_signed()));
                    }
                    _ => keys
                        .extend(message.body.get(PREAMBLE - wire::HEADER..).and_then(|body| chosen(body, &mut gone))),
                }
            }
        }
        for chunk in keys.chunks(CHUNK) {
            self.delete(A::FAMILY as u8, chunk)?;
        }
        Ok(keys.len())
    }

    fn delete(&self, family: u8, keys: &[Key]) -> io::Result<()> {
        let mut writer = Writer::default();
        for key in keys {
            writer.begin_in(SUBSYSTEM, DELETE, 0, family);
            writer.nested(TUPLE_REPLY, |writer| writer.bytes.extend_from_slice(&key.reply));
            writer.attribute(ID, &key.id);
            writer.end();
        }
        self.socket.send(&writer.bytes, 0)?;
        // The kernel answers only refusals. They name connections that have expired meanwhile, which is no failure.
        let mut buffer = vec![0_u8; 1 << 14];
        loop {
            match self.socket.recv(&mut &mut buffer[..], libc::MSG_DONTWAIT) {
                // After an overflow, the refusals that did fit are still queued.
                Err(error) if error.raw_os_error() != Some(libc::ENOBUFS) => return Ok(()),
                _ => {}
            }
        }
    }
}

/// Names a connection by its reply tuple, which has the backend. A client may reuse its port between the dump and the
/// deletion. The new connection then has the same original tuple, and often the same id: the kernel hashes that tuple
/// and the entry's address in memory.
struct Key {
    reply: Vec<u8>,
    id: Vec<u8>,
}

fn chosen<A: Address>(body: &[u8], gone: &mut impl FnMut(&Connection<A>) -> bool) -> Option<Key> {
    let (mut original, mut reply, mut id) = (None, None, None);
    for (kind, value) in wire::attributes(body) {
        match kind {
            TUPLE_ORIGINAL => original = Some(value),
            TUPLE_REPLY => reply = Some(value),
            ID => id = Some(value),
            _ => {}
        }
    }
    let reply = reply?;
    let Tuple { source, destination, protocol, ports } = tuple::<A>(original?)?;
    let connection = Connection {
        protocol,
        original_destination: destination,
        reply_source: tuple(reply)?.source,
        client_socket: ports.map(|(from, to)| ((source, from).into(), (destination, to).into())),
    };
    gone(&connection).then(|| Key { reply: reply.to_vec(), id: id.unwrap_or_default().to_vec() })
}

/// The addresses and ports of a connection in one direction.
struct Tuple<A> {
    source: A,
    destination: A,
    protocol: u8,
    ports: Option<(u16, u16)>,
}

fn tuple<A: Address>(value: &[u8]) -> Option<Tuple<A>> {
    let part = |wanted: u16, inside: &[u8], kind: u16| -> Option<Vec<u8>> {
        let (_, value) = wire::attributes(inside).find(|(kind, _)| *kind == wanted)?;
        wire::attributes(value).find(|(found, _)| *found == kind).map(|(_, value)| value.to_vec())
    };
    let address = |kind| A::from_bytes(&part(TUPLE_IP, value, kind)?);
    let port = |kind| Some(u16::from_be_bytes(*part(TUPLE_PROTO, value, kind)?.first_chunk()?));
    Some(Tuple {
        source: address(A::TRACKED_SOURCE)?,
        destination: address(A::TRACKED_SOURCE + 1)?,
        protocol: *part(TUPLE_PROTO, value, PROTO_NUM)?.first()?,
        ports: port(PROTO_SRC_PORT).zip(port(PROTO_DST_PORT)),
    })
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, UdpSocket};

    use super::*;
    use crate::link::Namespace;
    use crate::nft::{Chain, ChainType, Hook, HookPoint, NftSocket, Ownership, Rule, Table};

    #[test]
    fn a_port_that_is_reused_during_the_deletion_keeps_its_new_connection() {
        // Only this thread enters the new namespace.
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        let namespace = Namespace::current().unwrap();
        namespace.links().set_up(1).unwrap();
        let [vip, old, new] = [2, 3, 4].map(|last| Ipv4Addr::new(127, 0, 0, last));
        let [to_old, to_new] = [old, new].map(|backend| {
            let mut table = Table::new(Family::Ip, "test", Ownership::Shared);
            let hook = Hook::new(ChainType::Nat, HookPoint::Output, -100);
            table.chain("output", Chain::base(hook, vec![Rule::new().destination(vip).dnat(backend)]));
            table
        });
        let mut nft = NftSocket::open(namespace.fd()).unwrap();
        nft.apply(None, &to_new).unwrap();
        let [conntrack, other] = [(); 2].map(|()| Conntrack::open(namespace.fd()).unwrap());
        let client = UdpSocket::bind("127.0.0.1:0").unwrap();
        // The two connections have the same id only if the kernel reuses the memory, which it mostly does.
        for _ in 0..10 {
            nft.apply(Some(&to_new), &to_old).unwrap();
            client.send_to(b"old", (vip, 80)).unwrap();
            nft.apply(Some(&to_old), &to_new).unwrap();
            let reuse_port = |_: &Connection<Ipv4Addr>| {
                other.forget(&[old].into(), |_| true).unwrap();
                client.send_to(b"new", (vip, 80)).unwrap();
                true
            };
            assert_eq!(conntrack.forget(&[old].into(), reuse_port).unwrap(), 1);
            assert_eq!(other.forget(&[new].into(), |_| true).unwrap(), 1, "the new connection is tracked");
        }
    }
}

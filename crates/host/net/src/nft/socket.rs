//! A netfilter netlink socket in one network namespace.
//!
//! The kernel handles a request within `sendmsg`, so all calls here are synchronous and short: 0.02 ms for a changed
//! backend, tens of milliseconds for a thousand services.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::sync::OnceLock;

use netlink_sys::{Socket, SocketAddr, protocols::NETLINK_NETFILTER};
use nix::sys::socket::{getsockopt, setsockopt, sockopt};

use super::encode::{Batch, OWNER_PERSIST, message, probe};
use super::wire::{self, Message, NLM_F_DUMP, PREAMBLE, Writer};
use super::{Family, Ownership, Table, difference};

const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const RECEIVE_BUFFER: usize = 1 << 17;

/// Whether this kernel has tables with an owner that outlive it (Linux 6.9). Unset until a socket has needed to know.
static KNOWS_OWNERS: OnceLock<bool> = OnceLock::new();

#[derive(Debug, thiserror::Error)]
pub enum NftError {
    #[error("failed to open a netfilter socket in the namespace")]
    Open(#[source] io::Error),
    #[error("failed to talk to nf_tables")]
    Transport(#[source] io::Error),
    /// The kernel refused the batch because of this message.
    #[error("nf_tables refused {object}")]
    Refused { object: String, source: io::Error },
}

impl NftError {
    /// The kernel's errno.
    pub fn errno(&self) -> Option<i32> {
        match self {
            Self::Open(source) | Self::Transport(source) | Self::Refused { source, .. } => source.raw_os_error(),
        }
    }
}

/// A socket for all tables of one namespace. Keep it as long as the tables, since it owns those with
/// [`Ownership::Ours`].
#[derive(Debug)]
pub struct NftSocket {
    socket: Socket,
    /// Size of the largest batch that fits. The kernel refuses a larger one with `EMSGSIZE`.
    send_buffer: usize,
    /// Sequence number of the next message.
    sequence: u32,
    /// Messages that the kernel has accepted, for tests of idempotence.
    sent: usize,
    /// Create tables without an owner, because the kernel knows none or they are not to be used.
    unowned: bool,
}

/// Port numbers that the kernel gives to no socket by itself: it uses process ids, or numbers above 2^31.
pub(super) const OWN_PORTS: u32 = 0x736b_0000;
pub(super) const OWN_PORTS_MASK: u32 = 0xffff_0000;

/// Returns a random port number for one of our sockets. It may be taken.
fn own_port() -> u32 {
    OWN_PORTS | u32::from(rand::random::<u16>())
}

/// Opens a netfilter socket in `netns`, on a thread of its own, so that no other work ever runs in that namespace.
pub(crate) fn open_in(netns: BorrowedFd<'_>) -> io::Result<Socket> {
    std::thread::scope(|scope| {
        let opener = scope.spawn(move || {
            nix::sched::setns(netns, nix::sched::CloneFlags::CLONE_NEWNET)?;
            let mut socket = Socket::new(NETLINK_NETFILTER)?;
            loop {
                match socket.bind(&SocketAddr::new(own_port(), 0)) {
                    Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                    bound => break bound?,
                }
            }
            socket.set_cap_ack(true)?;
            socket.connect(&SocketAddr::new(0, 0))?;
            Ok(socket)
        });
        opener.join().unwrap_or_else(|_| Err(io::Error::other("the thread that enters the namespace panicked")))
    })
}

impl NftSocket {
    pub fn open(netns: impl AsFd) -> Result<Self, NftError> {
        let socket = open_in(netns.as_fd()).map_err(NftError::Open)?;
        // The kernel reports twice the size that was set.
        let send_buffer = getsockopt(&socket, sockopt::SndBuf).unwrap_or(0) / 2;
        Ok(Self { socket, send_buffer, sequence: 0, sent: 0, unowned: false })
    }

    /// Creates tables with [`Ownership::Ours`] as on a kernel that knows no owners.
    pub fn without_ownership(&mut self) {
        self.unowned = true;
    }

    /// Whether tables with [`Ownership::Ours`] have an owner, as far as this socket knows.
    pub fn has_ownership(&self) -> bool {
        !self.unowned
    }

    /// Number of messages that the kernel has accepted through this socket.
    pub fn messages_sent(&self) -> usize {
        self.sent
    }

    /// Sends a batch. After an error, nothing of it is in force.
    pub fn send(&mut self, batch: &Batch) -> Result<(), NftError> {
        if batch.messages() == 0 {
            return Ok(());
        }
        self.make_room(batch.bytes().len());
        let mut failure = None;
        self.request(batch.bytes().to_vec(), |message| {
            if message.kind == NLMSG_ERROR {
                let code = wire::u32_at(message.body, 0).cast_signed();
                if code != 0 && failure.is_none() {
                    failure = Some((message.sequence, io::Error::from_raw_os_error(-code)));
                }
                // This acknowledges the last message, or is the first error. The rest is read without waiting.
                return true;
            }
            false
        })?;
        match failure {
            None => {
                self.sent += batch.messages();
                Ok(())
            }
            Some((sequence, source)) => Err(NftError::Refused { object: describe(batch.bytes(), sequence), source }),
        }
    }

    /// Changes a table from `old` to `new`. On a kernel that knows no owners, the table has none.
    pub fn apply(&mut self, old: Option<&Table>, new: &Table) -> Result<usize, NftError> {
        if new.ownership == Ownership::Ours && !self.unowned {
            self.unowned = !self.knows_owners()?;
        }
        let batch = if self.unowned { shared_difference(old, new) } else { difference(old, new) };
        self.send(&batch).map(|()| batch.messages())
    }

    /// Asks the kernel only once: a refused transaction is slow, and each of its messages causes an error.
    fn knows_owners(&mut self) -> Result<bool, NftError> {
        if let Some(known) = KNOWS_OWNERS.get() {
            return Ok(*known);
        }
        let answer = self.knows_table_flags(OWNER_PERSIST)?;
        Ok(*KNOWS_OWNERS.get_or_init(|| answer))
    }

    /// Returns whether the kernel accepts a table with these flags. Leaves nothing in the namespace.
    pub(super) fn knows_table_flags(&mut self, flags: u32) -> Result<bool, NftError> {
        // With a fixed name, a container's own table could cause a refusal that would count for all containers.
        let name = format!("skep-trial-{:016x}", rand::random::<u64>());
        let sent = self.sent;
        let outcome = self.send(&probe(&name, flags));
        self.sent = sent;
        match outcome {
            Ok(()) => Ok(true),
            Err(error) if matches!(error.errno(), Some(libc::EOPNOTSUPP | libc::EINVAL)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Names of a family's tables that start with `prefix`.
    pub fn tables(&mut self, family: Family, prefix: &str) -> Result<Vec<String>, NftError> {
        let mut names = Vec::new();
        self.dump(message::GET_TABLE, family, &[], |body| {
            names.extend(inside(body, 1).map(|(_, value)| wire::text(value)));
        })?;
        names.retain(|name| name.starts_with(prefix));
        Ok(names)
    }

    /// Returns whether the kernel has the table, and nobody has added to it or removed from it. A table that only this
    /// socket may change just has to exist.
    pub fn has(&mut self, table: &Table) -> Result<bool, NftError> {
        let family = table.family;
        let name = table.name.as_str();
        if !self.tables(family, name)?.iter().any(|there| there == name) {
            return Ok(false);
        }
        if table.ownership == Ownership::Ours && !self.unowned {
            return Ok(true);
        }
        let mut rules: BTreeMap<String, usize> = BTreeMap::new();
        self.dump(message::GET_RULE, family, &[name], |body| {
            // Kernels before 4.13 return the rules of all tables.
            if inside(body, 1).any(|(_, value)| wire::text(value) == name) {
                inside(body, 2).for_each(|(_, chain)| *rules.entry(wire::text(chain)).or_default() += 1);
            }
        })?;
        let count = |chain: &str| rules.get(chain).copied().unwrap_or_default();
        if !table.chains.iter().all(|(name, chain)| count(name) == chain.rules.len()) {
            return Ok(false);
        }
        for (set, wanted) in table.sets.iter().filter(|(_, set)| set.dynamic.is_none()) {
            let there = self.elements(family, name, set)?;
            if there.len() != wanted.len() || !there.iter().all(|key| wanted.contains(key)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Keys that are in a set now; none if the set does not exist.
    pub fn elements(&mut self, family: Family, table: &str, set: &str) -> Result<Vec<Vec<u8>>, NftError> {
        let mut keys = Vec::new();
        self.dump(message::GET_ELEMENT, family, &[table, set], |body| {
            let elements = inside(body, 3).flat_map(|(_, list)| wire::attributes(list));
            for (_, key) in elements.flat_map(|(_, element)| inside(element, 1)) {
                keys.extend(inside(key, 1).map(|(_, value)| value.to_vec()));
            }
        })?;
        Ok(keys)
    }

    /// Requests all objects of a kind, inside the objects `names` (the table first), and passes their attributes to
    /// `each`.
    pub(super) fn dump(
        &mut self,
        kind: u16,
        family: Family,
        names: &[&str],
        mut each: impl FnMut(&[u8]),
    ) -> Result<(), NftError> {
        let mut writer = Writer::default();
        writer.begin(kind, NLM_F_DUMP, family as u8);
        for (attribute, name) in (1..).zip(names) {
            writer.text(attribute, name);
        }
        writer.end();
        self.request(writer.bytes, |message| {
            if message.kind == NLMSG_DONE || message.kind == NLMSG_ERROR {
                return true;
            }
            if let Some(body) = message.body.get(PREAMBLE - wire::HEADER..) {
                each(body);
            }
            false
        })
    }

    fn make_room(&mut self, length: usize) {
        if length > self.send_buffer {
            // If this is refused, the send that follows fails with EMSGSIZE.
            let _ = setsockopt(&self.socket, sockopt::SndBufForce, &(length * 2));
            self.send_buffer = length;
        }
    }

    /// Sends messages, and passes the replies to `last` until it returns true, then those that are still queued. A
    /// reply has the sequence number that its message had in `bytes`. Replies to earlier requests are skipped.
    fn request(&mut self, mut bytes: Vec<u8>, mut last: impl FnMut(&Message<'_>) -> bool) -> Result<(), NftError> {
        let first = self.sequence;
        let count = wire::renumber(&mut bytes, first);
        self.sequence = first.wrapping_add(count);
        self.socket.send(&bytes, 0).map_err(NftError::Transport)?;
        let mut buffer = vec![0_u8; RECEIVE_BUFFER];
        let mut done = false;
        let mut overflow = None;
        loop {
            let flags = if done || overflow.is_some() { libc::MSG_DONTWAIT } else { 0 };
            match self.socket.recv(&mut &mut buffer[..], flags) {
                Ok(length) => {
                    for message in wire::messages(&buffer[..length]) {
                        let sequence = message.sequence.wrapping_sub(first);
                        done |= sequence < count && last(&Message { sequence, ..message });
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The errors overflowed the socket. The kernel reports that first, and has kept the earliest ones.
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => overflow = Some(error),
                // Nothing more is queued.
                Err(_) if done => return Ok(()),
                Err(error) => return Err(NftError::Transport(overflow.unwrap_or(error))),
            }
        }
    }
}

impl AsRawFd for NftSocket {
    fn as_raw_fd(&self) -> i32 {
        self.socket.as_raw_fd()
    }
}

/// Attributes of one kind.
pub(super) fn inside(body: &[u8], wanted: u16) -> impl Iterator<Item = (u16, &[u8])> {
    wire::attributes(body).filter(move |(kind, _)| *kind == wanted)
}

fn shared_difference(old: Option<&Table>, new: &Table) -> Batch {
    let shared = |table: &Table| Table { ownership: Ownership::Shared, ..table.clone() };
    difference(old.map(shared).as_ref(), &shared(new))
}

/// Describes a message of the batch, for errors.
fn describe(batch: &[u8], sequence: u32) -> String {
    let Some(message) = wire::messages(batch).find(|message| message.sequence == sequence) else {
        return "the batch".to_owned();
    };
    let kind = match message.kind & 0xff {
        message::NEW_TABLE => "new table",
        message::DELETE_TABLE => "removal of table",
        message::NEW_CHAIN => "new chain",
        message::DELETE_CHAIN => "removal of chain",
        message::NEW_RULE => "new rule",
        message::DELETE_RULE => "removal of rules",
        message::NEW_SET => "new set",
        message::DELETE_SET => "removal of set",
        message::NEW_ELEMENT => "new element",
        message::DELETE_ELEMENT => "removal of element",
        _ => "the batch",
    };
    let names: Vec<String> = message
        .body
        .get(PREAMBLE - wire::HEADER..)
        .into_iter()
        .flat_map(wire::attributes)
        .filter(|(kind, value)| matches!(kind, 1..=3) && is_name(value))
        .map(|(_, value)| wire::text(value))
        .collect();
    format!("{kind} {} (message {sequence})", names.join(" "))
}

fn is_name(value: &[u8]) -> bool {
    matches!(value, [name @ .., 0] if !name.is_empty() && name.iter().all(u8::is_ascii_graphic))
}

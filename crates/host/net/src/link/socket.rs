//! An rtnetlink socket that sends requests and waits for the kernel's answers. The kernel handles a request within
//! `send`, so async calls would gain nothing and cost a task switch.

use std::io;
use std::sync::Mutex;

use nix::sys::socket::{setsockopt, sockopt};
use rtnetlink::packet_core::{
    NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL, NLM_F_REPLACE, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
};
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::sys::{Socket, SocketAddr, protocols::NETLINK_ROUTE};

use skep_os::locked;

/// Requests per `send`. Their answers fit into the socket's receive buffer with room to spare.
const BATCH: usize = 64;
/// Size of the socket's receive buffer, whatever the host's default is. An answer takes about 1 KiB of it.
const SOCKET_BYTES: usize = BATCH * 4096;
/// Size of our buffer. The kernel adapts its dumps to it, with messages of up to 32 kB.
const RECEIVE_BYTES: usize = 64 * 1024;

/// A message, and what to do if its object exists.
#[derive(Clone, Debug)]
pub struct Request {
    message: RouteNetlinkMessage,
    flags: u16,
}

impl Request {
    /// Creates an object; fails with `EEXIST` if it exists.
    pub fn create(message: RouteNetlinkMessage) -> Self {
        Self { message, flags: NLM_F_CREATE | NLM_F_EXCL }
    }

    /// Creates an object, or replaces the existing one.
    pub fn replace(message: RouteNetlinkMessage) -> Self {
        Self { message, flags: NLM_F_CREATE | NLM_F_REPLACE }
    }

    /// Changes or deletes an existing object.
    pub fn change(message: RouteNetlinkMessage) -> Self {
        Self { message, flags: 0 }
    }
}

/// An rtnetlink socket of one namespace. It works on that namespace from any thread, and keeps it alive.
pub struct RouteSocket {
    inner: Mutex<Inner>,
}

struct Inner {
    socket: Socket,
    sequence: u32,
}

impl RouteSocket {
    /// Opens a socket in the namespace of the calling thread.
    pub fn open() -> io::Result<Self> {
        let mut socket = Socket::new(NETLINK_ROUTE)?;
        socket.bind_auto()?;
        socket.connect(&SocketAddr::new(0, 0))?;
        // Without this option, every acknowledgement contains the whole request.
        socket.set_cap_ack(true)?;
        let _ = setsockopt(&socket, sockopt::RcvBufForce, &SOCKET_BYTES);
        Ok(Self { inner: Mutex::new(Inner { socket, sequence: 0 }) })
    }

    /// Sends one request, and waits until the kernel has carried it out.
    pub fn send(&self, request: Request) -> io::Result<()> {
        self.lock().batch(std::slice::from_ref(&request))?.pop().unwrap_or_else(|| Err(no_answer()))
    }

    /// Sends many requests with few system calls. Returns one result for each, in order; the outer error is the
    /// socket's.
    pub fn send_all(&self, requests: &[Request]) -> io::Result<Vec<io::Result<()>>> {
        let mut inner = self.lock();
        let mut answers = Vec::with_capacity(requests.len());
        for chunk in requests.chunks(BATCH) {
            answers.append(&mut inner.batch(chunk)?);
        }
        Ok(answers)
    }

    /// Returns all objects of a kind.
    pub fn dump(&self, message: RouteNetlinkMessage) -> io::Result<Vec<RouteNetlinkMessage>> {
        self.lock().ask(message, NLM_F_REQUEST | NLM_F_DUMP)
    }

    /// Returns the requested object.
    pub fn get(&self, message: RouteNetlinkMessage) -> io::Result<Vec<RouteNetlinkMessage>> {
        self.lock().ask(message, NLM_F_REQUEST | NLM_F_ACK)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        // After a panic between sending and receiving, the old answers are skipped by their sequence numbers.
        locked(&self.inner)
    }
}

impl Inner {
    fn batch(&mut self, requests: &[Request]) -> io::Result<Vec<io::Result<()>>> {
        let first = self.sequence.wrapping_add(1);
        let mut bytes = Vec::new();
        for request in requests {
            self.append(&mut bytes, request.message.clone(), request.flags | NLM_F_REQUEST | NLM_F_ACK);
        }
        self.socket.send(&bytes, 0)?;
        let mut answers: Vec<Option<io::Result<()>>> = (0..requests.len()).map(|_| None).collect();
        let mut missing = requests.len();
        while missing > 0 {
            for message in self.receive()? {
                let slot = message.header.sequence_number.wrapping_sub(first) as usize;
                let Some(slot) = answers.get_mut(slot) else { continue };
                if let NetlinkPayload::Error(error) = message.payload
                    && slot.replace(to_result(&error)).is_none()
                {
                    missing -= 1;
                }
            }
        }
        Ok(answers.into_iter().map(|answer| answer.unwrap_or_else(|| Err(no_answer()))).collect())
    }

    fn ask(&mut self, message: RouteNetlinkMessage, flags: u16) -> io::Result<Vec<RouteNetlinkMessage>> {
        let mut bytes = Vec::new();
        self.append(&mut bytes, message, flags);
        let sequence = self.sequence;
        self.socket.send(&bytes, 0)?;
        let mut found = Vec::new();
        loop {
            for message in self.receive()? {
                if message.header.sequence_number != sequence {
                    continue;
                }
                match message.payload {
                    NetlinkPayload::InnerMessage(inner) => found.push(inner),
                    NetlinkPayload::Done(_) => return Ok(found),
                    NetlinkPayload::Error(error) => return to_result(&error).map(|()| found),
                    _ => {}
                }
            }
        }
    }

    fn append(&mut self, bytes: &mut Vec<u8>, message: RouteNetlinkMessage, flags: u16) {
        self.sequence = self.sequence.wrapping_add(1);
        let mut message = NetlinkMessage::from(message);
        message.header.flags = flags;
        message.header.sequence_number = self.sequence;
        message.finalize();
        let start = bytes.len();
        bytes.resize(start + message.buffer_len().next_multiple_of(4), 0);
        message.serialize(&mut bytes[start..]);
    }

    /// Reads the messages of one datagram. A message that cannot be read (from a newer kernel) is skipped.
    fn receive(&mut self) -> io::Result<Vec<NetlinkMessage<RouteNetlinkMessage>>> {
        let mut bytes = Vec::with_capacity(RECEIVE_BYTES);
        loop {
            match self.socket.recv(&mut bytes, 0) {
                Ok(_) => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => bytes.clear(),
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => {
                    // Until the socket is empty, the kernel drops answers without notice: the next request would hang.
                    while self.socket.recv(&mut bytes, libc::MSG_DONTWAIT).is_ok() {
                        bytes.clear();
                    }
                    return Err(error);
                }
                Err(error) => return Err(error),
            }
        }
        let mut messages = Vec::new();
        let mut rest = bytes.as_slice();
        while rest.len() >= 16 {
            let length = u32::from_ne_bytes([rest[0], rest[1], rest[2], rest[3]]) as usize;
            if length < 16 || length > rest.len() {
                break;
            }
            match NetlinkMessage::deserialize(&rest[..length]) {
                Ok(message) => messages.push(message),
                Err(error) => tracing::debug!(%error, "unreadable rtnetlink message"),
            }
            rest = &rest[length.next_multiple_of(4).min(rest.len())..];
        }
        Ok(messages)
    }
}

fn to_result(error: &rtnetlink::packet_core::ErrorMessage) -> io::Result<()> {
    match error.code {
        None => Ok(()),
        Some(code) => Err(io::Error::from_raw_os_error(code.get().abs())),
    }
}

fn no_answer() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "no answer from the kernel")
}

#[cfg(test)]
mod tests {
    use rtnetlink::packet_route::link::LinkMessage;

    use super::*;

    #[test]
    fn a_socket_answers_again_after_it_has_overflowed() {
        // Only this thread enters the new namespace.
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        let socket = RouteSocket::open().unwrap();
        let mut missing = LinkMessage::default();
        missing.header.index = 1000;
        let requests = vec![Request::change(RouteNetlinkMessage::DelLink(missing)); BATCH];
        assert_eq!(socket.send_all(&requests).unwrap().len(), BATCH);
        setsockopt(&socket.lock().socket, sockopt::RcvBufForce, &4096).unwrap();
        // A lost answer fails the test instead of blocking it.
        socket.lock().socket.set_non_blocking(true).unwrap();
        assert_eq!(socket.send_all(&requests).unwrap_err().raw_os_error(), Some(libc::ENOBUFS));
        assert_eq!(socket.send(requests[0].clone()).unwrap_err().raw_os_error(), Some(libc::ENODEV));
    }
}

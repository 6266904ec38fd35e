//! Messages between the daemon and a *companion*, a helper process that outlives the daemon. The two may be different
//! builds of skep, so the format must never change.
//!
//! ```text
//!   kind (1 byte) | length of the body | length of the names | body | names of the sockets, one a line
//! ```
//!
//! Lengths have four bytes, big-endian. A message can pass open sockets to the other process. Their descriptors follow
//! the message in batches, and each batch is attached to one byte.

use std::collections::BTreeMap;
use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
};

/// Asks for the process's pid and [`build`], separated by a space.
pub(super) const BUILD: u8 = b'b';
/// Asks for copies of the process's sockets.
pub(super) const SOCKETS: u8 = b's';
/// Asks for the sockets on behalf of a successor. The process retires when the connection closes.
pub(super) const HAND_OVER: u8 = b'h';
/// Makes the process close its sockets and end.
pub(super) const END: u8 = b'e';
/// Replaces the process's inputs. Sent only within one build.
pub(super) const SET: u8 = b'i';
/// Asks the process a question. Sent only within one build.
pub(super) const ASK: u8 = b'q';
pub(super) const DONE: u8 = b'+';
/// The request has failed; the body says why.
pub(super) const FAILED: u8 = b'-';

/// The kernel passes at most 253 descriptors at a time.
const BATCH: usize = 200;
const MAX_BYTES: usize = 1 << 30;

/// Open sockets and devices, by a name that says what each is for.
pub type Sockets = BTreeMap<String, Arc<OwnedFd>>;

#[derive(Clone)]
pub(super) struct Message {
    pub(super) kind: u8,
    pub(super) body: Vec<u8>,
    pub(super) sockets: Sockets,
}

/// Identifies the file of the running program, even after it was replaced on disk.
pub(super) fn build() -> io::Result<String> {
    let file = std::fs::metadata("/proc/self/exe")?;
    Ok(format!("{} {} {}", file.dev(), file.ino(), file.mtime()))
}

impl Message {
    pub(super) fn new(kind: u8, body: Vec<u8>) -> Self {
        Self { kind, body, sockets: Sockets::new() }
    }

    pub(super) fn send(&self, mut stream: &UnixStream) -> io::Result<()> {
        let names: String = self.sockets.keys().flat_map(|name| [name.as_str(), "\n"]).collect();
        let mut bytes = vec![self.kind];
        for length in [self.body.len(), names.len()] {
            bytes.extend((checked(length)? as u32).to_be_bytes());
        }
        bytes.extend_from_slice(&self.body);
        bytes.extend_from_slice(names.as_bytes());
        stream.write_all(&bytes)?;
        let sockets: Vec<BorrowedFd<'_>> = self.sockets.values().map(AsFd::as_fd).collect();
        for batch in sockets.chunks(BATCH) {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(BATCH))];
            let mut attached = SendAncillaryBuffer::new(&mut space);
            attached.push(SendAncillaryMessage::ScmRights(batch));
            rustix::io::retry_on_intr(|| {
                rustix::net::sendmsg(stream, &[IoSlice::new(&[0])], &mut attached, SendFlags::NOSIGNAL)
            })?;
        }
        Ok(())
    }

    pub(super) fn receive(mut stream: &UnixStream) -> io::Result<Self> {
        let mut head = [0; 9];
        stream.read_exact(&mut head)?;
        let mut read_part = |at: usize| -> io::Result<Vec<u8>> {
            let length = u32::from_be_bytes(std::array::from_fn(|index| head[at + index]));
            let mut part = vec![0; checked(length as usize)?];
            stream.read_exact(&mut part).map(|()| part)
        };
        let body = read_part(1)?;
        let names = String::from_utf8(read_part(5)?).map_err(io::Error::other)?;
        let names: Vec<&str> = names.lines().collect();
        let mut sockets = Sockets::new();
        for batch in names.chunks(BATCH) {
            let received = receive_batch(stream)?;
            if received.len() != batch.len() {
                return Err(io::Error::other("sockets were lost in passing: raise the limit of open files"));
            }
            for (name, socket) in batch.iter().zip(received) {
                sockets.insert((*name).to_owned(), Arc::new(socket));
            }
        }
        Ok(Self { kind: head[0], body, sockets })
    }
}

fn checked(length: usize) -> io::Result<usize> {
    if length > MAX_BYTES { Err(io::Error::other("the message is larger than 1 GiB")) } else { Ok(length) }
}

fn receive_batch(stream: &UnixStream) -> io::Result<Vec<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(BATCH))];
    let mut attached = RecvAncillaryBuffer::new(&mut space);
    rustix::io::retry_on_intr(|| {
        rustix::net::recvmsg(stream, &mut [IoSliceMut::new(&mut [0])], &mut attached, RecvFlags::CMSG_CLOEXEC)
    })?;
    let mut sockets = Vec::new();
    for message in attached.drain() {
        if let RecvAncillaryMessage::ScmRights(received) = message {
            sockets.extend(received);
        }
    }
    Ok(sockets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_that_other_builds_read_stay_the_same() {
        let (here, mut there) = UnixStream::pair().unwrap();
        let sockets = [("udp".to_owned(), Arc::new(here.try_clone().unwrap().into()))].into();
        Message { kind: DONE, body: b"ab".to_vec(), sockets }.send(&here).unwrap();
        let mut bytes = [0; 16];
        there.read_exact(&mut bytes).unwrap();
        assert_eq!(&bytes, b"+\0\0\0\x02\0\0\0\x04abudp\n\0");
        assert_eq!(&[BUILD, SOCKETS, HAND_OVER, END, FAILED], b"bshe-");
    }

    #[test]
    fn more_sockets_than_one_batch_arrive_under_their_names() {
        let (here, there) = UnixStream::pair().unwrap();
        let open = |path| Arc::new(OwnedFd::from(std::fs::File::open(path).unwrap()));
        let null = open("/dev/null");
        let mut sockets: Sockets = (0..BATCH).map(|number| (number.to_string(), null.clone())).collect();
        sockets.insert("zero".to_owned(), open("/dev/zero"));
        Message { kind: SET, body: Vec::new(), sockets }.send(&here).unwrap();
        let received = Message::receive(&there).unwrap().sockets;
        let read = |name: &str| rustix::io::read(&received[name], &mut [1]).unwrap();
        assert_eq!((received.len(), read("99"), read("zero")), (BATCH + 1, 0, 1));
    }
}

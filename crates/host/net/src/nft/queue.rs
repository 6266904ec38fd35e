//! A queue in the kernel (`nfnetlink_queue`), in which packets wait until this process accepts them.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use netlink_sys::Socket;
use nix::sys::socket::{setsockopt, sockopt};

use super::socket::open_in;
use super::wire::{self, NLM_F_ACK, Writer};

/// `NFNL_SUBSYS_QUEUE`, `NFQNL_MSG_CONFIG`, `NFQNL_MSG_VERDICT_BATCH`.
const SUBSYSTEM: u16 = 3;
const CONFIGURE: u16 = 2;
const DECIDE_UP_TO: u16 = 3;
/// `NFQA_CFG_CMD` with `NFQNL_CFG_CMD_BIND`.
const COMMAND: u16 = 1;
const BIND: [u8; 4] = [1, 0, 0, 0];
/// `NFQA_CFG_PARAMS` with `NFQNL_COPY_META`: the socket is told of each packet, but not of its contents.
const PARAMETERS: u16 = 2;
const WITHOUT_CONTENTS: [u8; 5] = [0, 0, 0, 0, 1];
/// `NFQA_VERDICT_HDR`.
const VERDICT: u16 = 2;
/// The kernel queues 1,024 packets, but drops one whose notice does not fit into the socket.
const RECEIVE_BUFFER: usize = 2 << 20;

/// It is readable once a packet has arrived. Packets that still wait when it is closed are dropped.
#[derive(Debug)]
pub(crate) struct Queue(Socket);

impl Queue {
    /// Each namespace has its own queues. Programs in containers usually take low numbers.
    pub(crate) const NUMBER: u16 = 0x736b;

    pub(crate) fn open(netns: impl AsFd) -> io::Result<Self> {
        let socket = open_in(netns.as_fd())?;
        setsockopt(&socket, sockopt::RcvBufForce, &RECEIVE_BUFFER)?;
        let mut writer = Writer::default();
        writer.begin_for(SUBSYSTEM, Self::NUMBER, CONFIGURE, NLM_F_ACK);
        writer.attribute(COMMAND, &BIND);
        writer.attribute(PARAMETERS, &WITHOUT_CONTENTS);
        writer.end();
        socket.send(&writer.bytes, 0)?;
        let mut answer = [0; 256];
        socket.recv(&mut &mut answer[..], libc::MSG_DONTWAIT)?;
        match wire::u32_at(&answer, wire::HEADER).cast_signed() {
            0 => Ok(Self(socket)),
            code => Err(io::Error::from_raw_os_error(-code)),
        }
    }

    /// Lets all waiting packets go on, in their order.
    pub(crate) fn accept_all(&self) -> io::Result<()> {
        let last_id = i32::MAX;
        let mut writer = Writer::default();
        writer.begin_for(SUBSYSTEM, Self::NUMBER, DECIDE_UP_TO, 0);
        writer.attribute(VERDICT, [libc::NF_ACCEPT, last_id].map(i32::to_be_bytes).as_flattened());
        writer.end();
        self.0.send(&writer.bytes, 0).map(drop)
    }
}

impl AsFd for Queue {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

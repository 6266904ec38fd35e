//! TCP settings for lossy links between members.
//!
//! Nodes send small messages often, and a node that hears nothing for most of a second suspects that its peer has
//! failed. By default, the kernel waits 200 ms before it resends a lost packet, and doubles the wait each time. So
//! three losses in a row cause 1.4 s of silence.
//!
//! With these settings the kernel waits only [`RESEND_AFTER`], which is a tenth of the silence that a peer tolerates.
//! The kernel also does not double the wait on a connection with few packets in flight.

use std::time::Duration;

use nix::libc;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::{KeepAlive, TcpKeepIdle, TcpKeepInterval, TcpUserTimeout};
use tokio::net::TcpStream;

/// Longer than the 40 ms for which a receiver may hold back an acknowledgement.
const RESEND_AFTER: Duration = Duration::from_millis(60);
/// After this long without an acknowledgement the kernel closes the connection.
const GIVE_UP: Duration = Duration::from_secs(6);
/// The kernel probes a connection that has been idle for this many seconds, which is longer than any pause between
/// heartbeats. It finds a dead host without waking either daemon, which HTTP/2 pings would do.
const PROBE_AFTER: u32 = 3;
/// Seconds between unanswered probes.
const PROBE_PERIOD: u32 = 1;
/// HTTP/2 pings find a daemon that hangs on a host that is well. Sessions and calls have shorter deadlines of their
/// own.
pub const PING_PERIOD: Duration = Duration::from_secs(10);
pub const PING_DEADLINE: Duration = Duration::from_secs(4);

/// From `linux/tcp.h`, since Linux 6.15. `libc` lacks it.
const TCP_RTO_MIN_US: libc::c_int = 45;
const TCP_THIN_LINEAR_TIMEOUTS: libc::c_int = 16;

#[derive(Clone, Copy, Debug)]
struct ResendAfterUs;
nix::setsockopt_impl!(ResendAfterUs, libc::IPPROTO_TCP, TCP_RTO_MIN_US, u32, nix::sys::socket::sockopt::SetStruct<u32>);

#[derive(Clone, Copy, Debug)]
struct ThinLinearTimeouts;
nix::setsockopt_impl!(
    ThinLinearTimeouts,
    libc::IPPROTO_TCP,
    TCP_THIN_LINEAR_TIMEOUTS,
    bool,
    nix::sys::socket::sockopt::SetBool
);

/// Errors are ignored: without one of these options, a connection is only slower on a bad link.
pub(super) fn tune(stream: &TcpStream) {
    let _ = stream.set_nodelay(true);
    let _ = setsockopt(stream, ThinLinearTimeouts, &true);
    let _ = setsockopt(stream, ResendAfterUs, &u32::try_from(RESEND_AFTER.as_micros()).unwrap_or(u32::MAX));
    let _ = setsockopt(stream, TcpUserTimeout, &u32::try_from(GIVE_UP.as_millis()).unwrap_or(u32::MAX));
    let _ = setsockopt(stream, TcpKeepIdle, &PROBE_AFTER);
    let _ = setsockopt(stream, TcpKeepInterval, &PROBE_PERIOD);
    let _ = setsockopt(stream, KeepAlive, &true);
}

//! The settings for sending a container's log to a log server, as `--log-opt` gives them: the server's address, and
//! what to do when the server is slow or unreachable.

use std::path::PathBuf;
use std::time::Duration;

use super::tls::Tls;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Address {
    /// The host's own syslog.
    Syslog,
    Journal,
    /// `host:port`.
    Tcp(String),
    Tls(String, Tls),
    Udp(String),
    Unix(PathBuf),
    Unixgram(PathBuf),
}

/// Length of the id with which both a message and its acknowledgement end.
pub(super) const ACK_BYTES: usize = 24;

/// Handling of a server that is slow or away. By default, a line is tried on one new connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Delivery {
    /// The container starts without a connection.
    pub(crate) lazy: bool,
    /// Further attempts for each line, and the pause before each.
    pub(super) retries: u32,
    pub(super) pause: Duration,
    /// Time limit of one attempt.
    pub(super) timeout: Option<Duration>,
    /// Age at which a connection is replaced, so that the server's name is resolved again.
    pub(super) redial: Option<Duration>,
    /// The server acknowledges each message.
    pub(super) acknowledged: bool,
}

/// The kernel's error in Go's words.
pub(crate) fn error_text(error: &std::io::Error) -> String {
    match error.raw_os_error() {
        Some(number) => nix::errno::Errno::from_raw(number).desc().to_lowercase(),
        None => error.to_string(),
    }
}

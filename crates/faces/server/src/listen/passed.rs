//! Socket activation: takes over the listening sockets that systemd, or a compatible service manager, has opened and
//! passed to the daemon.

use std::io;
use std::os::fd::{OwnedFd, RawFd};

use super::ListenError;

/// systemd's `SD_LISTEN_FDS_START`.
const FIRST: RawFd = 3;

/// Passed sockets that no `--host` has taken yet.
#[derive(Debug, Default)]
pub struct PassedSockets(Vec<PassedSocket>);

#[derive(Debug)]
struct PassedSocket {
    number: RawFd,
    name: String,
    socket: OwnedFd,
}

impl PassedSockets {
    /// Takes over the sockets that the environment names. Call it once, before this process opens files or starts
    /// others.
    pub fn take() -> io::Result<Self> {
        let variable = |name| std::env::var(name).unwrap_or_default();
        let names =
            names(std::process::id(), &variable("LISTEN_PID"), &variable("LISTEN_FDS"), &variable("LISTEN_FDNAMES"));
        let passed = (FIRST..).zip(names).map(|(number, name)| {
            let socket = crate::sys::adopt(number)?;
            Ok(PassedSocket { number, name, socket })
        });
        passed.collect::<io::Result<_>>().map(Self)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// `which` is the part after `fd://`: a number, a name, or nothing (or `*`) for all sockets.
    pub(super) fn choose(&mut self, which: &str) -> Result<Vec<OwnedFd>, ListenError> {
        if self.0.is_empty() {
            return Err(ListenError::NonePassed);
        }
        let wanted =
            |p: &mut PassedSocket| matches!(which, "" | "*") || p.name == which || p.number.to_string() == which;
        let chosen: Vec<OwnedFd> = self.0.extract_if(.., wanted).map(|passed| passed.socket).collect();
        if chosen.is_empty() {
            let known = self.0.iter().map(|p| format!("fd://{} ({})", p.number, p.name)).collect::<Vec<_>>().join(", ");
            return Err(ListenError::NotPassed { wanted: format!("fd://{which}"), known });
        }
        Ok(chosen)
    }
}

/// Names of the sockets that were passed to the process `own`; empty if the variables were meant for another process.
fn names(own: u32, pid: &str, count: &str, names: &str) -> Vec<String> {
    if pid.parse() != Ok(own) {
        return Vec::new();
    }
    let mut names = names.split(':');
    let count: usize = count.parse().unwrap_or(0);
    (0..count).map(|_| names.next().filter(|name| !name.is_empty()).unwrap_or("unknown").to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passed(names: &[&str]) -> PassedSockets {
        let socket = || std::net::UdpSocket::bind("127.0.0.1:0").unwrap().into();
        let sockets =
            (FIRST..).zip(names).map(|(number, name)| PassedSocket { number, name: (*name).into(), socket: socket() });
        PassedSockets(sockets.collect())
    }

    #[test]
    fn sockets_are_for_the_process_that_the_variables_name() {
        assert_eq!(names(7, "7", "2", "docker.socket:tls"), ["docker.socket", "tls"]);
        assert_eq!(names(7, "7", "2", ""), ["unknown", "unknown"]);
        assert!(names(7, "8", "2", "docker.socket").is_empty());
        assert!(names(7, "", "", "").is_empty());
    }

    #[test]
    fn sockets_are_chosen_by_number_or_name() {
        let mut sockets = passed(&["docker.socket", "tls", "tls"]);
        assert_eq!(sockets.choose("tls").unwrap().len(), 2);
        let error = sockets.choose("tls").unwrap_err().to_string();
        assert_eq!(error, "systemd passed no socket fd://tls, only fd://3 (docker.socket)");
        assert_eq!(sockets.choose("3").unwrap().len(), 1);
        assert_eq!(passed(&["a", "b"]).choose("").unwrap().len(), 2);
        let none = passed(&[]).choose("").unwrap_err().to_string();
        assert!(none.starts_with("no sockets found via socket activation"), "{none}");
    }
}

//! Talks to systemd: sends notifications about the daemon's state (`sd_notify`), and asks whether the whole host is
//! shutting down.

use std::ffi::OsStr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::time::Duration;

use crate::options::DEFAULT_HOST;

/// Time limit for systemd to report the host's state. It is busiest just when the host shuts down.
const ANSWER_DEADLINE: Duration = Duration::from_secs(30);

/// A notification of `sd_notify(3)`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Notice {
    Ready,
    Reloading,
    Stopping,
    /// The daemon needs this much longer to stop, counted from now.
    NeedsTime(Duration),
}

impl Notice {
    fn text(self) -> String {
        match self {
            Self::Ready => "READY=1".to_owned(),
            // `Type=notify-reload` needs the time.
            Self::Reloading => format!("RELOADING=1\nMONOTONIC_USEC={}", skep_os::clock::monotonic().as_micros()),
            Self::Stopping => "STOPPING=1".to_owned(),
            Self::NeedsTime(time) => format!("EXTEND_TIMEOUT_USEC={}", time.as_micros()),
        }
    }
}

/// Does nothing without a service manager.
pub(super) fn notify(notice: Notice) {
    let Some(address) = std::env::var_os("NOTIFY_SOCKET").filter(|a| !a.is_empty()) else { return };
    let sent = socket_address(&address)
        .and_then(|address| UnixDatagram::unbound()?.send_to_addr(notice.text().as_bytes(), &address));
    if let Err(error) = sent {
        tracing::warn!(%error, ?notice, "cannot notify the service manager");
    }
}

/// A path, or an abstract name after an `@`.
fn socket_address(text: &OsStr) -> std::io::Result<SocketAddr> {
    match text.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name),
        _ => SocketAddr::from_pathname(text),
    }
}

/// Addresses at which the API is served. Sockets from the service manager are served even if no `fd://` names them, in
/// place of the default one. So a unit needs no flag, which would conflict with `hosts` in the configuration file.
pub(super) fn hosts(configured: &[String], sockets_passed: bool) -> Vec<String> {
    let mut hosts = configured.to_vec();
    // An address that is given twice is bound once.
    let mut seen = std::collections::BTreeSet::new();
    hosts.retain(|host| seen.insert(host.clone()));
    if sockets_passed && !hosts.iter().any(|host| host.starts_with("fd://")) {
        hosts.retain(|host| host != DEFAULT_HOST);
        hosts.push("fd://".to_owned());
    }
    hosts
}

/// Whether the whole host is shutting down, and not only the daemon.
pub(super) async fn host_is_shutting_down() -> bool {
    // sd_booted(3)
    let state = if Path::new("/run/systemd/system").is_dir() { system_state().await } else { None };
    is_shutting_down(std::process::id(), state.as_deref())
}

async fn system_state() -> Option<String> {
    let mut command = tokio::process::Command::new("systemctl");
    command.arg("is-system-running").stdin(std::process::Stdio::null()).kill_on_drop(true);
    match tokio::time::timeout(ANSWER_DEADLINE, command.output()).await {
        Ok(Ok(output)) => Some(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
        Ok(Err(error)) => {
            tracing::warn!(%error, "cannot ask systemctl whether the host is shutting down");
            None
        }
        Err(_) => {
            tracing::warn!("systemctl did not say whether the host is shutting down");
            None
        }
    }
}

/// systemd is `stopping` as soon as a reboot, power-off, halt or soft reboot has begun. If the daemon is the first
/// process of a PID namespace (a container), everything below it ends with it.
fn is_shutting_down(own_pid: u32, system_state: Option<&str>) -> bool {
    own_pid == 1 || system_state == Some("stopping")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passed_sockets_are_served_beside_those_of_the_configuration() {
        let hosts = |configured: &[&str], passed| {
            hosts(&configured.iter().map(|h| (*h).to_owned()).collect::<Vec<_>>(), passed)
        };
        assert_eq!(hosts(&[DEFAULT_HOST], false), [DEFAULT_HOST]);
        assert_eq!(hosts(&[DEFAULT_HOST], true), ["fd://"]);
        assert_eq!(hosts(&["tcp://10.0.0.1:2376"], true), ["tcp://10.0.0.1:2376", "fd://"]);
        assert_eq!(hosts(&["fd://tls"], true), ["fd://tls"]);
    }

    #[test]
    fn containers_are_stopped_with_the_host_and_not_with_the_daemon() {
        for state in [None, Some("running"), Some("degraded"), Some("maintenance"), Some("starting"), Some("offline")] {
            assert!(!is_shutting_down(700, state), "{state:?}");
        }
        assert!(is_shutting_down(700, Some("stopping")));
        assert!(is_shutting_down(1, None));
    }

    #[test]
    fn notices_reach_sockets_with_a_path_and_abstract_ones() {
        let name = format!("skep-test-{}", std::process::id());
        let path = std::env::temp_dir().join(&name);
        for (address, socket) in [
            (path.clone().into_os_string(), UnixDatagram::bind(&path).unwrap()),
            (
                format!("@{name}").into(),
                UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap(),
            ),
        ] {
            UnixDatagram::unbound().unwrap().send_to_addr(b"READY=1", &socket_address(&address).unwrap()).unwrap();
            let mut buffer = [0; 16];
            let read = socket.recv(&mut buffer).unwrap();
            assert_eq!(&buffer[..read], b"READY=1");
        }
        std::fs::remove_file(path).unwrap();
    }
}

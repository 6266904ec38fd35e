//! Runs the `ssh` process that connects to an SFTP server for backups. It uses only the private key and the host key
//! that are configured for that server, and ignores the user's SSH configuration.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use std::sync::Mutex;
use std::time::Duration;

use rustix::fs::{MemfdFlags, memfd_create};
use skep_model::data::backup::SftpTarget;
use skep_os::locked;
use tokio::io::{AsyncReadExt, Join};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::error::{Error, ErrorKind, Result};
use crate::watch::CHECK_PERIOD;

const OPTIONS: [&str; 14] = [
    "BatchMode=yes",
    "PreferredAuthentications=publickey",
    "IdentitiesOnly=yes",
    "IdentityAgent=none",
    "StrictHostKeyChecking=yes",
    "HostKeyAlias=target",
    "GlobalKnownHostsFile=/dev/null",
    "CheckHostIP=no",
    "UpdateHostKeys=no",
    "ClearAllForwardings=yes",
    "ConnectTimeout=15",
    "ServerAliveInterval=15",
    "ServerAliveCountMax=4",
    "LogLevel=ERROR",
];
const MAX_LOG_BYTES: u64 = 4096;
const LOG_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Ssh {
    child: Mutex<Child>,
    _files: [MemoryFile; 2],
}

impl Ssh {
    /// Starts ssh, and returns its standard streams. It must be called in a runtime.
    pub(super) fn start(target: &SftpTarget) -> Result<(Self, Join<ChildStdout, ChildStdin>)> {
        let key = MemoryFile::new(target.private_key.expose().trim()).map_err(Error::internal)?;
        let known_hosts = MemoryFile::new(&format!("target {}", target.host_key.trim())).map_err(Error::internal)?;
        let mut child = Command::new("ssh")
            .args(["-F", "/dev/null"])
            .args(OPTIONS.iter().flat_map(|option| ["-o", option]))
            .args(["-o", &format!("UserKnownHostsFile={}", known_hosts.path), "-i", &key.path])
            .args(["-p", &target.port.to_string(), "-l", &target.user, "-s", "--", &target.host, "sftp"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| Error::invalid(format!("starting ssh: {error}: install OpenSSH's client on this host")))?;
        let (output, input) = child.stdout.take().zip(child.stdin.take()).ok_or(Error::internal("ssh has no pipes"))?;
        Ok((Self { child: Mutex::new(child), _files: [key, known_hosts] }, tokio::io::join(output, input)))
    }

    /// Returns when ssh has ended.
    pub(super) async fn ended(&self) {
        let is_running = || matches!(locked(&self.child).try_wait(), Ok(None));
        while is_running() {
            tokio::time::sleep(CHECK_PERIOD).await;
        }
    }

    /// Returns the reason why no session began, from the log of ssh if it has one.
    pub(super) async fn failure(self, fallback: String) -> Error {
        let mut log = Vec::new();
        let errors = locked(&self.child).stderr.take();
        if let Some(errors) = errors {
            // An ssh that still runs has logged all that it is going to.
            let _ = tokio::time::timeout(LOG_TIMEOUT, errors.take(MAX_LOG_BYTES).read_to_end(&mut log)).await;
        }
        let log = String::from_utf8_lossy(&log);
        if log.contains("Host key verification failed") {
            return Error::new(ErrorKind::Denied, "the server's host key is not the one in the target's settings");
        }
        if log.contains("Load key") {
            return Error::new(
                ErrorKind::Denied,
                "ssh cannot read the private key: it must be whole, and have no passphrase",
            );
        }
        Error::new(kind_of(&log), log.lines().last().map_or(fallback, |line| line.trim_end_matches('.').to_owned()))
    }
}

fn kind_of(log: &str) -> ErrorKind {
    let has_any = |signs: &[&str]| signs.iter().any(|sign| log.contains(sign));
    if has_any(&["Permission denied", "Too many authentication failures"]) {
        ErrorKind::Denied
    } else if has_any(&["Unable to negotiate", "subsystem request failed"]) {
        ErrorKind::Unavailable
    } else if has_any(&["connect to host", "Could not resolve"]) {
        ErrorKind::Unreachable
    } else {
        // A server with too many connections hangs up, and ssh does not always log that.
        ErrorKind::Busy
    }
}

/// A file that is never on a disk, and that ends with this process.
struct MemoryFile {
    _file: File,
    /// ssh closes the descriptors that it inherits, so the path leads through this process.
    path: String,
}

impl MemoryFile {
    fn new(text: &str) -> io::Result<Self> {
        let mut file = File::from(memfd_create("ssh", MemfdFlags::CLOEXEC)?);
        file.set_permissions(Permissions::from_mode(0o600))?;
        writeln!(file, "{text}")?;
        let path = format!("/proc/{}/fd/{}", fs::read_link("/proc/self")?.display(), file.as_raw_fd());
        Ok(Self { _file: file, path })
    }
}

//! Reaches a daemon through the program `ssh`, as `docker` does.

use std::io;
use std::os::fd::OwnedFd;

use tokio::net::UnixStream;

/// `address` is `[user@]host[:port][/path/of/socket]`. `ssh` ends when the stream is dropped.
pub(crate) fn connect(address: &str, options: &[String]) -> io::Result<UnixStream> {
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    let theirs = OwnedFd::from(theirs);
    let mut ssh = tokio::process::Command::new("ssh");
    ssh.args(options.iter().flat_map(|option| ["-o", option]));
    ssh.args(["-T", "-o", "ConnectTimeout=30", "--"])
        .args(arguments(address))
        .stdin(theirs.try_clone()?)
        .stdout(theirs);
    ssh.spawn().map_err(|error| io::Error::new(error.kind(), format!("cannot run ssh: {error}")))?;
    ours.set_nonblocking(true)?;
    UnixStream::from_std(ours)
}

/// The destination, and the command for the remote shell. A host need not have the docker CLI.
fn arguments(address: &str) -> [String; 2] {
    let (host, path) = address.split_once('/').unwrap_or((address, ""));
    let socket = if path.is_empty() { String::new() } else { format!(" -H 'unix:///{}'", path.replace('\'', r"'\''")) };
    [format!("ssh://{host}"), format!("skep dial-stdio{socket} || docker{socket} system dial-stdio")]
}

//! Reaches a daemon through the program `ssh`, as `docker` does.

use std::io;

use tokio::process::Command;

use crate::Stream;

/// `address` is `[user@]host[:port][/path/of/socket]`. `ssh` ends when the stream is dropped.
pub(crate) fn connect(address: &str, options: &[String]) -> io::Result<Box<dyn Stream>> {
    let mut ssh = Command::new("ssh");
    ssh.args(options.iter().flat_map(|option| ["-o", option]));
    ssh.args(["-T", "-o", "ConnectTimeout=30", "--"]).args(arguments(address));
    start(ssh).map_err(|error| io::Error::new(error.kind(), format!("cannot run ssh: {error}")))
}

/// Unlike a pair of pipes, a socket passes the end of one direction on.
#[cfg(unix)]
fn start(mut ssh: Command) -> io::Result<Box<dyn Stream>> {
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    let theirs = std::os::fd::OwnedFd::from(theirs);
    ssh.stdin(theirs.try_clone()?).stdout(theirs).spawn()?;
    ours.set_nonblocking(true)?;
    Ok(Box::new(tokio::net::UnixStream::from_std(ours)?))
}

#[cfg(windows)]
fn start(mut ssh: Command) -> io::Result<Box<dyn Stream>> {
    let child = ssh.stdin(std::process::Stdio::piped()).stdout(std::process::Stdio::piped()).spawn()?;
    let (output, input) = child.stdout.zip(child.stdin).ok_or(io::ErrorKind::BrokenPipe)?;
    Ok(Box::new(tokio::io::join(output, input)))
}

/// The destination, and the command for the remote shell. A host need not have the docker CLI.
fn arguments(address: &str) -> [String; 2] {
    let (host, path) = address.split_once('/').unwrap_or((address, ""));
    let socket = if path.is_empty() { String::new() } else { format!(" -H 'unix:///{}'", path.replace('\'', r"'\''")) };
    [format!("ssh://{host}"), format!("skep dial-stdio{socket} || docker{socket} system dial-stdio")]
}

//! Reaches a daemon through the program `ssh`, as `docker` does.

use std::io;

use tokio::process::Command;

use crate::Stream;

/// `address` is `[user@]host[:port][/path/of/socket]`. `ssh` ends when the stream is dropped.
pub(crate) fn connect(address: &str, options: &[String]) -> io::Result<Box<dyn Stream>> {
    let mut ssh = Command::new("ssh");
    ssh.args(options.iter().flat_map(|option| ["-o", option]));
    ssh.args(["-T", "-o", "ConnectTimeout=30"]).args(arguments(address));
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
fn arguments(address: &str) -> Vec<String> {
    let (host, path) = address.split_once('/').unwrap_or((address, ""));
    let socket = if path.is_empty() { String::new() } else { format!(" -H 'unix:///{}'", path.replace('\'', r"'\''")) };
    let mut arguments = ssh_destination(host);
    // The relay is chosen before it reads any input. With `skep || docker`, docker would start in the middle of the
    // stream after a crash of skep, and hang.
    let skep = format!("skep dial-stdio --help >/dev/null && exec skep dial-stdio{socket}");
    arguments.push(format!("{skep}; exec docker{socket} system dial-stdio"));
    arguments
}

/// Returns the last arguments of `ssh` before its command, for `[user@]host[:port]`. An IPv6 address needs brackets
/// only before a port. OpenSSH 9.2 takes no such address in a URL.
pub fn ssh_destination(address: &str) -> Vec<String> {
    let (user, place) = address.rsplit_once('@').map_or((None, address), |(user, place)| (Some(user), place));
    // Only in a URL does ssh decode a name such as `ada%40example.com`.
    if user.is_some_and(|user| user.contains('%')) {
        return vec!["--".to_owned(), format!("ssh://{address}")];
    }
    let (host, port) = match place.rsplit_once(':') {
        Some((host, port)) if host.ends_with(']') || !host.contains(':') => (host, Some(port)),
        _ => (place, None),
    };
    let options = [("-l", user), ("-p", port)].into_iter().filter_map(|(flag, value)| Some([flag, value?]));
    options.flatten().chain(["--", host.trim_matches(['[', ']'])]).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(unix)]
    #[test]
    fn docker_relays_only_on_a_host_whose_skep_cannot() {
        use std::os::unix::fs::PermissionsExt;

        let relay = |skep: &str| {
            let folder = tempfile::tempdir().unwrap();
            for (name, script) in [("skep", skep), ("docker", "echo docker")] {
                std::fs::write(folder.path().join(name), format!("#!/bin/sh\n{script}\n")).unwrap();
                std::fs::set_permissions(folder.path().join(name), PermissionsExt::from_mode(0o755)).unwrap();
            }
            let mut shell = std::process::Command::new("/bin/sh");
            shell.arg("-c").args(arguments("server").pop()).env("PATH", folder.path());
            String::from_utf8(shell.output().unwrap().stdout).unwrap()
        };
        assert_eq!(relay("exit 2"), "docker\n");
        assert_eq!(relay(r#"[ "$2" = --help ] || { echo skep; kill -KILL $$; }"#), "skep\n");
    }

    #[test]
    fn user_port_and_ipv6_address_are_passed_apart() {
        for (address, arguments) in [
            ("server", "-- server"),
            ("root@server:2222", "-l root -p 2222 -- server"),
            ("root@2001:db8::1", "-l root -- 2001:db8::1"),
            ("root@[2001:db8::1]", "-l root -- 2001:db8::1"),
            ("[2001:db8::1]:2222", "-p 2222 -- 2001:db8::1"),
            ("ada@corp@server", "-l ada@corp -- server"),
            ("ada%40corp@server", "-- ssh://ada%40corp@server"),
            ("-oProxyCommand=x", "-- -oProxyCommand=x"),
        ] {
            assert_eq!(ssh_destination(address).join(" "), arguments);
        }
    }
}

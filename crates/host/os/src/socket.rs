//! What the kernel knows about sockets.

use std::fs;
use std::os::fd::AsFd;

/// Returns how many bytes in the kernel the peer of a unix socket has not read yet; 0 if that is unknown.
pub fn unread_bytes(socket: impl AsFd) -> usize {
    crate::sys::output_queue(socket.as_fd())
}

/// The id and the name of a process that listens on a TCP port.
pub fn listener_of(port: u16) -> Option<(u32, String)> {
    const LISTEN: &str = "0A";
    let tables =
        ["tcp", "tcp6"].map(|name| fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default()).concat();
    let socket = tables.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, local, _, LISTEN, _, _, _, _, _, inode, ..] if local.ends_with(&format!(":{port:04X}")) => {
            Some(format!("socket:[{inode}]"))
        }
        _ => None,
    })?;
    fs::read_dir("/proc").ok()?.flatten().find_map(|process| {
        let pid = process.file_name().to_str()?.parse().ok()?;
        fs::read_dir(process.path().join("fd"))
            .ok()?
            .flatten()
            .find(|fd| fs::read_link(fd.path()).is_ok_and(|to| to == *socket))?;
        Some((pid, fs::read_to_string(process.path().join("comm")).ok()?.trim_end().to_owned()))
    })
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn output_counts_until_the_peer_reads_it() {
        let (mut here, mut there) = UnixStream::pair().unwrap();
        assert_eq!(unread_bytes(&here), 0);
        here.write_all(b"head").unwrap();
        assert!(unread_bytes(&here) > 0);
        there.read_exact(&mut [0; 4]).unwrap();
        assert_eq!(unread_bytes(&here), 0);
    }
}

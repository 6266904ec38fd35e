//! Asks the kernel about sockets: how many bytes a peer has not read yet, and which process listens on a TCP port.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;

/// The state of a TCP socket that listens, from the kernel's `tcp_states.h`.
pub const TCP_LISTEN: u8 = 0x0a;
/// The state of a bound UDP socket without a peer. The kernel counts such a socket as closed.
pub const UDP_UNCONNECTED: u8 = 0x07;

/// A line of a socket table of the kernel: `/proc/net/tcp`, `tcp6`, `udp` or `udp6`.
pub struct TableRow {
    pub local: SocketAddr,
    pub state: u8,
    /// `None` if the line ends before this column.
    pub inode: Option<u64>,
}

/// Parses the text of one or more socket tables. It skips their headings.
pub fn parse_table(text: &str) -> impl Iterator<Item = TableRow> {
    text.lines().filter_map(|line| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let (address, port) = columns.get(1)?.split_once(':')?;
        Some(TableRow {
            local: SocketAddr::new(parse_address(address)?, u16::from_str_radix(port, 16).ok()?),
            state: u8::from_str_radix(columns.get(3)?, 16).ok()?,
            inode: columns.get(9).and_then(|inode| inode.parse().ok()),
        })
    })
}

/// The kernel prints an address as 32-bit words in the host's byte order.
fn parse_address(hex: &str) -> Option<IpAddr> {
    let mut bytes = Vec::new();
    for start in (0..hex.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(hex.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(octets) => Some(octets.into()),
        Err(_) => Some(<[u8; 16]>::try_from(bytes).ok()?.into()),
    }
}

/// Returns how many bytes in the kernel the peer of a unix socket has not read yet; 0 if that is unknown.
pub fn unread_bytes(socket: impl AsFd) -> usize {
    crate::sys::output_queue(socket.as_fd())
}

/// The id and the name of a process that listens on a TCP port.
pub fn listener_of(port: u16) -> Option<(u32, String)> {
    let tables =
        ["tcp", "tcp6"].map(|name| fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default()).concat();
    let listener = parse_table(&tables).find(|row| row.state == TCP_LISTEN && row.local.port() == port)?;
    let socket = format!("socket:[{}]", listener.inode?);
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

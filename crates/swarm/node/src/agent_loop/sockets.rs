//! Reads a container's sockets from outside, to find out whether it listens yet and whether it still has clients.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use skep_net::Listeners;
use skep_net::link::Namespace;
use skep_os::socket::{TCP_LISTEN, parse_table};
use tokio::time::{Instant, sleep};

/// Time for packets to arrive that were in flight when the last balancer removed the container. On a busy host, some
/// take tens of milliseconds.
const QUIET: Duration = Duration::from_millis(100);
/// Interval for reading all sockets of a namespace, for which the kernel walks a table of the whole host.
const PAUSE: Duration = Duration::from_millis(20);

/// Returns true when the container has no open connections, or false after `at_most`. `pid` is any of its processes.
pub(super) async fn quiet(pid: i32, at_most: Duration) -> bool {
    let begun = Instant::now();
    let mut last_client = begun;
    while begun.elapsed() < at_most && last_client.elapsed() < QUIET {
        let asleep = Instant::now();
        sleep(PAUSE).await;
        // If this process wakes up late, packets are late as well.
        let overslept = asleep.elapsed() > 2 * PAUSE;
        if overslept || has_clients(&tables(pid)) {
            last_client = Instant::now();
        }
    }
    last_client.elapsed() >= QUIET
}

/// Returns when the container listens on one of the ports or has ended, at the latest after `at_most`.
pub(super) async fn listening(pid: i32, ports: &[u16], at_most: Duration, runs: impl Fn() -> bool) {
    let begun = Instant::now();
    let listeners = skep_os::blocking(move || Listeners::open(&network_of(pid)?)).await;
    let is_awaited =
        |address: &SocketAddr| ports.contains(&address.port()) && !address.ip().to_canonical().is_loopback();
    let has_listener = || match listeners.as_ref().map(Listeners::list) {
        Ok(Ok(found)) => found.iter().any(is_awaited),
        Ok(Err(_)) | Err(_) => listens(&tables(pid), ports),
    };
    while !has_listener() && runs() && begun.elapsed() < at_most {
        sleep((begun.elapsed() / 2).clamp(LOOK, 20 * LOOK)).await;
    }
}

/// Opens the network namespace of a process. Blocks.
pub(super) fn network_of(pid: i32) -> std::io::Result<Namespace> {
    Namespace::open(format!("/proc/{pid}/ns/net").as_ref())
}

/// Short, because most programs listen within a few milliseconds.
const LOOK: Duration = Duration::from_millis(5);

/// Returns the lines of `/proc/net/tcp` and `tcp6` in the container's namespace.
fn tables(pid: i32) -> String {
    let read = |name: &&str| std::fs::read_to_string(format!("/proc/{pid}/net/{name}")).ok();
    ["tcp", "tcp6"].iter().filter_map(read).collect()
}

/// Returns true if a socket listens on one of the ports, on an address that others can reach.
fn listens(tables: &str, ports: &[u16]) -> bool {
    has_listener(tables, |port| ports.contains(&port))
}

/// Whether the container listens on any port that others can reach.
pub(crate) fn accepts_clients(pid: i32) -> bool {
    has_listener(&tables(pid), |_| true)
}

/// Whether the container listens on any port, also on loopback.
pub(crate) fn has_open_port(pid: i32) -> bool {
    parse_table(&tables(pid)).any(|row| row.state == TCP_LISTEN)
}

fn has_listener(tables: &str, is_wanted: impl Fn(u16) -> bool) -> bool {
    parse_table(tables).any(|row| {
        row.state == TCP_LISTEN && !row.local.ip().to_canonical().is_loopback() && is_wanted(row.local.port())
    })
}

/// States of open connections: established, in the handshake, or with data or a FIN of this side that is unsent or
/// unacknowledged (SYN_RECV, FIN_WAIT1, CLOSE_WAIT, LAST_ACK, CLOSING, NEW_SYN_RECV).
const UNDER_WAY: [u8; 7] = [0x01, 0x03, 0x04, 0x08, 0x09, 0x0b, 0x0c];

fn has_clients(tables: &str) -> bool {
    let sockets = Vec::from_iter(parse_table(tables));
    let listening: BTreeSet<u16> =
        sockets.iter().filter(|row| row.state == TCP_LISTEN).map(|row| row.local.port()).collect();
    sockets.iter().any(|row| UNDER_WAY.contains(&row.state) && listening.contains(&row.local.port()))
}

#[cfg(test)]
mod tests {
    use super::{has_clients, listens};

    const LISTENS: &str =
        "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 00000000:0050 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 1 1 0 100 0 0 10 0\n";

    #[test]
    fn it_listens_where_others_reach_it() {
        assert!(listens(LISTENS, &[443, 80]) && !listens(LISTENS, &[443]) && !listens("", &[80]));
        assert!(!listens(&LISTENS.replace("00000000:0050", "0100007F:0050"), &[80]));
    }

    #[test]
    fn only_what_a_listening_socket_took_counts_and_only_until_it_is_answered() {
        let with = |line: &str| has_clients(&format!("{LISTENS}{line}"));
        assert!(!with(""));
        assert!(with("   1: 0F02000A:0050 FE02000A:C001 01 00000000:00000000 00:00000000 00000000 0 0 2"));
        assert!(with("   1: 0F02000A:0050 FE02000A:C001 03 00000000:00000000 00:00000000 00000000 0 0 2"));
        assert!(
            !with("   1: 0F02000A:0050 FE02000A:C001 06 00000000:00000000 00:00000000 00000000 0 0 2"),
            "TIME_WAIT"
        );
        assert!(!with("   1: 0F02000A:C050 FE02000A:0050 01 00000000:00000000 00:00000000 00000000 0 0 2"), "its own");
    }
}

//! Reads the ports that a container listens on, from the host and without running anything in the container.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use skep_model::monitoring::explain::Listener;
use skep_net::Listeners;
use skep_net::link::Namespace;
use skep_os::socket::{TCP_LISTEN, UDP_UNCONNECTED, parse_table};

/// Most listeners that are reported for one container.
const MAX_LISTENERS: usize = 4096;
/// Address of skep's own resolver in each container.
const RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

/// Returns the listeners in the network namespace of a process, or `None` if it has ended. Blocks.
pub(super) fn of_process(pid: i32) -> Option<Vec<Listener>> {
    let read = |table: &str| std::fs::read_to_string(format!("/proc/{pid}/net/{table}"));
    let mut listeners = BTreeSet::new();
    for (table, is_udp) in [("tcp", false), ("udp", true)] {
        listeners.extend(parse(&read(table).ok()?, is_udp));
        // A kernel without IPv6 has no such table.
        listeners.extend(parse(&read(&format!("{table}6")).unwrap_or_default(), is_udp));
    }
    Some(listeners.into_iter().take(MAX_LISTENERS).collect())
}

/// The same for TCP alone. It asks by netlink if it can, because each read of a table walks all sockets of the host.
pub(super) fn of_tcp(pid: i32) -> Option<Vec<Listener>> {
    let listed = Namespace::open(format!("/proc/{pid}/ns/net").as_ref())
        .and_then(|namespace| Listeners::open(&namespace)?.list());
    let Ok(addresses) = listed else {
        return Some(of_process(pid)?.into_iter().filter(|listener| !listener.is_udp).collect());
    };
    let listeners = addresses.into_iter().filter(|address| address.ip() != RESOLVER).map(|address| Listener {
        port: address.port(),
        is_udp: false,
        is_loopback: address.ip().to_canonical().is_loopback(),
    });
    Some(listeners.take(MAX_LISTENERS).collect())
}

fn parse(table: &str, is_udp: bool) -> Vec<Listener> {
    let wanted = if is_udp { UDP_UNCONNECTED } else { TCP_LISTEN };
    let addresses = parse_table(table).filter(|row| row.state == wanted).map(|row| row.local);
    addresses
        .filter(|address| address.ip().to_canonical() != RESOLVER)
        .map(|address| Listener {
            port: address.port(),
            is_udp,
            is_loopback: address.ip().to_canonical().is_loopback(),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_are_told_from_connections_and_from_the_resolver() {
        let table = "  sl  local_address rem_address   st
            0: 00000000:0050 00000000:0000 0A
            1: 0100007F:0051 00000000:0000 0A
            2: 0B00007F:0035 00000000:0000 0A
            3: 0F02000A:0052 FE02000A:C001 01
            4: 00000000000000000000000001000000:0053 00000000000000000000000000000000:0000 0A
            5: 0000000000000000FFFF00000100007F:0054 00000000000000000000000000000000:0000 0A
            6: 00000000000000000000000000000000:0055 00000000000000000000000000000000:0000 0A";
        let found = Vec::from_iter(parse(table, false).iter().map(|listener| (listener.port, listener.is_loopback)));
        assert_eq!(found, [(80, false), (81, true), (83, true), (84, true), (85, false)]);
        assert_eq!(parse(table, true), []);
    }
}

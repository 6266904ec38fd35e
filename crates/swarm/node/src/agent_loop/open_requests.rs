//! Connection draining: before a container is stopped, waits until the container has answered its open requests.
//! [`Drain`] limits the wait.
//!
//! This module watches the kernel's sockets, so it works for any program and protocol.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use skep_agent::drain::{Drain, FOR_ANY_CONNECTION};
use skep_net::{Accepted, Listeners};
use skep_os::blocking;
use tokio::time::{Instant, sleep};

use super::sockets::{network_of, quiet};
use crate::proxy::HostProxy;

const PERIOD: Duration = Duration::from_millis(100);
/// Time for which a moment without any request is looked for, and how often.
const LULL_AWAITED: Duration = Duration::from_secs(2);
const LULL_PERIOD: Duration = Duration::from_millis(5);

/// `pid` is any of the container's processes. On a kernel without the module `tcp_diag`, requests get one second.
pub(super) async fn await_end(pid: i32, drain: Drain, proxy: Arc<HostProxy>) {
    let deadline = Instant::now() + drain.limit;
    sleep(drain.least).await;
    if quiet(pid, FOR_ANY_CONNECTION).await || drain.limit <= FOR_ANY_CONNECTION {
        return;
    }
    let opened = blocking(move || Some((Listeners::open(&network_of(pid).ok()?).ok()?, proxy.addresses()))).await;
    let Some((sockets, proxies)) = opened else { return };
    let proxies = if drain.awaits_streams { proxies } else { Vec::new() };
    let mut awaited = None;
    while Instant::now() < deadline {
        let Ok(connections) = sockets.accepted() else { return };
        let open = still_open(&connections, awaited.as_ref(), &proxies);
        if awaited.insert(open).is_empty() {
            return await_lull(&sockets, deadline.min(Instant::now() + LULL_AWAITED)).await;
        }
        sleep(PERIOD).await;
    }
}

/// Clients that keep their connections go on sending. One that is between two requests notices the end of its
/// connection, and opens another.
async fn await_lull(sockets: &Listeners, deadline: Instant) {
    while Instant::now() < deadline && sockets.accepted().is_ok_and(|all| all.iter().any(|it| it.owes_answer)) {
        sleep(LULL_PERIOD).await;
    }
}

/// Returns the clients whose requests are open. Only the `earlier` ones count, because a client that keeps its
/// connection goes on sending new requests. A proxy closes each connection to a leaving task after its request.
fn still_open(
    connections: &[Accepted],
    earlier: Option<&BTreeSet<SocketAddr>>,
    proxies: &[Ipv4Addr],
) -> BTreeSet<SocketAddr> {
    let is_open = |connection: &&Accepted| {
        let is_of_proxy = matches!(connection.client.ip().to_canonical(), IpAddr::V4(ip) if proxies.contains(&ip));
        is_of_proxy || (connection.owes_answer && earlier.is_none_or(|earlier| earlier.contains(&connection.client)))
    };
    connections.iter().filter(is_open).map(|connection| connection.client).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxys_connection_counts_until_it_ends_and_any_other_until_its_first_answer() {
        let proxy = Ipv4Addr::new(10, 0, 0, 2);
        let [of_proxy, of_task] = ["[::ffff:10.0.0.2]:1", "10.0.0.9:1"].map(|text| text.parse().unwrap());
        let mut awaited = None;
        for (owes_answer, expected) in [(true, 2), (false, 1), (true, 1)] {
            let connections = [of_proxy, of_task].map(|client| Accepted { client, owes_answer });
            let open = still_open(&connections, awaited.as_ref(), &[proxy]);
            assert_eq!(awaited.insert(open).len(), expected);
        }
    }
}

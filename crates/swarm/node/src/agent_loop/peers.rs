//! Probes whether other hosts of the swarm answer, so that a worker can tell whether it is cut off from the network.

use std::net::Ipv4Addr;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use skep_cluster::gossip::{PORT, probe_port};
use skep_cluster::transport::HostsNetwork;
use skep_control::dispatch::PortProbe;

/// Returns the first of the hosts whose kernel answers, whether or not a daemon runs there.
pub(super) async fn first_to_answer(network: HostsNetwork, addresses: Vec<Ipv4Addr>) -> Option<Ipv4Addr> {
    let mut probes: FuturesUnordered<_> =
        addresses.into_iter().map(|address| answer_of(network.clone(), address)).collect();
    while let Some(answer) = probes.next().await {
        if answer.is_some() {
            return answer;
        }
    }
    None
}

async fn answer_of(network: HostsNetwork, address: Ipv4Addr) -> Option<Ipv4Addr> {
    let (results, mut reported) = tokio::sync::mpsc::unbounded_channel();
    probe_port(network, (address, PORT).into(), async move |probe| _ = results.send(probe)).await;
    // A late answer follows the report that there was none.
    std::iter::from_fn(|| reported.try_recv().ok()).any(|probe| probe != PortProbe::Unanswered).then_some(address)
}

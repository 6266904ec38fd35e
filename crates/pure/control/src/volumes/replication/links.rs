//! Chooses the addresses, the port and the shared secret of the DRBD connection between a volume's two copies.

use std::collections::BTreeSet;

use skep_access::block_copies::address;
use skep_model::containers::secret::SecretBytes;
use skep_model::data::volume::replication::{PORTS, Pair, PairLink};
use skep_model::services::service::Protocol;
use skep_store::View;

use crate::ctx::IdSource;
use crate::volumes::record::Records;

/// Returns a link without its epoch. The port is a random one, so that the next attempt avoids a program that has it.
pub(super) fn new(view: &View, records: &Records, pair: &Pair, ids: &mut dyn IdSource) -> Option<PairLink> {
    let addresses = pair.sides().map(|side| Some((side.node.clone(), address(view, &side.node).ok()?)));
    let addresses = addresses.collect::<Option<_>>()?;
    let links = records.iter().filter_map(|volume| volume.status.replication.pair.as_ref()?.link.as_ref());
    let on_these_hosts = links.filter(|link| pair.sides().any(|side| link.addresses.contains_key(&side.node)));
    let taken = BTreeSet::from_iter(on_these_hosts.map(|link| link.port).chain(published_ports(view)));
    let free = Vec::from_iter(PORTS.filter(|port| !taken.contains(port)));
    let position = usize::try_from(ids.next_id().checked_rem(free.len() as u128)?).ok()?;
    let secret = SecretBytes(format!("{:032x}", ids.next_id()).into_bytes());
    Some(PairLink { epoch: 0, addresses, port: free[position], secret })
}

/// The mesh would take a link's packets to one of these ports.
fn published_ports(view: &View) -> Vec<u16> {
    let mut ports = Vec::from_iter(view.ports_of_cluster_services().into_keys());
    for service in view.services() {
        let given = service.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        let asked = service.spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        ports.extend(given.chain(asked).map(|port| (port.protocol, port.published_port)));
    }
    ports.into_iter().filter(|(protocol, _)| *protocol == Protocol::Tcp).map(|(_, port)| port).collect()
}

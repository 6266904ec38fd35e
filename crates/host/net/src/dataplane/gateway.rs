//! Makes the host the gateway of its Kubernetes pods. While a pod uses the host's own network, the host also gets the
//! load-balancing rules that a pod has.

use std::io;
use std::net::Ipv4Addr;
use std::sync::atomic::Ordering;

use skep_model::NetworkId;

use super::State;
use super::connection::{Connection, LinkRole};
use super::container::Container;
use super::first_use::Stage;
use crate::nft::NftError;
use crate::pod_gateway::{self, PodGateway, host_id};

impl State {
    /// Returns the number of changes.
    pub(super) fn update_gateway(&mut self) -> io::Result<usize> {
        let plan = self.plan.clone();
        let (host, tag) = (&self.config.host, &self.config.tag);
        let pod_network = plan.overlays.iter().find(|(_, overlay)| overlay.zone.cluster.is_some());
        let mut changes = 0;
        if self.gateway.take_if(|(known, _)| pod_network.is_none_or(|(id, _)| id != known)).is_some() {
            self.containers.remove(&host_id());
            changes += pod_gateway::remove(host, tag)?;
        }
        let Some((id, wanted)) = pod_network else { return Ok(changes) };
        let Some((overlay, own)) = self.overlays.get(id).zip(wanted.pods.host_address) else { return Ok(changes) };
        let (_, gateway) = match &mut self.gateway {
            Some(known) => known,
            None if !self.may_be_gateway.load(Ordering::Relaxed) => return Ok(changes),
            none => none.insert((id.clone(), PodGateway::open(host, tag)?)),
        };
        changes += gateway.update(overlay, wanted, own)?;
        let client = if wanted.pods.has_host_pods { gateway.address } else { None };
        self.balance_for_host(id, client).map_err(io::Error::other)?;
        Ok(changes)
    }

    /// Lists the host among the containers with this address, or takes it off the list.
    fn balance_for_host(&mut self, network: &NetworkId, address: Option<Ipv4Addr>) -> Result<(), NftError> {
        let id = host_id();
        let present = self.containers.get(&id).and_then(|host| host.connections.get(network));
        if present.map(|connection| connection.address) == address {
            return Ok(());
        }
        if let Some(mut host) = self.containers.remove(&id) {
            host.clear_balancers()?;
        }
        let Some(address) = address else { return Ok(()) };
        let tag = &self.config.tag;
        let mut host = Container::open(&id, self.config.host.clone(), pod_gateway::balancers_prefix(tag), false)?;
        let ifname = pod_gateway::link_name(tag);
        host.connections
            .insert(network.clone(), Connection { address, ifname, role: LinkRole::Plain, maps: Stage::Complete });
        self.containers.insert(id, host);
        Ok(())
    }
}

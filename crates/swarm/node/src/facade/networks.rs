//! Swarm-scoped networks: `docker network create -d overlay`, and networks that each node makes for itself.

use skep_cluster::{NodeError, Result};
use skep_model::error::RpcCode;
use skep_model::network::{DualStack, IPV6_MTU, MTU_OPTION, Network, NetworkKeys, NetworkSpec};
use skep_model::{NetworkId, validate};
use skep_store::{Batch, Change};

use super::Node;
use crate::boxed;
use crate::clock::now;
use crate::manager::new_network_key;

/// Smallest MTU of a link that carries IPv4 (RFC 791), and the largest MTU of a container's link.
const IPV4_MTU: u32 = 68;
const LARGEST_MTU: u32 = 65535;

/// Rejects driver options that hosts could not apply or would ignore.
fn check_options(spec: &NetworkSpec) -> Result<()> {
    spec.vxlan_id().map_err(NodeError::Invalid)?;
    let Some(text) = spec.driver_options.get(MTU_OPTION) else { return Ok(()) };
    match text.parse::<u32>() {
        Ok(0 | IPV4_MTU..=LARGEST_MTU) => Ok(()),
        Ok(_) | Err(_) => Err(NodeError::Invalid(format!(
            "failed to parse {MTU_OPTION} value: {text} (it is a number from {IPV4_MTU} to {LARGEST_MTU})"
        ))),
    }
}

/// Rejects IPv6 settings that an overlay cannot have, because its IPv6 addresses are derived from the IPv4 ones.
fn check_ipv6(spec: &NetworkSpec) -> Result<()> {
    if spec.ingress {
        return Err(NodeError::NotImplemented("IPv6 on the ingress network"));
    }
    let asked = spec.driver_options.get(MTU_OPTION).and_then(|text| text.parse::<u32>().ok());
    if let Some(mtu) = asked.filter(|mtu| (1..IPV6_MTU).contains(mtu)) {
        return Err(NodeError::Invalid(format!("invalid MTU {mtu}: IPv6 needs at least {IPV6_MTU}")));
    }
    let Some(pool) = &spec.pool6 else { return Ok(()) };
    if pool.ip_range.is_some() {
        return Err(NodeError::NotImplemented("an IPv6 ip-range on an overlay network (the IPv4 one holds for both)"));
    }
    if pool.subnet.prefix_len() > DualStack::LONGEST_PREFIX {
        let (subnet, longest) = (pool.subnet, DualStack::LONGEST_PREFIX);
        return Err(NodeError::Invalid(format!(
            "invalid network config:\nIPv6 subnet {subnet} of an overlay network is too small: its prefix may have {longest} \
             bits"
        )));
    }
    Ok(())
}

impl Node {
    #[boxed]
    pub async fn network_create(&self, mut spec: NetworkSpec) -> Result<NetworkId> {
        let manager = self.inner.manager()?;
        validate::name(&spec.name)?;
        if spec.driver.is_empty() {
            spec.driver = "overlay".into();
        }
        if spec.driver != "overlay" && !spec.is_node_local() {
            return Err(NodeError::NotImplemented(
                "a swarm network with a driver other than overlay, bridge and macvlan",
            ));
        }
        if !spec.is_node_local() {
            check_options(&spec)?;
        }
        if spec.ipv6 && !spec.is_node_local() {
            check_ipv6(&spec)?;
        }
        if spec.ingress && spec.attachable {
            return Err(NodeError::Invalid("ingress network cannot be attachable".into()));
        }
        if spec.ingress && manager.view().ingress_network().is_some() {
            return Err(NodeError::Refused {
                code: RpcCode::AlreadyExists,
                text: "ingress network already exists".into(),
                kind: skep_model::ErrorKind::Conflict,
            });
        }
        let id = NetworkId::from_bits(rand::random());
        let keys = spec.is_encrypted().then(|| NetworkKeys::new(new_network_key(), new_network_key(), now()));
        let network = Network { keys, ..Network::new(id.clone(), spec) };
        manager.propose(Batch::new(now(), vec![Change::CreateNetwork(Box::new(network))])).await?;
        Ok(id)
    }

    /// Lists all networks of the swarm; on a worker, those of its tasks and containers.
    pub fn network_list(&self) -> Result<Vec<Network>> {
        match self.view() {
            Err(NodeError::NotManager) => Ok(self.networks_here()),
            view => Ok(view?.networks().map(|n| (**n).clone()).collect()),
        }
    }

    /// Finds a network of [`Node::network_list`] by full id, then by name, then by an unambiguous prefix of the id.
    pub fn network_inspect(&self, reference: &str) -> Result<Network> {
        match self.view() {
            Err(NodeError::NotManager) => {
                let networks = self.networks_here();
                let exact = |n: &&Network| n.id.as_str() == reference || n.spec.name == reference;
                let found = networks.iter().find(exact);
                found.cloned().ok_or_else(|| NodeError::NotFound { object: "network", name: reference.to_owned() })
            }
            view => Ok((**view?.find_network(reference)?).clone()),
        }
    }

    fn networks_here(&self) -> Vec<Network> {
        let assignments = self.inner.member().and_then(|member| member.assignments().borrow().clone());
        assignments.iter().flat_map(|assignments| assignments.set.networks.values().cloned()).collect()
    }

    #[boxed]
    pub async fn network_remove(&self, reference: &str) -> Result<()> {
        let manager = self.inner.manager()?;
        let network_id = manager.view().find_network(reference)?.id.clone();
        manager.propose(Batch::new(now(), vec![Change::RemoveNetwork { network_id }])).await.map(drop)
    }
}

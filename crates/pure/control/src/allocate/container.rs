//! Gives standalone containers (`docker run`) an address on an attachable network. The address is allocated on request,
//! and not in the leader's reconciliation loop.

use std::net::{Ipv4Addr, Ipv6Addr};

use skep_model::networking::network::{Attachment, Network};
use skep_model::{ContainerId, NetworkId, NodeId};
use skep_store::{Change, LookupError, View};

use super::{network, service};

/// A container's request for an address.
#[derive(Clone, Debug)]
pub struct AttachmentRequest<'a> {
    /// Name, id or prefix of an id.
    pub network: &'a str,
    pub container_id: &'a ContainerId,
    pub node_id: &'a NodeId,
    /// The container's DNS names, its own name first.
    pub names: &'a [String],
    /// Address from `--ip`, or the one that the container has. On a node-local network its host assigns it.
    pub address: Option<Ipv4Addr>,
    /// Address from `--ip6`. It stands for the IPv4 address that corresponds to it.
    pub address6: Option<Ipv6Addr>,
}

/// Why a container cannot join a network, in swarmkit's words where it has any.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unattachable {
    #[error(transparent)]
    Unknown(#[from] LookupError),
    #[error("network {0} not manually attachable")]
    NotAttachable(String),
    /// The network was just created and gets its subnet shortly.
    #[error("network {0} has no subnet yet")]
    Unallocated(String),
    #[error("{0}")]
    NoAddress(String),
    /// No container of the network can ever have this address.
    #[error("{0}")]
    Impossible(String),
}

/// Returns the network, the container's address, and the change that attaches it. There is a change even if the
/// container is attached in this view, because another change may just have detached it.
pub fn attach(
    view: &View,
    request: &AttachmentRequest<'_>,
) -> Result<(NetworkId, Option<Ipv4Addr>, Change), Unattachable> {
    let network = view.find_network(request.network)?;
    if !network.spec.attachable {
        return Err(Unattachable::NotAttachable(network.spec.name.clone()));
    }
    let there = network.attachments.get(request.container_id);
    let asked = match request.address6.filter(|_| !network.spec.is_node_local()) {
        Some(ipv6) => Some((ipv4_of(view, network, ipv6, request.address)?, ipv6.to_string())),
        None => request.address.map(|address| (address, address.to_string())),
    };
    let address = match (asked, there.and_then(|there| there.address)) {
        (_, there) if network.spec.is_node_local() => request.address.or(there),
        (Some((wanted, text)), _) => Some(wanted_address(view, network, request.container_id, wanted, &text)?),
        (None, Some(there)) => Some(there),
        (None, None) if network.allocation.is_none() => {
            return Err(unallocated(view, network));
        }
        (None, None) => Some(service::fresh(view, network).map_err(Unattachable::NoAddress)?.addr()),
    };
    let attachment = Attachment { node_id: request.node_id.clone(), address, names: request.names.to_vec() };
    let change = Change::AttachContainer {
        network_id: network.id.clone(),
        container_id: request.container_id.clone(),
        attachment,
    };
    Ok((network.id.clone(), address, change))
}

/// Returns the change that detaches a container. `None` if the attachment is not the node's own.
pub fn detach(view: &View, node_id: &NodeId, network_id: &NetworkId, container_id: &ContainerId) -> Option<Change> {
    let attachment = view.network(network_id)?.attachments.get(container_id)?;
    (attachment.node_id == *node_id)
        .then(|| Change::DetachContainer { network_id: network_id.clone(), container_id: container_id.clone() })
}

fn unallocated(view: &View, network: &Network) -> Unattachable {
    match network::obstacle(view, network) {
        Some(text) => Unattachable::NoAddress(text),
        None => Unattachable::Unallocated(network.spec.name.clone()),
    }
}

/// The IPv4 address that corresponds to the IPv6 address `ipv6`. `ipv4` is an IPv4 address requested with it.
fn ipv4_of(view: &View, network: &Network, ipv6: Ipv6Addr, ipv4: Option<Ipv4Addr>) -> Result<Ipv4Addr, Unattachable> {
    let name = &network.spec.name;
    let allocation = network.allocation.as_ref().ok_or_else(|| unallocated(view, network))?;
    let refused = |reason: String| Err(Unattachable::Impossible(format!("{ipv6} on network {name} {reason}")));
    let Some(dual) = allocation.dual_stack() else {
        return refused("is not available: the network has no IPv6".to_owned());
    };
    if !dual.subnet6.contains(&ipv6) {
        return refused(format!("is not in its subnet {}", dual.subnet6));
    }
    match (dual.ipv4(ipv6), ipv4) {
        (None, _) => {
            let (first, last) = (dual.ipv6(dual.subnet.network()), dual.ipv6(dual.subnet.broadcast()));
            refused(format!("corresponds to no IPv4 address of {}: choose one from {first} to {last}", dual.subnet))
        }
        (Some(own), Some(ipv4)) if own != ipv4 => refused(format!("corresponds to {own}, not to {ipv4}")),
        (Some(own), _) => Ok(own),
    }
}

/// `text` is the address as the user wrote it.
fn wanted_address(
    view: &View,
    network: &Network,
    container: &ContainerId,
    wanted: Ipv4Addr,
    text: &str,
) -> Result<Ipv4Addr, Unattachable> {
    let name = &network.spec.name;
    let allocation = network.allocation.as_ref().ok_or_else(|| unallocated(view, network))?;
    let refused = |reason: &str| Err(Unattachable::NoAddress(format!("{text} on network {name} {reason}")));
    if !allocation.subnet.contains(&wanted) {
        return refused(&format!("is not in its subnet {}", allocation.subnet));
    }
    let ends = [allocation.subnet.network(), allocation.subnet.broadcast()];
    if !network.gives(wanted) || ends.contains(&wanted) {
        return refused("is reserved");
    }
    let own = network.attachments.get(container).is_some_and(|there| there.address == Some(wanted));
    let taken = !own && view.addresses(&network.id).is_some_and(|held| held.owner(wanted).is_some());
    if taken { refused("is already in use") } else { Ok(wanted) }
}

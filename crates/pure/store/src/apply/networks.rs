//! Applies changes to networks. The removal of a network is refused while something uses it.

use std::sync::Arc;

use skep_model::containers::secret::SecretBytes;
use skep_model::error::RpcCode;
use skep_model::networking::anywhere::TunnelKeys;
use skep_model::networking::encryption::OverlayEncryption;
use skep_model::networking::network::{Attachment, NETWORK_KEY_BYTES, Network, NetworkAllocation, NetworkKeys};
use skep_model::resource::{ONLY, Resource};
use skep_model::services::service::ServiceSpec;
use skep_model::{ContainerId, NetworkId, NodeId};

use super::{Done, Entry};
use crate::address::AddressOwner;
use crate::event::Object;
use crate::refused::Refused;
use crate::view::folded;

impl Entry {
    pub(super) fn create_network(&mut self, network: &Network) -> Done {
        let name = &network.spec.name;
        if self.view.networks.contains_key(&network.id) || self.view.network_names.contains_key(&folded(name)) {
            return Err(Refused::NameConflict(format!("network with name {name} already exists")));
        }
        if network.spec.ingress && self.view.ingress_network().is_some() {
            return Err(Refused::NameConflict(RpcCode::AlreadyExists.text("ingress network already exists")));
        }
        changed!(self, put_network, Network, None, Network { meta: self.created(), ..network.clone() })
    }

    pub(super) fn allocate_network(&mut self, id: &NetworkId, allocation: &NetworkAllocation) -> Done {
        let Some(old) = self.view.network(id).cloned() else {
            return Err(Refused::Stale(format!("network {id} is gone")));
        };
        if old.allocation.is_some() || old.spec.is_node_local() {
            return Err(Refused::Stale(format!("network {id} has its subnet")));
        }
        let others = self.view.networks().filter_map(|n| n.allocation.as_ref());
        let clash = |a: &NetworkAllocation| {
            a.vni == allocation.vni
                || a.subnet.contains(&allocation.subnet.network())
                || allocation.subnet.contains(&a.subnet.network())
        };
        if others.into_iter().any(clash) {
            return Err(Refused::Stale(format!("subnet {} or its VNI is taken", allocation.subnet)));
        }
        let mut new = (*old).clone();
        new.allocation = Some(allocation.clone());
        new.meta = self.touched(old.meta);
        changed!(self, put_network, Network, Some(old), new)
    }

    pub(super) fn rotate_keys(&mut self, id: &NetworkId, from: u32, next: &SecretBytes) -> Done {
        if next.0.len() != NETWORK_KEY_BYTES {
            return Err(Refused::Invalid(format!("a key of a network has {NETWORK_KEY_BYTES} bytes")));
        }
        let (old, at) = (self.view.network(id).cloned(), self.at);
        let due = |n: &Network| n.keys.as_ref().is_some_and(|keys| keys.current == from);
        let Some(old) = old.filter(|n| due(n)) else {
            return Err(Refused::Stale(format!("network {id} has another key in use")));
        };
        self.with_keys(old, |keys| keys.rotate(next.clone(), at))
    }

    /// Requests new keys for the tunnel and all encrypted networks, because a removed node knows the present ones.
    pub(super) fn hurry_keys(&mut self) -> Done {
        if let Some(mut keys) = self.view.get::<TunnelKeys>(ONLY).map(|stored| stored.spec.clone()) {
            keys.0.hurry();
            self.store_resource(Resource::new(ONLY, keys));
        }
        if let Some(mut encryption) = self.view.get::<OverlayEncryption>(ONLY).map(|stored| stored.spec.clone()) {
            encryption.keys.hurry();
            self.store_resource(Resource::new(ONLY, encryption));
        }
        let encrypted: Vec<_> = self.view.networks().filter(|n| n.keys.is_some()).cloned().collect();
        encrypted.into_iter().try_for_each(|network| self.with_keys(network, NetworkKeys::hurry))
    }

    fn with_keys(&mut self, old: Arc<Network>, edit: impl FnOnce(&mut NetworkKeys)) -> Done {
        self.with_network(old, |network| {
            network.keys.as_mut().map(edit);
        })
    }

    fn with_network(&mut self, old: Arc<Network>, edit: impl FnOnce(&mut Network)) -> Done {
        let mut new = (*old).clone();
        edit(&mut new);
        if new == *old {
            return Ok(());
        }
        new.meta = self.touched(old.meta);
        changed!(self, put_network, Network, Some(old), new)
    }

    pub(super) fn attach_container(&mut self, id: &NetworkId, container: &ContainerId, wanted: &Attachment) -> Done {
        let network = self.view.network(id).cloned().ok_or_else(|| Refused::not_found("network", id))?;
        if !network.spec.attachable {
            return Err(Refused::Invalid(format!("network {} not manually attachable", network.spec.name)));
        }
        if self.view.node(&wanted.node_id).is_none() {
            return Err(Refused::not_found("node", &wanted.node_id));
        }
        if network.attachments.get(container).is_some_and(|there| there.node_id != wanted.node_id) {
            return Err(Refused::Stale(format!("container {container} is attached on another node")));
        }
        if let Some(address) = wanted.address.filter(|_| !network.spec.is_node_local()) {
            self.claim(id, address, &AddressOwner::Container(container.clone()))?;
        }
        self.with_network(network, |n| drop(n.attachments.insert(container.clone(), wanted.clone())))
    }

    pub(super) fn detach_container(&mut self, id: &NetworkId, container: &ContainerId) -> Done {
        let Some(network) = self.view.network(id).cloned() else { return Ok(()) };
        self.with_network(network, |n| drop(n.attachments.remove(container)))
    }

    /// Detaches all containers of a removed node.
    pub(super) fn detach_all_of(&mut self, node: &NodeId) -> Done {
        let networks: Vec<_> = self.view.networks().cloned().collect();
        networks
            .into_iter()
            .try_for_each(|network| self.with_network(network, |n| n.attachments.retain(|_, a| a.node_id != *node)))
    }

    pub(super) fn remove_network(&mut self, id: &NetworkId) -> Done {
        let network = self.view.network(id).cloned().ok_or_else(|| Refused::not_found("network", id))?;
        if network.spec.ingress {
            // Managers of state format 1 know only the rule about ports, and all managers must decide alike.
            let depends = |spec: &ServiceSpec| match self.view.converted {
                true => spec.is_on_ingress(),
                false => spec.ingress_ports().next().is_some(),
            };
            if let Some(service) = self.view.services().find(|service| depends(&service.spec)) {
                return Err(Refused::Precondition(format!(
                    "ingress network cannot be removed because service {} depends on it",
                    service.id
                )));
            }
            // The nodes' own addresses on the network go with it.
            let legs: Vec<_> =
                self.view.nodes().filter(|n| n.attachments.contains_key(id)).map(|n| n.id.clone()).collect();
            for node in legs {
                self.with_node(&node, |n| {
                    n.attachments.remove(id);
                })?;
            }
        } else {
            self.view.network_unused(id, &network.spec.name)?;
        }
        self.view.take_network(id);
        self.view.addresses.remove(id);
        self.emit(Object::Network(Some(network), None));
        Ok(())
    }
}

//! Connects containers to overlays, and disconnects them.

use std::collections::BTreeSet;
use std::collections::btree_map::Entry;
use std::io;
use std::net::Ipv4Addr;

use skep_model::error::sentence;
use skep_model::networking::network::mac_of;
use skep_model::nodes::kernel::KernelFeature;
use skep_model::{ContainerId, NetworkId};

use super::container::Container;
use super::first_use::Stage;
use super::{Attached, Attachment, Connection, DataplaneError, LinkRole, State, TABLE_PREFIX};
use crate::balance::Changed;
use crate::ingress::rules::SourceMode;

impl State {
    pub(super) fn connect(&mut self, attachment: &Attachment) -> Result<Attached, DataplaneError> {
        let Attachment { container_id, network_id, .. } = attachment;
        let is_new = self.containers.get(container_id).is_none_or(|known| !known.connections.contains_key(network_id));
        let attached = self.attach(attachment)?;
        if is_new {
            self.defer_maps(container_id, network_id);
        }
        let action = format!("balance the services of network {}", attached.network_name);
        self.update_rules(container_id, action).map(|()| attached)
    }

    /// Connects one container to several overlays, and returns the failures.
    pub(super) fn connect_all(&mut self, attachments: &[Attachment]) -> Vec<DataplaneError> {
        let mut failures: Vec<_> = attachments.iter().filter_map(|attachment| self.attach(attachment).err()).collect();
        if let Some(Attachment { container_id, .. }) = attachments.first() {
            let action = format!("balance the services of container {}", container_id.short());
            failures.extend(self.update_rules(container_id, action).err());
        }
        failures
    }

    fn update_rules(&mut self, container_id: &ContainerId, action: String) -> Result<(), DataplaneError> {
        self.join_mesh(container_id)?;
        let Some(container) = self.containers.get_mut(container_id) else { return Ok(()) };
        match container.update(&self.plan, &self.large, self.config.source_mode).failures.into_iter().next() {
            None => Ok(()),
            Some(failure) => Err(DataplaneError::Kernel { action, source: io::Error::other(failure) }),
        }
    }

    /// Connects a pod to the ingress network once a published Service selects it. Returns the number of changes.
    pub(super) fn join_mesh(&mut self, container_id: &ContainerId) -> Result<usize, DataplaneError> {
        let missing = || {
            let container = self.containers.get(container_id)?;
            let (overlay, own) = container.pod_network(&self.plan)?;
            let ingress = self.plan.ingress.as_ref()?.network_id.as_ref();
            // Without the marks of the mesh, answers need an ordinary route.
            let can_hide = container.only_address().is_some() && self.config.source_mode != SourceMode::Masquerade;
            Some(Attachment {
                address: *overlay.pods.mesh_addresses.get(&own)?,
                network_id: ingress.filter(|id| !container.connections.contains_key(*id))?.clone(),
                container_id: container_id.clone(),
                namespace: container.namespace.clone(),
                ifname: "mesh0".to_owned(),
                role: if can_hide { LinkRole::Hidden } else { LinkRole::Plain },
            })
        };
        missing().map_or(Ok(0), |attachment| self.attach(&attachment).map(|_| 1))
    }

    /// Gives the container its interface, and leaves its rules as they are.
    fn attach(&mut self, attachment: &Attachment) -> Result<Attached, DataplaneError> {
        let id = &attachment.network_id;
        let Some(plan) = self.plan.overlays.get(id) else { return Err(DataplaneError::NoSuchNetwork(id.clone())) };
        let key = attachment.container_id.short();
        // A connected container keeps its connection, since the network may work again soon.
        let there =
            self.overlays.get(id).filter(|overlay| !self.failed_overlays.contains_key(id) || overlay.holds(key));
        let Some(overlay) = there else {
            let reason = self.failed_overlays.get(id).cloned().unwrap_or_default();
            return Err(DataplaneError::NotCreated { name: plan.name.clone(), reason });
        };
        let kernel = |action: &str, source: io::Error| DataplaneError::Kernel {
            action: format!("{action} network {}", plan.name),
            source,
        };
        let known = self.containers.get(&attachment.container_id).and_then(|container| container.connections.get(id));
        let connection = Connection {
            address: attachment.address,
            ifname: attachment.ifname.clone(),
            role: attachment.role,
            maps: known.map_or(Stage::Complete, |known| known.maps),
        };
        connection
            .attach(overlay, key, &attachment.namespace)
            .map_err(|error| kernel("connect the container to", error))?;
        let attached = Attached {
            network_name: plan.name.clone(),
            address: overlay.with_prefix(attachment.address),
            address6: overlay.ipv6_address(attachment.address),
            mac: mac_of(attachment.address),
        };
        let container = match self.containers.entry(attachment.container_id.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let owns = !self.config.kernel_without.contains(KernelFeature::NftablesOwner);
                let opened = Container::open(
                    &attachment.container_id,
                    attachment.namespace.clone(),
                    TABLE_PREFIX.to_owned(),
                    owns,
                );
                entry.insert(opened.map_err(|error| kernel("balance the services of", io::Error::other(error)))?)
            }
        };
        container.connections.insert(id.clone(), connection);
        Ok(attached)
    }

    pub(super) fn routed(&mut self, container_id: &ContainerId) {
        let Some(container) = self.containers.get_mut(container_id) else { return };
        container.forget_default_address();
        for failure in container.update(&self.plan, &self.large, self.config.source_mode).failures {
            tracing::warn!(%failure, "could not update a container's return route into the mesh");
        }
    }

    pub(super) fn disconnect(
        &mut self,
        container_id: &ContainerId,
        network_id: &NetworkId,
    ) -> Result<(), DataplaneError> {
        let Some(container) = self.containers.get_mut(container_id) else { return Ok(()) };
        let Some(connection) = container.connections.remove(network_id) else { return Ok(()) };
        let outcome = container.update(&self.plan, &self.large, self.config.source_mode);
        let result = self.detach(container_id, network_id, connection.address);
        if let Some(failure) = outcome.failures.into_iter().next() {
            let action = format!("remove the balancers of network {network_id}");
            return Err(DataplaneError::Kernel { action, source: io::Error::other(failure) });
        }
        result.map_err(|source| DataplaneError::Kernel {
            action: format!("disconnect from network {network_id}"),
            source,
        })
    }

    fn detach(&mut self, container_id: &ContainerId, network_id: &NetworkId, address: Ipv4Addr) -> io::Result<()> {
        let Some(overlay) = self.overlays.get(network_id) else { return Ok(()) };
        overlay.detach(container_id.short())?;
        if self.plan.overlays.get(network_id).is_some_and(|plan| plan.remote.contains_key(&address)) {
            return Ok(());
        }
        // If the balancers still have this endpoint, its clients' connections are forgotten once they drop it;
        // otherwise here.
        let dead = BTreeSet::from([address]);
        let clients = self.containers.values_mut().filter(|container| container.connections.contains_key(network_id));
        let mut failures: Vec<_> =
            clients.filter_map(|container| container.forget_connections(&Changed::default(), &dead)).collect();
        failures.extend(self.cut_mesh_clients(network_id, &dead));
        for failure in failures {
            tracing::warn!(%failure, "could not reset connections to a removed container; its clients may hang");
        }
        Ok(())
    }

    pub(super) fn forget(&mut self, container_id: &ContainerId) {
        let Some(mut container) = self.containers.remove(container_id) else { return };
        if let Err(error) = container.clear() {
            tracing::debug!(error = sentence(&error), "failed to clear the rules of a container");
        }
        for (network_id, connection) in std::mem::take(&mut container.connections) {
            if let Err(error) = self.detach(container_id, &network_id, connection.address) {
                tracing::warn!(%error, network.id = %network_id, "failed to disconnect a removed container");
            }
        }
    }
}

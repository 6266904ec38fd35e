//! Finds what uses a network, secret, config or published port. The store needs this to refuse the removal of an object
//! in use, or a port that is taken.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use skep_model::containers::secret::Blob;
use skep_model::error::RpcCode;
use skep_model::networking::network::HOST_NETWORKS;
use skep_model::nodes::node::NodeState;
use skep_model::services::service::{PortConfig, Protocol, PublishMode, ServiceSpec};
use skep_model::services::task::{Task, TaskSpec, TaskState};
use skep_model::{ConfigId, NetworkId, SecretId, ServiceId};

use crate::address::AddressOwner;
use crate::blobs::BlobId;
use crate::refused::Refused;
use crate::view::View;

/// Whether the spec names the network, by id or by name.
fn names_network(spec: &ServiceSpec, id: &NetworkId, name: &str) -> bool {
    spec.networks().iter().any(|n| n.target == id.as_str() || n.target == name)
}

fn in_use(kind: &str, name: &str, services: &[&str]) -> Result<(), Refused> {
    if services.is_empty() {
        return Ok(());
    }
    let word = if services.len() == 1 { "service" } else { "services" };
    Err(Refused::InUse(
        RpcCode::InvalidArgument
            .text(format!("{kind} '{name}' is in use by the following {word}: {}", services.join(", "))),
    ))
}

impl View {
    pub(crate) fn network_unused(&self, id: &NetworkId, name: &str) -> Result<(), Refused> {
        let refuse = |what: &str, by: &dyn std::fmt::Display| {
            Err(Refused::InUse(RpcCode::FailedPrecondition.text(format!("network {id} is in use by {what} {by}"))))
        };
        if let Some(service) = self.services().find(|s| names_network(&s.spec, id, name)) {
            return refuse("service", &service.id);
        }
        if let Some(attached) = self.network(id).and_then(|n| n.attachments.values().next()) {
            let name = attached.names.first().map(String::as_str).unwrap_or_default();
            return refuse("container", &format_args!("{name} on node {}", attached.node_id));
        }
        let attached =
            self.tasks().find(|task| task.is_wanted() && task.status.state <= TaskState::Running && task.joins(id));
        match attached {
            Some(task) => refuse("task", &task.id),
            None => Ok(()),
        }
    }

    pub(crate) fn blob_unused<Id: BlobId>(&self, blob: &Blob<Id>) -> Result<(), Refused> {
        let uses = |spec: &ServiceSpec| Id::used_by(&spec.task).any(|(id, _)| *id == blob.id);
        let users = self.services().filter(|service| uses(&service.spec));
        let names: Vec<_> = users.map(|service| service.spec.name.as_str()).collect();
        in_use(Id::KIND, &blob.name, &names)
    }

    /// Checks that the networks, secrets and configs of a spec exist (swarmkit `checkSecretExistence`,
    /// `checkConfigExistence`): one may have been removed since the spec was checked.
    pub(crate) fn all_exist(&self, spec: &ServiceSpec) -> Result<(), Refused> {
        let template = &spec.task;
        let is_lost = |target: &str| !HOST_NETWORKS.contains(&target) && self.find_network(target).is_err();
        if let Some(lost) = spec.networks().iter().find(|n| is_lost(&n.target)) {
            return Err(Refused::not_found("network", &lost.target));
        }
        self.blobs_exist::<SecretId>(template)?;
        self.blobs_exist::<ConfigId>(template)
    }

    fn blobs_exist<Id: BlobId>(&self, template: &TaskSpec) -> Result<(), Refused> {
        let is_lost = |id: &Id, name: &str| Id::table(self).get(id).is_none_or(|blob| !blob.answers_to(name));
        let lost = Id::used_by(template).filter(|(id, name)| is_lost(id, name));
        not_found(Id::KIND, lost.map(|(_, name)| name).collect())
    }

    /// The task that holds this fixed address, if it is meant to stop and no node will report that it has. Another task
    /// may take the address from it.
    pub fn abandoned_by(&self, network: &NetworkId, address: Ipv4Addr) -> Option<&Arc<Task>> {
        let AddressOwner::Task(id) = self.addresses(network)?.owner(address)? else { return None };
        let task = self.task(id).filter(|task| !task.is_wanted())?;
        let is_fixed = task.spec.networks.iter().any(|asked| asked.address == Some(address));
        let node = task.node_id.as_ref().and_then(|id| self.node(id));
        (is_fixed && node.is_none_or(|node| node.status.state == NodeState::Down)).then_some(task)
    }

    /// swarmkit `checkPortConflicts`. An ingress port is open on every host, so it is unique in the swarm. Services may
    /// share host ports; the scheduler then keeps their tasks apart.
    pub(crate) fn ports_free(&self, own: &ServiceId, wanted: &[PortConfig]) -> Result<(), Refused> {
        let key = |p: &PortConfig| (p.protocol, p.published_port);
        let of = |mode| wanted.iter().filter(move |p| p.mode == mode && p.published_port != 0).map(key);
        let ingress: BTreeSet<(Protocol, u16)> = of(PublishMode::Ingress).collect();
        let host: BTreeSet<(Protocol, u16)> = of(PublishMode::Host).collect();
        if ingress.is_empty() && host.is_empty() {
            return Ok(());
        }
        for service in self.services().filter(|s| s.id != *own) {
            let spec = service.spec.endpoint.iter().flat_map(|e| &e.ports);
            let given = service.endpoint.iter().flat_map(|e| &e.ports);
            for port in spec.chain(given).filter(|p| p.published_port != 0) {
                let what = match port.mode {
                    PublishMode::Host if ingress.contains(&key(port)) => "a host-published port",
                    PublishMode::Ingress if ingress.contains(&key(port)) || host.contains(&key(port)) => {
                        "an ingress port"
                    }
                    PublishMode::Host | PublishMode::Ingress => continue,
                };
                return Err(Refused::PortInUse(format!(
                    "port '{}' is already in use by service '{}' ({}) as {what}",
                    port.published_port, service.spec.name, service.id
                )));
            }
        }
        Ok(())
    }
}

fn not_found(kind: &str, names: Vec<&str>) -> Result<(), Refused> {
    match names.len() {
        0 => Ok(()),
        1 => Err(Refused::Invalid(format!("{kind} not found: {}", names[0]))),
        _ => Err(Refused::Invalid(format!("{kind}s not found: {}", names.join(", ")))),
    }
}

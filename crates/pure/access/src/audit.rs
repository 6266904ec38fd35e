//! Builds the lines of the audit log. A line has names and ids, and never values, tokens or labels.

use skep_model::NodeId;
use skep_model::resource::ResourceKey;
use skep_store::{Change, View};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditLine {
    /// `service.create`, `account.password` and so on.
    pub action: String,
    pub id: String,
    pub name: String,
}

impl AuditLine {
    /// `view` is from before the change, because it still has the names of removed objects.
    pub fn of_change(change: &Change, view: &View) -> Self {
        let of_resource = |key: &ResourceKey, verb: &str| Self {
            action: format!("{}.{verb}", key.kind),
            id: String::new(),
            name: key.name.clone(),
        };
        match change {
            Change::Put(resource) if resource.meta.version == 0 => of_resource(&resource.key(), "create"),
            Change::Put(resource) => of_resource(&resource.key(), "update"),
            Change::Delete { key, .. } => of_resource(key, "remove"),
            _ => {
                let (action, id, name) = described(change, view);
                Self { action: action.to_owned(), id, name }
            }
        }
    }
}

/// Returns the action, the object's id and its name.
fn described(change: &Change, view: &View) -> (&'static str, String, String) {
    let node = |id: &NodeId| view.node(id).map(|n| n.description.hostname.clone()).unwrap_or_default();
    let service = |id: &skep_model::ServiceId| view.service(id).map(|s| s.spec.name.clone()).unwrap_or_default();
    let plain = |what| (what, String::new(), String::new());
    match change {
        Change::CreateCluster(cluster) => ("swarm.init", cluster.id.to_string(), String::new()),
        Change::SetClusterSpec(_) => plain("swarm.update"),
        Change::SetJoinTokens(_) => plain("swarm.join-token.rotate"),
        Change::SetRootCa { root_ca, .. } => match root_ca.rotation {
            Some(_) => ("swarm.ca.rotate", root_ca.digest.clone(), String::new()),
            None => ("swarm.ca.set", root_ca.digest.clone(), String::new()),
        },
        Change::CreateJoinToken(token) => ("swarm.join-token.create", token.id.to_string(), String::new()),
        Change::SpendJoinToken(id) => ("swarm.join-token.use", id.to_string(), String::new()),
        Change::RemoveJoinToken(id) => ("swarm.join-token.remove", id.to_string(), String::new()),
        Change::CreateNode(new) => ("node.join", new.id.to_string(), new.description.hostname.clone()),
        Change::SetNodeSpec { node_id, .. } => ("node.update", node_id.to_string(), node(node_id)),
        Change::SetNodeRole { node_id, .. } => ("node.role", node_id.to_string(), node(node_id)),
        Change::SetNodeManager { node_id, manager: Some(_) } => ("node.manages", node_id.to_string(), node(node_id)),
        Change::SetNodeManager { node_id, manager: None } => {
            ("node.manages-no-more", node_id.to_string(), node(node_id))
        }
        Change::RemoveNode { node_id } => ("node.remove", node_id.to_string(), node(node_id)),
        Change::CreateService(new) => ("service.create", new.id.to_string(), new.spec.name.clone()),
        Change::SetServiceSpec { service_id, spec } => ("service.update", service_id.to_string(), spec.name.clone()),
        Change::RollbackService { service_id, .. } => ("service.rollback", service_id.to_string(), service(service_id)),
        Change::RemoveService { service_id } => ("service.remove", service_id.to_string(), service(service_id)),
        Change::CreateNetwork(new) => ("network.create", new.id.to_string(), new.spec.name.clone()),
        Change::RemoveNetwork { network_id: id } => {
            ("network.remove", id.to_string(), view.network(id).map(|n| n.spec.name.clone()).unwrap_or_default())
        }
        Change::CreateSecret(new) => ("secret.create", new.id.to_string(), new.name.clone()),
        Change::SetSecretLabels { secret_id: id, .. } => {
            ("secret.update", id.to_string(), view.secret(id).map(|s| s.name.clone()).unwrap_or_default())
        }
        Change::RemoveSecret { secret_id: id } => {
            ("secret.remove", id.to_string(), view.secret(id).map(|s| s.name.clone()).unwrap_or_default())
        }
        Change::CreateConfig(new) => ("config.create", new.id.to_string(), new.name.clone()),
        Change::SetConfigLabels { config_id: id, .. } => {
            ("config.update", id.to_string(), view.config(id).map(|c| c.name.clone()).unwrap_or_default())
        }
        Change::RemoveConfig { config_id: id } => {
            ("config.remove", id.to_string(), view.config(id).map(|c| c.name.clone()).unwrap_or_default())
        }
        // Nobody requests these. A new change that a user can request belongs above.
        _ => plain("other"),
    }
}

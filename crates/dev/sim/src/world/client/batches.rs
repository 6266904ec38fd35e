//! Turns a user's request into the changes that a manager's API would write.

use ipnet::Ipv4Net;
use skep_access::Intent;
use skep_control::{IdSource, membership};
use skep_model::admin::access::{self, Token};
use skep_model::containers::secret::{Secret, SecretBytes};
use skep_model::networking::network::{Network, NetworkSpec};
use skep_model::nodes::cluster::JoinTokens;
use skep_model::nodes::node::{Availability, Node, NodeSpec, NodeState, Role};
use skep_model::resource::Resource;
use skep_model::services::service::{Mode, Service, ServiceSpec, UpdateState, UpdateStatus};
use skep_model::services::task::Placement;
use skep_model::{Labels, Meta, NetworkId, SecretId, ServiceId, Timestamp};
use skep_store::{Batch, Change, ObjectKey, View};

use super::UserRequest;
use crate::dice::Dice;
use crate::node_ids::node_of;
use crate::world::automation::admitted;
use crate::world::invariants::{Evidence, TAG};
use crate::world::storage::most_replicas;

/// Turns a request into a batch as `facade/` does, from a manager's view and guarded by the version in it.
pub(super) fn make(
    requested: &UserRequest,
    number: u64,
    view: &View,
    at: Timestamp,
    ids: &mut Dice,
) -> Option<(Batch, Evidence)> {
    let tag = number.to_string();
    let tagged = |labels: &mut Labels| {
        labels.insert(TAG.into(), tag.clone());
    };
    let update = |name: &str, edit: &dyn Fn(&mut ServiceSpec)| {
        let service = view.find_service(name).ok()?;
        let mut spec = service.spec.clone();
        edit(&mut spec);
        tagged(&mut spec.labels);
        let id = service.id.clone();
        let change = Change::SetServiceSpec { service_id: id.clone(), spec: Box::new(spec) };
        let batch = Batch::new(at, vec![change]).if_version(ObjectKey::Service(id.clone()), service.meta.version);
        Some((batch, Evidence::Service { id, tag: tag.clone() }))
    };
    let update_node = |node: &Node, edit: &dyn Fn(&mut NodeSpec)| {
        let mut spec = node.spec.clone();
        edit(&mut spec);
        tagged(&mut spec.labels);
        let id = node.id.clone();
        let change = Change::SetNodeSpec { node_id: id.clone(), spec };
        let batch = Batch::new(at, vec![change]).if_version(ObjectKey::Node(id.clone()), node.meta.version);
        Some((batch, Evidence::Node { id, tag: tag.clone() }))
    };
    let one = |change: Change, evidence: Evidence| Some((Batch::new(at, vec![change]), evidence));
    match requested {
        UserRequest::Create { spec, .. } => {
            let id = ServiceId::from_bits(ids.next_id());
            let mut spec = (**spec).clone();
            tagged(&mut spec.labels);
            let service = Service::new(id.clone(), spec);
            one(Change::CreateService(Box::new(service)), Evidence::Service { id, tag })
        }
        UserRequest::Scale { name, replicas } => {
            view.find_service(name).ok().filter(|s| matches!(s.spec.mode, Mode::Replicated { .. }))?;
            update(name, &|spec| spec.mode = Mode::Replicated { replicas: most_replicas(spec).min(*replicas) })
        }
        UserRequest::Image { name, image } => update(name, &|spec| {
            // A job gets another job's image.
            let version = image.split_once(':').map_or("", |(_, version)| version);
            let image = if spec.mode.is_job() { format!("job:{version}") } else { image.clone() };
            spec.task.container.image = image;
        }),
        UserRequest::Constrain { name, constraints } => update(name, &|spec| {
            spec.task.placement = Some(Placement { constraints: constraints.clone(), ..Placement::default() });
        }),
        UserRequest::Volume { name, action } => {
            Some((action.admit(view, name, number, at)?, Evidence::Volume { name: name.clone() }))
        }
        UserRequest::Rollback { name } => {
            let service = view.find_service(name).ok().filter(|s| s.previous_spec.is_some())?;
            let status = UpdateStatus {
                state: UpdateState::RollbackStarted,
                started_at: at,
                completed_at: None,
                message: "rollback in progress".into(),
            };
            let id = service.id.clone();
            let change = Change::RollbackService { service_id: id.clone(), status, automatic: false };
            let batch = Batch::new(at, vec![change]).if_version(ObjectKey::Service(id.clone()), service.meta.version);
            Some((batch, Evidence::ServiceTouched { id }))
        }
        UserRequest::Remove { name } => {
            let id = view.find_service(name).ok()?.id.clone();
            one(Change::RemoveService { service_id: id.clone() }, Evidence::ServiceGone { id })
        }
        UserRequest::Network { name } => {
            let id = NetworkId::from_bits(ids.next_id());
            // Small, so that addresses are soon reused.
            let third = name.bytes().last().unwrap_or_default();
            let subnet = Ipv4Net::new([10, 200, third, 0].into(), 28).ok();
            let (driver, attachable) = ("overlay".into(), true);
            let spec = NetworkSpec { name: name.clone(), driver, subnet, attachable, ..NetworkSpec::default() };
            let network = Network::new(id.clone(), spec);
            one(Change::CreateNetwork(Box::new(network)), Evidence::Network { id, there: true })
        }
        UserRequest::RemoveNetwork { name } => {
            let id = view.find_network(name).ok()?.id.clone();
            one(Change::RemoveNetwork { network_id: id.clone() }, Evidence::Network { id, there: false })
        }
        UserRequest::Availability { host, availability } => {
            update_node(node_of(view, *host)?, &|spec| spec.availability = *availability)
        }
        UserRequest::Zone { host, zone } => update_node(node_of(view, *host)?, &|spec| {
            spec.labels.insert("zone".to_owned(), (*zone).to_owned());
        }),
        UserRequest::Role { host, role } => {
            update_node(node_of(view, *host).filter(|n| n.spec.role != *role)?, &|spec| spec.role = *role)
        }
        UserRequest::Join { host, node_id } => {
            let name = host.to_string();
            let node = membership::admit(view, node_id, Role::Worker, Availability::Active, &name, at)?;
            one(node, Evidence::NodeJoined { id: node_id.clone() })
        }
        UserRequest::RemoveFormerNode { node } => {
            let id = view.node(node)?.id.clone();
            one(Change::RemoveNode { node_id: id.clone() }, Evidence::NodeGone { id })
        }
        UserRequest::RemoveNode { host, force } => {
            let node = node_of(view, *host).filter(|n| n.manager.is_none())?;
            let id = (*force || node.status.state != NodeState::Ready).then(|| node.id.clone())?;
            one(Change::RemoveNode { node_id: id.clone() }, Evidence::NodeGone { id })
        }
        UserRequest::Secret { name } => {
            let id = SecretId::from_bits(ids.next_id());
            let data = SecretBytes(tag.into_bytes());
            let secret = Secret {
                id: id.clone(),
                meta: Meta::default(),
                name: name.clone(),
                labels: Labels::new(),
                data,
                templating: None,
                version: None,
            };
            one(Change::CreateSecret(Box::new(secret)), Evidence::Secret { id })
        }
        UserRequest::Rotate => {
            let tokens = JoinTokens { worker: format!("SWMTKN-1-{tag}"), manager: format!("SWMTKN-1-m{tag}") };
            one(Change::SetJoinTokens(tokens.clone()), Evidence::Tokens { tokens })
        }
        UserRequest::Route { name, label, value } => update(name, &|spec| {
            let was_on_ingress = spec.is_on_ingress();
            spec.labels.insert((*label).to_owned(), value.clone());
            spec.task.force_update += u64::from(spec.is_on_ingress() && !was_on_ingress);
        }),
        UserRequest::Label { name, label, value } => update(name, &|spec| {
            spec.labels.remove(*label);
            spec.labels.extend(value.map(|value| ((*label).to_owned(), value.to_owned())));
        }),
        UserRequest::RunNow { name } => {
            // A second request changes nothing, so it would leave no evidence.
            view.timetable(&view.find_service(name).ok()?.id).filter(|timetable| !timetable.is_requested)?;
            Some((admitted(view, &Intent::RunNow { reference: name.clone() }, at)?, Evidence::Automation))
        }
        UserRequest::Promote { name } => {
            Some((admitted(view, &Intent::PromoteCanary { reference: name.clone() }, at)?, Evidence::Automation))
        }
        UserRequest::Token { name } => {
            let token = Token::new(access::Role::Admin, tag.clone(), at, None);
            let stored = view.in_stored_form(Batch::new(at, vec![view.put(Resource::new(name, token))])).ok()?;
            Some((stored, Evidence::ApiToken { digest: tag }))
        }
        // Readers see no difference, so the change of a secret is the evidence.
        UserRequest::Convert => {
            let (mut batch, evidence) =
                make(&UserRequest::Secret { name: format!("migrated{tag}") }, number, view, at, ids)?;
            batch.changes.push(Change::Migrate);
            Some((batch.needing(skep_store::Format::NEWEST), evidence))
        }
        UserRequest::Leave { .. }
        | UserRequest::Place
        | UserRequest::Backups(_)
        | UserRequest::Stack(_)
        | UserRequest::Kubectl(_) => None,
    }
}

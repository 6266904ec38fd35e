//! Gives every new task an address on each of its networks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_model::ServiceId;
use skep_model::networking::network::Network;
use skep_model::services::service::Service;
use skep_model::services::task::{NetworkAttachment, Task, TaskState};
use skep_store::{Change, View};

use super::address::Pools;
use super::{fixed, service};
use crate::faults::Part;
use crate::plan::Plan;

/// Message of a task without addresses (swarmkit's text).
const WAITING: &str = "pending task allocation";

pub(crate) fn tasks(plan: &mut Plan) {
    let pending: Vec<Arc<Task>> =
        plan.view().waiting_tasks().filter(|t| t.status.state == TaskState::New).cloned().collect();
    // Looked up once per service, not once per task.
    let mut known: BTreeMap<ServiceId, Result<Vec<Arc<Network>>, String>> = BTreeMap::new();
    let mut pools = Pools::default();
    for task in pending {
        let Some(service) = plan.view().service(&task.service_id).cloned() else { continue };
        plan.part(Part::Service(service.id.clone()), |plan| {
            let view = plan.view();
            let networks = known.entry(service.id.clone()).or_insert_with(|| networks(view, &service)).clone();
            let task_id = task.id.clone();
            match networks.and_then(|networks| attachments(plan, &task, &networks, &mut pools)) {
                Ok(networks) => plan.push(Change::AllocateTask { task_id, networks }),
                Err(error) if task.status.message == WAITING && task.status.error == error => {}
                Err(error) => plan.push(Change::SetTaskRemark { task_id, message: WAITING.into(), error }),
            }
        });
    }
}

fn networks(view: &View, service: &Service) -> Result<Vec<Arc<Network>>, String> {
    let obstacle = service::obstacle(view, service);
    if !obstacle.is_empty() {
        return Err(obstacle);
    }
    let mut out = service::networks(view, &service.spec)?;
    out.extend(service::ingress(view, &service.spec)?);
    Ok(out)
}

fn attachments(
    plan: &Plan,
    task: &Task,
    networks: &[Arc<Network>],
    pools: &mut Pools,
) -> Result<Vec<NetworkAttachment>, String> {
    let mut out: Vec<NetworkAttachment> = Vec::new();
    // The first of two attachments to a network counts.
    let by_target = BTreeMap::from_iter(task.spec.networks.iter().rev().map(|asked| (asked.target.as_str(), asked)));
    let mut seen = BTreeSet::new();
    for network in networks.iter().filter(|network| seen.insert(&network.id)) {
        let asked = by_target.get(network.id.as_str()).or_else(|| by_target.get(network.spec.name.as_str()));
        out.push(NetworkAttachment {
            network_id: network.id.clone(),
            address: match asked.and_then(|asked| asked.address) {
                Some(address) => fixed::take(plan.view(), network, address)?,
                None => pools.fresh(plan.view(), network)?,
            },
            aliases: asked.map(|asked| asked.aliases.clone()).unwrap_or_default(),
        });
    }
    Ok(out)
}

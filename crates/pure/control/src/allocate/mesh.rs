//! Gives the pods behind a `NodePort` or a `LoadBalancer` an address on the ingress network. Other pods get no such
//! address, because that network is small. A pod keeps its address until it ends.

use skep_model::ServiceId;
use skep_model::kubernetes::services::ClusterService;
use skep_model::services::task::NetworkAttachment;
use skep_store::Change;

use super::service;
use crate::dirty::Dirty;
use crate::plan::Plan;
use crate::pod_network::Listed;

pub(crate) fn published_pods(plan: &mut Plan, dirty: &Dirty) {
    let view = plan.view().clone();
    let published = view.all::<ClusterService>().filter(|stored| stored.spec.is_published());
    let published = Vec::from_iter(published.filter_map(|stored| Some((stored.name.split_once('/')?.0, stored))));
    let Some(ingress) = view.ingress_network().filter(|_| !published.is_empty()) else { return };
    let listed = Listed::of(&view);
    let is_marked = |id: &&ServiceId| dirty.resources || dirty.has_service(id);
    let tasks = view.services_with_tasks().filter(is_marked).flat_map(|id| view.tasks_of_service(id));
    for task in tasks.filter(|task| task.is_live() && !task.networks.is_empty() && !task.joins(&ingress.id)) {
        let Some(identity) = task.identity() else { continue };
        let mut candidates = published.iter().filter(|(namespace, _)| *namespace == identity.namespace);
        let labels = view.pod_labels(task);
        if candidates
            .any(|(_, service)| service.spec.selects(&labels) || listed.names(service.name, service.spec, &task.id))
        {
            // An event of the Service tells of a pod that gets none.
            let Ok(address) = service::fresh(plan.view(), ingress) else { return };
            let attachment = NetworkAttachment { network_id: ingress.id.clone(), address, aliases: Vec::new() };
            plan.push(Change::AttachTask { task_id: task.id.clone(), attachment });
        }
    }
}

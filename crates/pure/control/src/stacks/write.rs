//! Updates one service to its new spec in a deploy. Obsolete services that still hold this service's ports or data are
//! removed first.

use std::collections::BTreeSet;

use skep_model::deploys::stack::Content;
use skep_model::services::service::{Protocol, Service, ServiceSpec};
use skep_model::services::storage::holds_data;
use skep_model::services::task::{ContainerSpec, TaskSpec};
use skep_model::{STACK_LABEL, ServiceId};
use skep_store::{Change, Refused, View};

use super::lookup::{is_migrating, service_of};
use crate::ctx::IdSource;
use crate::plan::Plan;

/// Plans the next change towards `spec`, which is one of `content`. It may take several decisions.
///
/// # Errors
///
/// The store refuses the spec, for instance because a secret was removed after the revision was made.
pub(super) fn converge(
    plan: &mut Plan,
    stack: &str,
    content: &Content,
    spec: &ServiceSpec,
    ids: &mut dyn IdSource,
) -> Result<(), Refused> {
    let view = plan.view().clone();
    let live = service_of(&view, stack, &spec.name);
    if live.is_some_and(|live| is_migrating(&view, live)) {
        return Ok(());
    }
    if let Some(live) =
        live.filter(|live| std::mem::discriminant(&live.spec.mode) != std::mem::discriminant(&spec.mode))
    {
        return plan.try_push(Change::RemoveService { service_id: live.id.clone() });
    }
    if !clear_the_way(plan, &view, stack, content, spec, live.is_none()) {
        return Ok(());
    }
    let change = match live {
        Some(live) => Change::SetServiceSpec { service_id: live.id.clone(), spec: Box::new(spec.clone()) },
        None => Change::CreateService(Box::new(Service::new(ServiceId::from_bits(ids.next_id()), spec.clone()))),
    };
    match plan.try_push(change) {
        Err(Refused::PortInUse(_)) if release_ports(plan, &view, stack, content, spec) => Ok(()),
        result => result,
    }
}

/// Removes the services that `content` lacks and that have a port or the data of `spec`: a renamed service. Returns
/// false while a task of a removed service may still write to the data.
fn clear_the_way(
    plan: &mut Plan,
    view: &View,
    stack: &str,
    content: &Content,
    spec: &ServiceSpec,
    is_new: bool,
) -> bool {
    let (ports, data) = (published(spec), if is_new { written(&spec.task) } else { BTreeSet::new() });
    if ports.is_empty() && data.is_empty() {
        return true;
    }
    let mut is_clear = true;
    for service in view.services_of(stack).filter(|service| !content.services.contains_key(&service.spec.name)) {
        if !published(&service.spec).is_disjoint(&ports) || !written(&service.spec.task).is_disjoint(&data) {
            is_clear = false;
            if !is_migrating(view, service) {
                plan.remove_if_possible(Change::RemoveService { service_id: service.id.clone() });
            }
        }
    }
    let removed = view.services_with_tasks().filter(|id| view.service(id).is_none());
    let mut ending = removed.flat_map(|id| view.tasks_of_service(id));
    is_clear
        && !ending.any(|task| {
            let is_of_stack = task.service_labels.get(STACK_LABEL).is_some_and(|name| name == stack);
            let may_write = task.may_be_running() && !view.is_lost(task);
            is_of_stack && may_write && !written(&task.spec).is_disjoint(&data)
        })
}

/// Takes the ports of `spec` from the stack's services that give them up in `content`, so that two services can swap
/// ports. Returns whether one of them had such a port.
fn release_ports(plan: &mut Plan, view: &View, stack: &str, content: &Content, spec: &ServiceSpec) -> bool {
    let wanted = published(spec);
    let mut is_awaited = false;
    for service in view.services_of(stack).filter(|service| service.spec.name != spec.name) {
        let Some(next) = content.services.get(&service.spec.name) else { continue };
        let given_up = &wanted - &published(&next.spec);
        let allocated = service.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        if !published(&service.spec).is_disjoint(&given_up) && !service.spec.mode.is_job() {
            let mut without = service.spec.clone();
            for endpoint in without.endpoint.iter_mut() {
                endpoint.ports.retain(|port| !given_up.contains(&(port.protocol, port.published_port)));
            }
            let change = Change::SetServiceSpec { service_id: service.id.clone(), spec: Box::new(without) };
            // After a refusal the port stays taken, which fails the deploy with that reason.
            is_awaited |= plan.try_push(change).is_ok();
        } else if service.endpoint.as_ref().map(|endpoint| &endpoint.spec) != service.spec.endpoint.as_ref() {
            // The allocator frees the port in the next decision.
            is_awaited |= allocated.into_iter().any(|port| given_up.contains(&(port.protocol, port.published_port)));
        }
    }
    is_awaited
}

fn published(spec: &ServiceSpec) -> BTreeSet<(Protocol, u16)> {
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    ports.filter(|port| port.published_port != 0).map(|port| (port.protocol, port.published_port)).collect()
}

/// Returns the named volumes and the data folders that a task may write to.
pub(super) fn written(template: &TaskSpec) -> BTreeSet<&str> {
    template.containers().flat_map(written_by_container).collect()
}

pub(super) fn written_by_container(container: &ContainerSpec) -> BTreeSet<&str> {
    let writable = container.mounts.iter().filter(|mount| !mount.read_only && !mount.source.is_empty());
    writable.filter(|mount| holds_data(mount)).map(|mount| mount.source.as_str()).collect()
}

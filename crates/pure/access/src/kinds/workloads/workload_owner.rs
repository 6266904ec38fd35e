//! Keeps Docker's clients from changing a service that a Kubernetes object owns. They may only scale and restart it.

use std::mem::discriminant;

use skep_model::admin::settings::KUBERNETES_ENABLED;
use skep_model::containers::reference::Reference;
use skep_model::kubernetes::{ObjectName, POD_NETWORK};
use skep_model::services::extras::carry_over;
use skep_model::services::service::{Service, ServiceSpec};
use skep_store::{Change, ObjectKey, View};

use super::{automation, services};
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::intent::Intent;
use crate::request::Request;

const SCALABLE: [&str; 4] = ["deployments", "replicasets", "replicationcontrollers", "statefulsets"];

/// Returns `None` if the intent concerns no workload.
pub(crate) fn intercept(request: &Request<'_>, intent: &Intent) -> Result<Option<Admitted>> {
    let view = request.view;
    let check_stack = |stack: &str| view.services_of(stack).try_for_each(|service| check_unowned(service));
    match intent {
        Intent::UpdateService { reference, version, spec, .. } => {
            let workload = view.find_service(reference).ok().filter(|service| service.spec.workload.is_some());
            return workload.map(|service| scale_or_restart(request, service, *version, spec)).transpose();
        }
        Intent::RollBackService { reference, .. } | Intent::RemoveService { reference } => {
            view.find_service(reference).map_or(Ok(()), |service| check_unowned(service))?;
        }
        Intent::InstallImage { service_id } => {
            view.service(service_id).map_or(Ok(()), |service| check_unowned(service))?
        }
        Intent::Deploy(deployment) => check_stack(&deployment.requested.name)?,
        Intent::RemoveStack { name } => check_stack(name)?,
        Intent::RemoveNetwork { reference } => check_network(view, reference)?,
        _ => {}
    }
    Ok(None)
}

fn check_unowned(service: &Service) -> Result<()> {
    let Some(workload) = &service.spec.workload else { return Ok(()) };
    let ObjectName { resource, namespace, name } = &workload.object;
    Err(Denied::precondition(format!(
        "service {} belongs to {resource}/{name} in the Kubernetes namespace {namespace}: change it with kubectl",
        service.spec.name
    )))
}

fn check_network(view: &View, reference: &str) -> Result<()> {
    let is_of_pods = view.find_network(reference).is_ok_and(|network| network.spec.name == POD_NETWORK);
    if is_of_pods && view.settings().is_on(KUBERNETES_ENABLED) {
        let key = KUBERNETES_ENABLED.key;
        return Err(Denied::precondition(format!("network {POD_NETWORK} is in use while the setting {key} is on")));
    }
    Ok(())
}

fn scale_or_restart(request: &Request<'_>, service: &Service, version: u64, sent: &ServiceSpec) -> Result<Admitted> {
    let (view, present) = (request.view, &service.spec);
    request.authorize(|operator| operator.owns(&present.labels))?;
    let mut sent = sent.clone();
    automation::keep_mode(view, &mut sent, service);
    carry_over(&mut sent, present, &|_| None);

    let mut spec = present.clone();
    let resource = present.workload.as_ref().map_or("", |workload| workload.object.resource.as_str());
    let is_scalable = SCALABLE.contains(&resource);
    if is_scalable && discriminant(&sent.mode) == discriminant(&present.mode) {
        spec.mode = sent.mode;
    }
    if is_scalable || resource == "daemonsets" {
        spec.task.force_update = sent.task.force_update;
    }
    if as_docker_knows(&sent) != as_docker_knows(&spec) {
        check_unowned(service)?;
    }
    if spec == *present {
        // A write would run a job again.
        return Ok(request.admit(Vec::new()));
    }
    request.authorize(|operator| operator.may_run(&spec, Some(present)))?;
    services::check(view, &spec)?;
    let change = Change::SetServiceSpec { service_id: service.id.clone(), spec: Box::new(spec) };
    request.admit_update(ObjectKey::Service(service.id.clone()), version, vec![change])
}

/// Leaves out what Docker's API lacks, and the order, spellings and empty parts that the docker CLI changes by itself.
fn as_docker_knows(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = ServiceSpec { workload: None, ..spec.clone() };
    spec.endpoint.get_or_insert_default().ports.sort_by_key(|port| (port.published_port, port.protocol));
    spec.task.pod = None;
    spec.task.resources.get_or_insert_default().limits.get_or_insert_default();
    spec.task.resources.get_or_insert_default().reservations.get_or_insert_default();
    spec.task.placement.get_or_insert_default();
    let container = &mut spec.task.container;
    container.pull_auth = None;
    container.isolation.clear();
    container.dns.get_or_insert_default();
    container.env.sort();
    if let Ok(image) = container.image.parse::<Reference>() {
        container.image = Reference { tag: image.tag_or_latest().map(str::to_owned), ..image }.familiar();
    }
    for bind in container.mounts.iter_mut().map(|mount| mount.bind.get_or_insert_default()) {
        if bind.propagation == "rprivate" {
            bind.propagation.clear();
        }
    }
    container.mounts.sort_by(|a, b| a.target.cmp(&b.target));
    spec
}

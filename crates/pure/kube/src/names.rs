//! Maps names between the two APIs: a Kubernetes workload to its Docker service, a task to its pod, and back.

use std::sync::Arc;

use sha2::{Digest, Sha256};
use skep_model::STACK_LABEL;
use skep_model::deploys::automation::cron;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::pod_identity::PodNaming;
use skep_model::services::service::{Mode, Service};
use skep_model::services::task::{Task, TaskState};
use skep_store::View;

use crate::{meta, namespaces};

const MAX_SERVICE_NAME: usize = 63;

/// `shop_web` for a Deployment. Other kinds add a word, so that two objects of one name get two services.
pub fn service_name(object: &ObjectName) -> String {
    let suffix = match object.resource.as_str() {
        "statefulsets" => "_sts",
        "daemonsets" => "_ds",
        "replicasets" => "_rs",
        "replicationcontrollers" => "_rc",
        "jobs" => "_job",
        "cronjobs" => "_cron",
        "pods" => "_pod",
        _ => "",
    };
    let name = format!("{}_{}{suffix}", object.namespace, object.name);
    if name.len() <= MAX_SERVICE_NAME && !name.contains('.') {
        return name;
    }
    format!("{:.52}_{}", name.replace('.', "-"), short_hash(&name))
}

/// Ten hexadecimal digits.
pub(crate) fn short_hash(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..5])
}

/// The service that a stored workload was compiled to.
pub fn service_of<'a>(view: &'a View, object: &ObjectName) -> Option<&'a Arc<Service>> {
    let service = view.find_service(&service_name(object)).ok()?;
    (service.spec.workload.as_ref()?.object == *object).then_some(service)
}

/// The object that owns a service, or that a Docker service shows as.
pub fn workload_of(service: &Service) -> ObjectName {
    let spec = &service.spec;
    if let Some(workload) = &spec.workload {
        return workload.object.clone();
    }
    let resource = match spec.mode {
        _ if spec.labels.contains_key(cron::LABEL) => "cronjobs",
        Mode::Replicated { .. } => "deployments",
        Mode::Global => "daemonsets",
        Mode::ReplicatedJob { .. } | Mode::GlobalJob => "jobs",
    };
    let namespace = namespaces::of_stack(spec.labels.get(STACK_LABEL).map(String::as_str));
    ObjectName::new(resource, &namespace, &dns_name(spec.short_name()))
}

pub(crate) fn dns_name(name: &str) -> String {
    name.to_lowercase().replace('_', "-")
}

/// Returns the namespace and the name of a task's pod, or `None` if the task is not shown.
pub fn pod_of(view: &View, task: &Task) -> Option<(String, String)> {
    if !is_shown(view, task) {
        return None;
    }
    if let Some(identity) = task.identity() {
        return Some((identity.namespace.clone(), task.pod_name()?));
    }
    let ObjectName { namespace, name, .. } = workload_of(view.service(&task.service_id)?);
    Some((namespace, format!("{name}-{:.10}", task.id.as_str())))
}

pub(crate) fn is_shown(view: &View, task: &Task) -> bool {
    is_present(view, task) || view.has_finalizer(task)
}

/// A pod exists from the time at which it may start until it has been stopped. A job's pod stays after its own end.
pub(crate) fn is_present(view: &View, task: &Task) -> bool {
    let state = task.status.state;
    let service = view.service(&task.service_id);
    let is_own_pod = task.identity().is_some_and(|identity| matches!(identity.naming, PodNaming::Fixed(_)));
    match task.desired_state {
        TaskState::Ready => task.identity().is_none(),
        _ if task.is_wanted() => true,
        // A pod that is deleted by force is gone at once.
        TaskState::Remove if service.is_some() && task.identity().is_some() => false,
        TaskState::Shutdown if task.job_iteration.is_some() && state.is_terminal() => {
            is_own_pod || !matches!(state, TaskState::Shutdown | TaskState::Orphaned)
        }
        _ if task.has_fixed_pod_name() => task.may_be_running() && !is_superseded(view, task),
        _ => !state.is_terminal(),
    }
}

/// Whether another task shows under the name of this one, which should stop: the successor that may start, or else the
/// oldest of those that stop.
fn is_superseded(view: &View, task: &Task) -> bool {
    let service = view.find_service(&task.service_name).map_or(&task.service_id, |service| &service.id);
    let is_older = |other: &Task| (other.meta.created_at, &other.id) < (task.meta.created_at, &task.id);
    view.tasks_of_service(service).filter(|other| other.slot == task.slot).any(|other| match other.desired_state {
        TaskState::Running | TaskState::Complete => true,
        TaskState::Shutdown => other.may_be_running() && is_older(other),
        _ => false,
    })
}

pub fn find_task<'a>(view: &'a View, namespace: &str, pod: &str) -> Option<&'a Arc<Task>> {
    let suffix = pod.rsplit('-').next()?;
    let may_be_it = |task: &&Arc<Task>| match task.identity().map(|identity| &identity.naming) {
        Some(PodNaming::Fixed(prefix) | PodNaming::Ordinal { prefix, .. }) => pod.starts_with(prefix),
        Some(PodNaming::Random { .. }) | None => task.id.as_str().starts_with(suffix),
    };
    let is_it = |task: &&Arc<Task>| pod_of(view, task).is_some_and(|found| found.0 == namespace && found.1 == pod);
    view.find_task(suffix).ok().filter(is_it).or_else(|| view.tasks().filter(may_be_it).find(is_it))
}

/// A pod that a user made has the uid of its document, also after that is deleted.
pub fn pod_uid(_view: &View, task: &Task) -> String {
    let own = task.spec.setup().and_then(|setup| setup.uid.clone());
    own.unwrap_or_else(|| meta::uid(task.id.as_str()))
}

/// In the order of `TaskSpec::containers`, so the main one comes first.
pub fn container_names(task: &Task) -> Vec<String> {
    if task.spec.pod.is_some() {
        return task.spec.lifecycles().map(|lifecycle| dns_name(&lifecycle.name)).collect();
    }
    let stack = task.service_labels.get(STACK_LABEL);
    let short = stack.and_then(|stack| task.service_name.strip_prefix(stack)?.strip_prefix('_'));
    vec![dns_name(short.unwrap_or(&task.service_name))]
}

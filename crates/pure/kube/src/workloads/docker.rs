//! Shows the services that were created through Docker's API as Kubernetes workloads, so that kubectl can list, scale
//! and restart them. Of each container, only the image and the command are shown.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};
use skep_access::{Intent, RegistryAuthFrom};
use skep_control::census::desired_nodes;
use skep_kubeapi::{Status, catalog, defaults};
use skep_model::ServiceId;
use skep_model::deploys::automation::cron::{Cron, Overlap};
use skep_model::kubernetes::ObjectName;
use skep_model::services::lifecycle::ContainerRole;
use skep_model::services::service::{Mode, Service, UpdateOrder};
use skep_model::services::task::{Task, TaskSpec};
use skep_store::View;

use super::pod_counts::{PodCounts, StatusOf};
use super::service;
use crate::kind::Scope;
use crate::write::Write;
use crate::{meta, names};

/// The label by which such a workload selects its pods. Its value is the service's name.
const SERVICE_LABEL: &str = "skep.service";
const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";

/// The name of each Docker service as an object. Where that is taken, the beginning of its id is added.
struct ShownNames(BTreeMap<ServiceId, ObjectName>);

impl ShownNames {
    fn of(view: &View) -> Self {
        let mut services = Vec::from_iter(view.services().filter(|service| service.spec.workload.is_none()));
        services.sort_by_key(|service| service.meta.created_at);
        let mut taken = BTreeSet::new();
        let named = services.into_iter().map(|service| {
            let mut object = names::workload_of(service);
            if view.document(&object).is_some() || !taken.insert(object.clone()) {
                object.name = format!("{}-{:.8}", object.name, service.id.as_str());
            }
            (service.id.clone(), object)
        });
        Self(named.collect())
    }
}

pub(super) fn find<'a>(view: &'a View, name: &ObjectName) -> Option<&'a Arc<Service>> {
    view.service(view.derived(ShownNames::of).0.iter().find(|(_, shown)| *shown == name)?.0)
}

pub(super) fn list(view: &View, plural: &str, scope: Scope<'_>, status_of: StatusOf) -> Vec<Value> {
    let shown = view.derived(ShownNames::of);
    let wanted = shown.0.iter().filter(|(_, name)| name.resource == plural && scope.has(&name.namespace, &name.name));
    let objects = wanted.filter_map(|(id, name)| {
        let service = view.service(id)?;
        let tally = PodCounts::of(view, service);
        let mut object = begin(name, service, tally.index());
        object["metadata"]["generation"] = service.spec_version.into();
        object["metadata"]["labels"] = json!({SERVICE_LABEL: service.spec.name});
        object["spec"] = spec(view, service, plural);
        defaults::apply(catalog::by_plural(plural)?, &mut object);
        object["status"] = status_of(&tally, &object);
        Some(object)
    });
    objects.collect()
}

fn begin(name: &ObjectName, service: &Service, index: u64) -> Value {
    meta::derived(&name.resource, &name.namespace, &name.name, service.id.as_str(), service.meta.created_at, index)
}

fn spec(view: &View, service: &Service, plural: &str) -> Value {
    let template = template(view, service, &service.spec.task);
    if let Some(cron) = view.policy::<Cron>(&service.spec).filter(|_| plural == "cronjobs") {
        return json!({
            "suspend": cron.schedule.is_none(),
            "schedule": cron.schedule.map_or_else(|| "off".to_owned(), |schedule| schedule.to_string()),
            "concurrencyPolicy": if cron.overlap == Overlap::Replace { "Replace" } else { "Forbid" },
            "jobTemplate": {"spec": {"template": template}},
        });
    }
    let mut spec = match view.awaited_mode(service) {
        Mode::Replicated { replicas } => {
            let update = service.spec.update.unwrap_or_default();
            let width = if update.parallelism == 0 { json!("100%") } else { int32(update.parallelism) };
            let limits = match update.order {
                UpdateOrder::StartFirst => json!({"maxSurge": width, "maxUnavailable": 0}),
                UpdateOrder::StopFirst => json!({"maxSurge": 0, "maxUnavailable": width}),
            };
            json!({"replicas": int32(replicas), "strategy": {"type": "RollingUpdate", "rollingUpdate": limits}})
        }
        Mode::Global => json!({}),
        Mode::ReplicatedJob { max_concurrent, total_completions } => {
            json!({"parallelism": int32(max_concurrent), "completions": int32(total_completions)})
        }
        Mode::GlobalJob => {
            let tasks = view.tasks_of_service(&service.id).filter(|task| task.job_iteration == service.job_iteration());
            let mut nodes = desired_nodes(view, service);
            nodes.extend(
                tasks.filter(|task| task.status.state.ended_by_itself()).filter_map(|task| task.node_id.as_ref()),
            );
            let nodes = nodes.len();
            json!({"parallelism": nodes, "completions": nodes})
        }
    };
    spec["selector"] = json!({"matchLabels": template["metadata"]["labels"]});
    spec["template"] = template;
    spec
}

/// Docker's counts have 64 bits. A client would fail to read the whole list.
fn int32(count: u64) -> Value {
    i32::try_from(count).unwrap_or(i32::MAX).into()
}

fn template(view: &View, service: &Service, task: &TaskSpec) -> Value {
    let (mut containers, mut init_containers) = (Vec::new(), Vec::new());
    let mut lifecycles = task.lifecycles();
    for container in task.containers() {
        let lifecycle = lifecycles.next();
        let name = names::dns_name(lifecycle.map_or(service.spec.short_name(), |lifecycle| &lifecycle.name));
        let mut shown = json!({"name": name, "image": container.image});
        for (key, words) in [("command", &container.command), ("args", &container.args)] {
            if !words.is_empty() {
                shown[key] = json!(words);
            }
        }
        let is_init = lifecycle.is_some_and(|lifecycle| lifecycle.role == ContainerRole::Init);
        if is_init { init_containers.push(shown) } else { containers.push(shown) }
    }
    let is_job = service.spec.mode.is_job() || view.is_scheduled(&service.spec);
    let mut spec = json!({"containers": containers, "restartPolicy": if is_job { "Never" } else { "Always" }});
    if !init_containers.is_empty() {
        spec["initContainers"] = init_containers.into();
    }
    json!({"metadata": {"labels": {SERVICE_LABEL: service.spec.name}}, "spec": spec})
}

/// The template of a task's pod, with its owner.
pub(super) fn template_of(view: &View, task: &Task) -> Option<Value> {
    let service = view.service(&task.service_id)?;
    let owner = begin(view.derived(ShownNames::of).0.get(&service.id)?, service, 0);
    Some(service::owned_template(&template(view, service, &task.spec), &owner))
}

/// Carries out `kubectl scale` and `kubectl rollout restart` as Docker's update, so that Docker's roles apply.
pub(super) fn edit(write: &mut Write<'_>, object: &Value, old: &Value) -> Result<(), Status> {
    let service = find(write.view, &write.name).ok_or_else(|| refusal(write))?;
    let mut spec = service.spec.clone();
    let mut allowed = old.clone();
    if object["spec"]["replicas"] != old["spec"]["replicas"] {
        allowed["spec"]["replicas"] = object["spec"]["replicas"].clone();
        spec.mode = service::replicated(write, object)?;
    }
    if let Some(time) = object["spec"]["template"]["metadata"]["annotations"].get(RESTARTED_AT) {
        allowed["spec"]["template"]["metadata"]["annotations"][RESTARTED_AT] = time.clone();
        spec.task.force_update = spec.task.force_update.wrapping_add(1);
    }
    if *object != allowed {
        return Err(refusal(write));
    }
    // Admission control expects a spec as Docker's API shows it.
    spec.task = spec.task_as_sent().into_owned();
    spec.task.container.pull_auth = None;
    spec.followed_images.clear();
    write.intent(Intent::UpdateService {
        reference: service.id.to_string(),
        version: service.meta.version,
        spec: Box::new(spec),
        credentials: RegistryAuthFrom::Spec,
        pin_image: false,
    });
    Ok(())
}

/// Names the owner of the write's derived workload.
pub(super) fn refusal(write: &Write<'_>) -> Status {
    match find(write.view, &write.name) {
        Some(service) => belongs_to(write, &service.spec.name),
        None => write.forbidden("it is a run of a CronJob: change that"),
    }
}

pub(super) fn belongs_to(write: &Write<'_>, service: &str) -> Status {
    write.forbidden(format!(
        "it belongs to the Docker service {service}: change it with `docker service`, or in its stack's file"
    ))
}

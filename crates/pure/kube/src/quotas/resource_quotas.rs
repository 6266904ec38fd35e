//! Kubernetes `ResourceQuotas`. A quota adds up what the objects of a namespace ask for, and refuses a write that would
//! exceed the quota.
//!
//! The swarm's leader also adds pods without an API request, for `CronJobs` and autoscalers. So each quota is compiled
//! to a [`PodQuota`], which the leader checks before it adds such pods.

use serde_json::{Value, json};
use skep_control::census::is_released;
use skep_kubeapi::{Status, catalog, quantity};
use skep_model::deploys::automation::scale::Scale;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::workload::{PodMeasure, PodQuota};
use skep_model::services::service::ServiceSpec;
use skep_store::View;

use super::limit_ranges::{RANGES, with_defaults};
use super::pod_specs::{self, POD_SPECS};
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind};
use crate::write::Write;
use crate::{custom, documents, names};

const QUOTAS: &str = "resourcequotas";
const CLAIMS: &str = "persistentvolumeclaims";
/// Amounts are counted in thousandths.
const ONE: i64 = 1000;

pub(crate) struct ResourceQuotas;

/// The quantity that a key of `spec.hard` limits.
enum Measure<'a> {
    Pods,
    /// `requests` or `limits`, and the resource.
    Amount(&'a str, &'a str),
    Storage,
    LoadBalancers,
    NodePorts,
    Objects(&'a str),
}

impl<'a> Measure<'a> {
    fn parse(key: &'a str) -> Option<Self> {
        Some(match (key, key.split_once('.')) {
            ("pods" | "count/pods", _) => Self::Pods,
            ("cpu" | "memory" | "ephemeral-storage", _) => Self::Amount("requests", key),
            ("requests.storage", _) => Self::Storage,
            ("services.loadbalancers", _) => Self::LoadBalancers,
            ("services.nodeports", _) => Self::NodePorts,
            (_, Some((list @ ("requests" | "limits"), name))) => Self::Amount(list, name),
            _ => match key.strip_prefix("count/") {
                Some(kind) => Self::Objects(custom::built_in(kind).map_or(kind, |resource| resource.stored_as())),
                None => Self::Objects(catalog::find("", "v1", key)?.plural),
            },
        })
    }

    /// Returns the limit in the leader's terms, if it knows this measure.
    fn for_leader(&self, hard: &Value) -> Option<(PodMeasure, u64)> {
        let (measure, limit) = match self {
            Self::Pods => (PodMeasure::Pods, quantity::units(hard)),
            Self::Amount("requests", "cpu") => (PodMeasure::RequestedMilliCpus, quantity::millis(hard)),
            Self::Amount("requests", "memory") => (PodMeasure::RequestedBytes, quantity::units(hard)),
            Self::Amount("limits", "cpu") => (PodMeasure::LimitOfMilliCpus, quantity::millis(hard)),
            Self::Amount("limits", "memory") => (PodMeasure::LimitOfBytes, quantity::units(hard)),
            _ => return None,
        };
        Some((measure, u64::try_from(limit?).unwrap_or(0)))
    }

    fn depends_on(&self, plural: &str) -> bool {
        match self {
            Self::Pods | Self::Amount(..) => pod_specs::pointer(plural).is_some(),
            Self::Storage => plural == CLAIMS,
            Self::LoadBalancers | Self::NodePorts => plural == "services",
            Self::Objects(counted) => plural == *counted,
        }
    }

    /// Measures the View, or the namespace as `write` leaves it.
    fn used(&self, view: &View, namespace: &str, write: Option<&Write<'_>>) -> i64 {
        let list = &|plural: &str| match write {
            Some(write) => write.documents(plural, Some(namespace)),
            None => documents::list(view, plural, Some(namespace)),
        };
        // Only the service has the defaults that the pods really got, and the bounds of an autoscaler.
        let compiled = |object: ObjectName| {
            let written = write.and_then(|write| write.compiled(&names::service_name(&object)));
            written.or_else(|| Some(&names::service_of(view, &object)?.spec))
        };
        let template = |spec: &ServiceSpec| spec.task.pod.as_ref()?.identity.as_ref()?.template.parse::<Value>().ok();
        let sum = |plural: &str, of: &dyn Fn(&Value) -> i64| list(plural).iter().map(of).fold(0, i64::saturating_add);
        let of_pods = |of_one: &dyn Fn(&Value) -> i64| {
            let sums = POD_SPECS.iter().map(|(plural, _)| {
                sum(plural, &|object| {
                    let spec = compiled(ObjectName::new(plural, namespace, object.name()));
                    let pod = spec.and_then(template).unwrap_or_default();
                    let least = spec.and_then(|spec| view.policy::<Scale>(spec)).map_or(0, |scale| scale.min as i64);
                    of_one(&pod["spec"]).saturating_mul(wanted_pods(view, plural, object).max(least))
                })
            });
            sums.chain(strays(view, namespace, list).iter().map(|template| of_one(&template["spec"])))
                .fold(0, i64::saturating_add)
        };
        match self {
            Self::Pods => of_pods(&|_| ONE),
            Self::Amount(side, name) => of_pods(&|pod| pod_specs::of_pod(pod, side, name).unwrap_or(0)),
            Self::Storage => {
                sum(CLAIMS, &|claim| pod_specs::amount(&claim["spec"], "requests", "storage").unwrap_or(0))
            }
            Self::LoadBalancers => {
                sum("services", &|service| ONE * i64::from(service["spec"]["type"] == "LoadBalancer"))
            }
            Self::NodePorts => sum("services", &|service| {
                service["spec"]["ports"].items().iter().filter(|port| port["nodePort"].is_number()).map(|_| ONE).sum()
            }),
            Self::Objects(plural) => sum(plural, &|_| ONE),
        }
    }
}

/// The templates of the pods that no object counts, because they have left their workload or outlived it.
fn strays(view: &View, namespace: &str, list: &dyn Fn(&str) -> Vec<Value>) -> Vec<Value> {
    let mut templates = Vec::new();
    for service in view.services_of(namespace) {
        let owner = names::workload_of(service);
        let is_orphaned =
            service.orphans().is_some() && list(&owner.resource).iter().all(|object| object.name() != owner.name);
        let tasks = view
            .tasks_of_service(&service.id)
            .filter(|task| task.is_live() && (is_orphaned || is_released(view, task)));
        templates.extend(tasks.filter_map(|task| task.identity()?.template.parse::<Value>().ok()));
    }
    templates
}

/// The pods that an object asks for now, without those of a surge.
fn wanted_pods(view: &View, plural: &str, object: &Value) -> i64 {
    let spec = &object["spec"];
    let service = names::service_of(view, &ObjectName::new(plural, object.namespace(), object.name()));
    let has_ended = || {
        let service = service?;
        let mut tasks = view.tasks_of_service(&service.id);
        let has_run =
            plural == "pods" && service.spec.mode.is_job() && tasks.any(|task| task.status.state.is_terminal());
        Some(has_run || view.workload_progress(&service.id)?.jobs.first()?.ended_at.is_some())
    };
    match plural {
        "pods" | "jobs" if has_ended() == Some(true) => 0,
        "jobs" => spec["parallelism"].as_i64().unwrap_or(1),
        "cronjobs" => {
            service.map_or(0, |service| view.tasks_of_service(&service.id).filter(|task| task.is_live()).count() as i64)
        }
        "daemonsets" => view.nodes_len() as i64,
        _ => {
            let autoscaled = service.and_then(|service| i64::try_from(view.scaled_count(service)?).ok());
            spec["replicas"].as_i64().max(autoscaled).unwrap_or(1)
        }
    }
}

fn shown(millis: i64) -> String {
    let units = [("Gi", ONE << 30), ("Mi", ONE << 20), ("", ONE)];
    let fitting = units.into_iter().find(|(suffix, size)| millis % size == 0 && (millis > 0 || suffix.is_empty()));
    fitting.map_or_else(|| format!("{millis}m"), |(suffix, size)| format!("{}{suffix}", millis / size))
}

/// Refuses a complete write that takes a namespace further beyond a quota.
pub(crate) fn check(write: &Write<'_>) -> Result<(), Status> {
    let (view, namespace) = (write.view, Some(write.name.namespace.as_str()));
    let written = || write.objects.iter().filter_map(|(name, object)| Some((name, object.as_ref()?)));
    for quota in documents::list(view, QUOTAS, namespace) {
        let title = quota.name();
        for (key, hard) in quota["spec"]["hard"].text_map() {
            let Some(measure) =
                Measure::parse(&key).filter(|measure| written().any(|(name, _)| measure.depends_on(&name.resource)))
            else {
                continue;
            };
            if let Measure::Amount(side, resource) = measure
                && written().filter_map(|(name, object)| new_pod_spec(view, name, object)).any(|pod| {
                    pod_specs::of_pod(&with_defaults(&write.documents(RANGES, namespace), pod), side, resource)
                        .is_none()
                })
            {
                return Err(write.forbidden(format!("failed quota: {title}: must specify {key} for every container")));
            }
            let before = measure.used(view, &write.name.namespace, None);
            let after = measure.used(view, &write.name.namespace, Some(write));
            if after > before.max(quantity::millis(&hard.as_str().into()).unwrap_or(i64::MAX)) {
                let [more, used] = [after - before, before].map(shown);
                return Err(write.forbidden(format!(
                    "exceeded quota: {title}, requested: {key}={more}, used: {key}={used}, limited: {key}={hard}"
                )));
            }
        }
    }
    Ok(())
}

fn new_pod_spec<'a>(view: &View, name: &ObjectName, object: &'a Value) -> Option<&'a Value> {
    let spec_at = pod_specs::pointer(&name.resource)?;
    let old = documents::get(view, &name.resource, &name.namespace, &name.name);
    object
        .pointer(spec_at)
        .filter(|pod| old.is_none_or(|old| name.resource != "pods" && old.pointer(spec_at) != Some(pod)))
}

fn usage_cell(quota: &Value, of_limits: bool) -> Value {
    let hard =
        quota["status"]["hard"].text_map().into_iter().filter(|(key, _)| key.starts_with("limits.") == of_limits);
    Vec::from_iter(hard.map(|(key, most)| format!("{key}: {}/{most}", quota["status"]["used"][&key].text())))
        .join(", ")
        .into()
}

impl Kind for ResourceQuotas {
    fn resource(&self) -> &'static str {
        QUOTAS
    }

    fn fields(&self) -> Fields {
        &[
            ("spec.hard", Use::Done),
            ("spec.scopes spec.scopeSelector", Use::Refused("a quota counts all pods of its namespace")),
        ]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        let mut limits = Vec::new();
        for (key, hard) in object["spec"]["hard"].as_object().into_iter().flatten() {
            let Some(measure) = Measure::parse(key) else {
                let why = "skep does not count this: use requests.NAME, limits.NAME or count/KIND";
                return Err(write.invalid(format!("spec.hard[{key}]"), why));
            };
            match measure.for_leader(hard) {
                Some(limit) => limits.push(limit),
                None if measure.depends_on("pods") => {
                    write.warn(format!("{key} does not hold back CronJobs and autoscalers: pods, cpu and memory do"))
                }
                None => {}
            }
        }
        write.put(&write.name.to_string(), PodQuota { namespace: object.namespace().to_owned(), limits });
        Ok(())
    }

    fn add_status(&self, view: &View, object: &mut Value) -> u64 {
        let hard = object["spec"]["hard"].text_map();
        let used = Value::from_iter(
            hard.keys().filter_map(|key| Some((key, shown(Measure::parse(key)?.used(view, object.namespace(), None))))),
        );
        object["status"] = json!({"hard": hard, "used": used});
        0
    }

    fn columns(&self) -> &'static [Column] {
        &[
            Column { name: "Request", is_wide: false, cell: |quota, _| usage_cell(quota, false) },
            Column { name: "Limit", is_wide: false, cell: |quota, _| usage_cell(quota, true) },
        ]
    }
}

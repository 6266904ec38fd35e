//! Compiles one container of a `PodSpec` to a swarm container spec. Other modules add the container's mounts and its
//! place in the pod's start order.

use serde_json::Value;
use skep_kubeapi::{Status, quantity};
use skep_model::STACK_LABEL;
use skep_model::containers::container::{DeviceRequest, HealthConfig};
use skep_model::containers::reference::Reference;
use skep_model::kubernetes::pod_setup::{ContainerSetup, PullPolicy};
use skep_model::services::extras::Extras;
use skep_model::services::task::{
    AppArmor, ContainerSpec, PodMember, Privileges, ResourceRequirements, Resources, Seccomp,
};

use super::probes;
use super::values::{self, number, requested, seconds};
use crate::json::Json;
use crate::placement::extended;
use crate::write::Write;

const DEFAULT_GRACE_SECONDS: u64 = 30;
/// The least that the scheduler counts, and the least limit with which the engine starts a container.
const MIN_REQUEST_BYTES: i64 = 4 << 20;
const MIN_LIMIT_BYTES: i64 = 6 << 20;
const PLAIN_RESOURCES: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];
/// Each resource with its driver in the engine.
const GPUS: [(&str, &str); 2] = [("nvidia.com/gpu", "nvidia"), ("amd.com/gpu", "amd")];

pub(super) fn compile(
    write: &Write<'_>,
    pod: &Value,
    given: &Value,
    place: &str,
) -> Result<(PodMember, ContainerSetup), Status> {
    let invalid = |field: &str, why: String| write.invalid(format!("{place}.{field}"), why);
    if given["image"].text().parse::<Reference>().is_err() {
        return Err(invalid("image", format!("{} is no name of an image", given["image"])));
    }
    let member = PodMember {
        lifecycle: probes::lifecycle(given).map_err(|(field, why)| invalid(field, why))?,
        container: spec(&write.name.namespace, pod, given),
        resources: resources(write, given).map_err(|why| invalid("resources", why))?,
        ..PodMember::default()
    };
    let disk_limit = quantity::units(&given["resources"]["limits"]["ephemeral-storage"]);
    let setup = ContainerSetup {
        imports: values::imports(given),
        variables: values::variables(&write.name.namespace, pod, given).map_err(|why| invalid("env", why))?,
        pull: match given["imagePullPolicy"].text() {
            "Always" => PullPolicy::Always,
            "Never" => PullPolicy::Never,
            _ => PullPolicy::IfNotPresent,
        },
        group: number(security(pod, given, "runAsGroup")),
        refuses_root: security(pod, given, "runAsNonRoot").is_true(),
        stdin_once: given["stdinOnce"].is_true(),
        disk_limit: disk_limit.filter(|bytes| *bytes > 0).map(i64::unsigned_abs),
        ..ContainerSetup::default()
    };
    Ok((member, setup))
}

/// A setting of the container's security context, or else of the pod's.
fn security<'a>(pod: &'a Value, given: &'a Value, key: &str) -> &'a Value {
    given["securityContext"].get(key).unwrap_or(&pod["securityContext"][key])
}

/// Sets the AppArmor profile that the fields name, or else the older annotation. Returns false for an invalid one.
pub(super) fn set_apparmor(container: &mut ContainerSpec, pod: &Value, given: &Value, annotation: &str) -> bool {
    let profile = security(pod, given, "appArmorProfile");
    let name = profile["localhostProfile"].as_str().or(annotation.strip_prefix("localhost/"));
    match (profile["type"].as_str().unwrap_or(annotation), name) {
        ("" | "RuntimeDefault" | "runtime/default", _) => {}
        ("Unconfined" | "unconfined", _) => {
            container.privileges.get_or_insert_default().apparmor = Some(AppArmor::Disabled)
        }
        (_, Some(name)) if !name.is_empty() => {
            name.clone_into(&mut container.extras.get_or_insert_default().apparmor_profile)
        }
        _ => return false,
    }
    true
}

fn spec(namespace: &str, pod: &Value, given: &Value) -> ContainerSpec {
    let own = &given["securityContext"];
    let of_pod = &pod["securityContext"];
    let privileges = Privileges {
        seccomp: (security(pod, given, "seccompProfile")["type"] == "Unconfined").then_some(Seccomp::Unconfined),
        no_new_privileges: own["allowPrivilegeEscalation"] == false,
        ..Privileges::default()
    };
    let mode = |key: &str| if pod[key].is_true() { "host" } else { "" }.to_owned();
    let extras = Extras {
        privileged: own["privileged"].is_true(),
        pid_mode: mode("hostPID"),
        ipc_mode: mode("hostIPC"),
        userns_mode: if pod["hostUsers"] == false { skep_model::containers::user_namespace::PRIVATE } else { "" }
            .to_owned(),
        device_requests: gpus(given),
        ..Extras::default()
    };
    let groups = of_pod.get("fsGroup").into_iter().chain(of_pod["supplementalGroups"].items());
    let sysctl = |entry: &Value| (entry["name"].text().replace('/', "."), entry["value"].text().to_owned());
    ContainerSpec {
        image: given["image"].text().to_owned(),
        labels: [(STACK_LABEL.to_owned(), namespace.to_owned())].into(),
        command: given["command"].texts(),
        args: given["args"].texts(),
        dir: match given["workingDir"].text() {
            "" => String::new(),
            path => values::absolute(path),
        },
        user: security(pod, given, "runAsUser").as_number().map_or_else(String::new, ToString::to_string),
        groups: groups.map(Value::to_string).collect(),
        tty: given["tty"].is_true(),
        open_stdin: given["stdin"].is_true(),
        read_only: own["readOnlyRootFilesystem"].is_true(),
        stop_signal: given["lifecycle"]["stopSignal"].text().to_owned(),
        stop_grace_period: Some(seconds(&pod["terminationGracePeriodSeconds"], DEFAULT_GRACE_SECONDS)),
        healthcheck: Some(HealthConfig { test: vec!["NONE".to_owned()], ..HealthConfig::default() }),
        sysctls: of_pod["sysctls"].items().iter().map(sysctl).collect(),
        capability_add: own["capabilities"]["add"].texts(),
        capability_drop: own["capabilities"]["drop"].texts(),
        privileges: (privileges != Privileges::default()).then_some(privileges),
        extras: extras.into_field(),
        ..ContainerSpec::default()
    }
}

fn gpus(given: &Value) -> Vec<DeviceRequest> {
    let request = |(name, driver): (&str, &str)| {
        let count = quantity::units(requested(given, name)).filter(|count| *count > 0)?;
        Some(DeviceRequest {
            driver: driver.to_owned(),
            count,
            capabilities: vec![vec!["gpu".to_owned()]],
            ..DeviceRequest::default()
        })
    };
    GPUS.into_iter().filter_map(request).collect()
}

fn resources(write: &Write<'_>, given: &Value) -> Result<Option<ResourceRequirements>, String> {
    let limits = &given["resources"]["limits"];
    let is_known = |name: &str| {
        PLAIN_RESOURCES.contains(&name)
            || GPUS.iter().any(|(gpu, _)| *gpu == name)
            || extended::offered(write.view).contains(name)
    };
    let mut named = [limits, &given["resources"]["requests"]].into_iter().filter_map(Value::as_object).flatten();
    if let Some((name, _)) = named.find(|(name, amount)| !is_known(name) && quantity::units(amount) != Some(0)) {
        return Err(format!(
            "no node has the resource {name}: add it to a node's status.capacity, or mount a device by hostPath, in \
             a privileged container"
        ));
    }
    let amounts = |cpu: &Value, memory: &Value, least_bytes: i64| {
        let nano_cpus = quantity::millis(cpu).map_or(0, |millis| millis.saturating_mul(1_000_000));
        let memory_bytes = quantity::units(memory).filter(|bytes| *bytes > 0).map_or(0, |bytes| bytes.max(least_bytes));
        (nano_cpus > 0 || memory_bytes > 0).then_some(Resources { nano_cpus, memory_bytes, pids: 0 })
    };
    let limits = amounts(&limits["cpu"], &limits["memory"], MIN_LIMIT_BYTES);
    let requirements = ResourceRequirements {
        limits,
        reservations: amounts(requested(given, "cpu"), requested(given, "memory"), MIN_REQUEST_BYTES),
        swap_bytes: limits.filter(|limits| limits.memory_bytes > 0).map(|_| 0),
        ..ResourceRequirements::default()
    };
    Ok((requirements != ResourceRequirements::default()).then_some(requirements))
}

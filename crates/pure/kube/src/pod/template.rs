//! Assembles the compiled containers of a pod into one task template, with their start order.

use std::time::Duration;

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::pod_identity::{PodIdentity, PodNaming};
use skep_model::kubernetes::pod_setup::{DataRef, FsGroup, PodSetup};
use skep_model::services::lifecycle::{ContainerRole, Dependency, WaitUntil};
use skep_model::services::pod::MAX_CONTAINERS;
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::{Pod, PodMember, RestartCondition, RestartPolicy};

use super::resources::share_resources;
use super::values::{account, containers, deadline, number, requested};
use super::volumes::Volumes;
use super::{container, gates, network, run_rules};
use crate::json::Json;
use crate::placement;
use crate::write::Write;

const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";
const APPARMOR_PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";
/// The delay before a container's second restart. It doubles with each further one.
const RESTART_DELAY: Duration = Duration::from_secs(10);

/// Returns a service without name and mode. `path` is the place of the template in its object, and empty for a Pod.
pub(crate) fn compile(
    write: &mut Write<'_>,
    template: &Value,
    path: &str,
    naming: PodNaming,
    claim_templates: &[Value],
) -> Result<ServiceSpec, Status> {
    let place = below(path, "spec");
    let pod = &share_resources(&template["spec"]).map_err(|why| write.invalid(below(&place, "resources"), why))?;
    let identity = identity(&write.name.namespace, template, naming);
    let account = write.document("serviceaccounts", &identity.namespace, &identity.account).unwrap_or(Value::Null);
    let mut setup = setup(template, &identity, &account);
    let count = pod["containers"].items().len() + pod["initContainers"].items().len();
    if pod["containers"].items().is_empty() || count > MAX_CONTAINERS {
        return Err(write.invalid(below(&place, "containers"), format!("a pod has 1 to {MAX_CONTAINERS} containers")));
    }

    if setup.deadline.is_some() && !path.is_empty() && restart_condition(pod) == RestartCondition::Any {
        return Err(write.invalid(below(&place, "activeDeadlineSeconds"), "only a Pod or a Job's template can have it"));
    }
    let has_token = [pod, &account].iter().find_map(|object| object["automountServiceAccountToken"].as_bool());
    let mut volumes =
        Volumes { write, pod, place: &place, naming: &identity.naming, claim_templates, folders: Vec::new() };
    let mut members = Vec::new();
    for list in ["initContainers", "containers"] {
        for (index, given) in pod[list].items().iter().enumerate() {
            let place = format!("{place}.{list}[{index}]");
            let (mut member, mut own) = container::compile(write, pod, given, &place)?;
            let key = format!("{APPARMOR_PREFIX}{}", given["name"].text());
            if !container::set_apparmor(
                &mut member.container,
                pod,
                given,
                template["metadata"]["annotations"][&key].text(),
            ) {
                return Err(write.invalid(
                    below(path, &format!("metadata.annotations[{key}]")),
                    "must be runtime/default, unconfined or localhost/PROFILE",
                ));
            }
            volumes.mount(given, &place, &mut member.container, &mut own)?;
            if has_token != Some(false) {
                volumes.mount_account(&member.container, &mut own);
            }
            member.lifecycle.role = match list {
                "containers" => ContainerRole::Peer,
                _ if given["restartPolicy"] == "Always" => ContainerRole::Sidecar,
                _ => ContainerRole::Init,
            };
            member.lifecycle.after = dependencies(&members);
            own.rules = run_rules::compile(given, &members);
            members.push(member);
            setup.containers.push(own);
        }
    }
    setup.folders = volumes.folders;
    run_rules::spare_older_pods(write, &identity, &mut setup);
    warn_of_differences(write, pod);
    if pod["shareProcessNamespace"].is_true() {
        share_processes(pod, &mut members).map_err(|why| write.invalid(below(&place, "shareProcessNamespace"), why))?;
    }

    let mut spec = assemble(pod, members, identity, setup);
    network::compile(write, pod, &place, &mut spec)?;
    placement::compile(write, template, path, &mut spec)?;
    Ok(spec)
}

fn warn_of_differences(write: &mut Write<'_>, pod: &Value) {
    let has_label = |holder: &Value| !holder["securityContext"]["seLinuxOptions"].text_map().is_empty();
    if containers(pod).chain([pod]).any(has_label) {
        write.warn("seLinuxOptions have no effect: skep gives containers no SELinux labels");
    }
    let has_gpu = containers(pod).any(|given| !requested(given, "nvidia.com/gpu").is_null());
    if pod["runtimeClassName"].text().starts_with("nvidia") && !has_gpu {
        write.warn("the runtimeClassName alone gives no GPU: add nvidia.com/gpu to a container's limits");
    }
}

fn below(path: &str, field: &str) -> String {
    if path.is_empty() { field.to_owned() } else { format!("{path}.{field}") }
}

fn identity(namespace: &str, template: &Value, naming: PodNaming) -> PodIdentity {
    let pod = &template["spec"];
    // Clients send the members in any order, and another text would replace the pods.
    let mut sorted = template.clone();
    sorted.sort_all_objects();
    PodIdentity {
        namespace: namespace.to_owned(),
        labels: template["metadata"]["labels"].text_map(),
        account: account(pod).to_owned(),
        hostname: if matches!(naming, PodNaming::Ordinal { .. }) { "" } else { pod["hostname"].text() }.to_owned(),
        subdomain: pod["subdomain"].text().to_owned(),
        ports: network::named_ports(pod),
        template: sorted.to_string(),
        naming,
    }
}

fn setup(template: &Value, identity: &PodIdentity, account: &Value) -> PodSetup {
    let pod = &template["spec"];
    let security = &pod["securityContext"];
    let trusts_top = security["fsGroupChangePolicy"] == "OnRootMismatch";
    let holder = if pod["imagePullSecrets"].items().is_empty() { account } else { pod };
    let pull_secret =
        |named: &Value| DataRef { is_secret: true, name: named["name"].text().to_owned(), is_optional: true };
    let uid = template["metadata"]["uid"].as_str().filter(|_| matches!(identity.naming, PodNaming::Fixed(_)));
    PodSetup {
        fs_group: number(&security["fsGroup"]).map(|id| FsGroup { id, trusts_top }),
        pull_secrets: holder["imagePullSecrets"].items().iter().map(pull_secret).collect(),
        has_service_links: pod["enableServiceLinks"] != false,
        uid: uid.map(str::to_owned),
        deadline: deadline(pod),
        readiness_gates: gates::of(pod).map(str::to_owned).collect(),
        has_full_hostname: pod["setHostnameAsFQDN"].is_true() && !identity.subdomain.is_empty(),
        annotations: template["metadata"]["annotations"].text_map(),
        ..PodSetup::default()
    }
}

/// Names all earlier init containers and not only the last, because a sidecar stops after those that name it.
fn dependencies(earlier: &[PodMember]) -> Vec<Dependency> {
    let awaited =
        earlier.iter().map(|member| &member.lifecycle).filter(|lifecycle| lifecycle.role != ContainerRole::Peer);
    awaited.map(|lifecycle| Dependency { container: lifecycle.name.clone(), wait: WaitUntil::Started }).collect()
}

/// The first container that stays owns the PID namespace, which ends with it.
fn share_processes(pod: &Value, members: &mut [PodMember]) -> Result<(), &'static str> {
    let mut staying = members.iter_mut().skip_while(|member| member.lifecycle.role == ContainerRole::Init);
    let Some(owner) = staying.next() else { return Ok(()) };
    // As in Kubernetes, no program is process 1, and orphans are reaped.
    owner.container.init = Some(true);
    for member in staying {
        if owner.lifecycle.role == ContainerRole::Peer && restart_condition(pod) != RestartCondition::Any {
            return Err("the end of the first container would kill the others: make one of them a sidecar");
        }
        member.lifecycle.pid_of = Some(owner.lifecycle.name.clone());
    }
    Ok(())
}

fn restart_condition(pod: &Value) -> RestartCondition {
    match pod["restartPolicy"].text() {
        "Never" => RestartCondition::None,
        "OnFailure" => RestartCondition::OnFailure,
        _ => RestartCondition::Any,
    }
}

/// Makes kubectl's default container the task's main one. `members` has at least one ordinary container.
fn assemble(pod: &Value, mut members: Vec<PodMember>, identity: PodIdentity, mut setup: PodSetup) -> ServiceSpec {
    let is_default =
        |given: &Value| setup.annotations.get(DEFAULT_CONTAINER).is_some_and(|name| given["name"] == **name);
    let position =
        pod["initContainers"].items().len() + pod["containers"].items().iter().position(is_default).unwrap_or(0);
    setup.containers[..=position].rotate_right(1);
    let PodMember { lifecycle: mut main, container, resources, .. } = members.remove(position);
    main.role = ContainerRole::Main;

    let mut spec = ServiceSpec::default();
    spec.task.container = container;
    spec.task.resources = resources;
    spec.task.restart = Some(RestartPolicy {
        condition: restart_condition(pod),
        delay: Some(RESTART_DELAY),
        ..RestartPolicy::default()
    });
    spec.task.pod =
        Some(Box::new(Pod { main, members, identity: Some(identity), setup: Some(Box::new(setup)), ..Pod::default() }));
    spec
}

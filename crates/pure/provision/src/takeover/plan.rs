//! Assembles the plan for migrating a Docker Swarm to skep (`skep takeover`).
//!
//! Sibling modules plan the volumes, images and services. This module plans the rest, such as the swarm's settings,
//! networks, secrets and standalone containers.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skep_model::Labels;
use skep_model::services::extras::volumes::{is_generated_name, successor};

use super::types::{HostPlan, HostSurvey, Object, Plan, Survey};
use super::{images, services, volumes};
use crate::json::{items, name, pick, remove, text};

/// The room that stays free after the copies.
const SPARE_BYTES: u64 = 1 << 30;

pub fn plan(survey: &Survey) -> Plan {
    let mut init = pick(&survey.swarm, &["DefaultAddrPool", "SubnetSize", "DataPathPort"]);
    init["Spec"] = pick(&survey.swarm["Spec"], &["Labels", "Orchestration", "TaskDefaults"]);
    let is_locked = survey.swarm["Spec"]["EncryptionConfig"]["AutoLockManagers"] == true;
    let hosts = survey.hosts.iter().map(|host| host_plan(survey, host)).collect();
    let mut plan = Plan { init, is_locked, hosts, ..Plan::default() };

    let with_spec = |object: &Value| Object { id: text(&object["ID"]).to_owned(), request: object["Spec"].clone() };
    plan.objects.secrets = survey.secrets.iter().map(with_spec).collect();
    plan.objects.configs = survey.configs.iter().map(with_spec).collect();
    plan.objects.networks = survey.networks.iter().filter(|network| network["Scope"] == "swarm").map(network).collect();
    plan.objects.networks.sort_by_key(|network| (network.request["Ingress"] != true, network.id.clone()));
    for secret in survey.secrets.iter().filter(|secret| secret["Spec"]["Driver"].is_object()) {
        plan.remarks
            .refusals
            .push(format!("secret {}: its value is with a driver. Replace it by a plain secret", name(secret)));
    }
    if !items(&survey.swarm["Spec"]["CAConfig"]["ExternalCAs"]).is_empty() {
        plan.remarks
            .notes
            .push("The new swarm signs its nodes' certificates itself, without the external CA.".to_owned());
    }

    let per_host = volumes::choose(survey, &mut plan);
    services::add_all(survey, &per_host, &mut plan);
    let specs = plan.objects.services.iter().map(|service| &service.request);
    plan.written = specs.map(|spec| (name(spec).to_owned(), super::back::written_by(spec))).collect();
    for (position, host) in survey.hosts.iter().enumerate() {
        add_containers(host, position, &mut plan);
        refuse_plugins(survey, host, &mut plan);
        note_selinux(host, &mut plan);
        let own = &mut plan.hosts[position];
        images::choose(survey, host, own, &mut plan.remarks);
        images::refuse_lost(survey, host, own, &mut plan.remarks);
        own.bytes += own.volumes.iter().filter_map(|volume| host.filled.get(volume.source.as_ref()?)).sum::<u64>();
        if own.bytes + SPARE_BYTES > host.free_bytes {
            plan.remarks.refusals.push(format!(
                "{}: the copies need {} MiB, and {} has {}. Free some, or \
                name another data-root in /etc/skep/daemon.json",
                own.hostname,
                (own.bytes + SPARE_BYTES) >> 20,
                host.skep_root,
                host.free_bytes >> 20
            ));
        }
    }
    plan
}

fn host_plan(survey: &Survey, host: &HostSurvey) -> HostPlan {
    let node_id = text(&host.info["Swarm"]["NodeID"]).to_owned();
    HostPlan {
        destination: host.destination.clone(),
        hostname: text(&host.info["Name"]).to_owned(),
        address: host.address.clone(),
        node_spec: survey
            .nodes
            .iter()
            .find(|node| node["ID"] == node_id)
            .map(|node| node["Spec"].clone())
            .unwrap_or_default(),
        node_id,
        docker_root: text(&host.info["DockerRootDir"]).to_owned(),
        containerd_root: host.containerd_root.clone(),
        ..HostPlan::default()
    }
}

fn network(network: &Value) -> Object {
    let mut request = pick(
        network,
        &[
            "Name",
            "Driver",
            "Scope",
            "Internal",
            "Attachable",
            "Ingress",
            "Labels",
            "Options",
            "EnableIPv6",
            "ConfigFrom",
            "IPAM",
        ],
    );
    remove(&mut request["Options"], "com.docker.network.driver.overlay.vxlanid_list");
    if !text(&network["ConfigFrom"]["Network"]).is_empty() {
        request = pick(&request, &["Name", "Driver", "Scope", "Attachable", "ConfigFrom"]);
    }
    Object { id: text(&network["Id"]).to_owned(), request }
}

fn add_containers(host: &HostSurvey, position: usize, plan: &mut Plan) {
    let Plan { hosts, remarks, written, .. } = plan;
    let own = &mut hosts[position];
    let mut plain = Vec::from_iter(host.containers.iter().filter(|container| volumes::service_of(container).is_none()));
    plain.sort_by_key(|container| text(&container["Created"]));
    for container in plain {
        let subject = format!("container {} on {}", name(container), own.hostname);
        let left =
            volumes::mounted(container).map(name).find(|volume| own.volumes.iter().all(|kept| kept.name != *volume));
        if container["HostConfig"]["AutoRemove"] == true {
            remarks.refusals.push(format!("{subject}: it has --rm, so dockerd deletes it when it stops. End it first"));
        } else if let Some(volume) = left {
            remarks.notes.push(format!("The {subject} stays behind, with its copy of the volume {volume}."));
        } else {
            note_data_of_compose(container, own, written);
            own.written.insert(name(container).to_owned(), super::back::written_by_container(container));
            own.containers.push(name(container).to_owned());
            own.running.extend(volumes::runs(container).then(|| name(container).to_owned()));
        }
    }
}

/// Notes where a container of Compose has its data, because a stack may replace it before the way back.
fn note_data_of_compose(
    container: &Value,
    host: &mut HostPlan,
    written: &mut BTreeMap<String, BTreeMap<String, String>>,
) {
    let labels: Labels = serde_json::from_value(container["Config"]["Labels"].clone()).unwrap_or_default();
    let [Some(project), Some(service)] =
        ["project", "service"].map(|key| labels.get(&format!("com.docker.compose.{key}")))
    else {
        return;
    };
    for (target, source) in super::back::written_by_container(container) {
        for volume in host.volumes.iter_mut().filter(|volume| volume.name == source && is_generated_name(&source)) {
            volume.successor = successor(&labels, &target);
        }
        written.entry(format!("{project}_{service}")).or_default().insert(target, source);
    }
}

/// skep runs no plugin images.
fn refuse_plugins(survey: &Survey, host: &HostSurvey, plan: &mut Plan) {
    let hostname = text(&host.info["Name"]);
    let plain = host.containers.iter().filter(|container| volumes::service_of(container).is_none());
    let drivers = host
        .volumes
        .iter()
        .map(|volume| ("volume", volume, &volume["Driver"]))
        .chain(plain.map(|container| ("container", container, &container["HostConfig"]["LogConfig"]["Type"])))
        .chain(
            survey
                .services
                .iter()
                .map(|service| ("service", service, &service["Spec"]["TaskTemplate"]["LogDriver"]["Name"])),
        )
        .chain(survey.networks.iter().map(|network| ("network", network, &network["Driver"])));
    for (kind, object, driver) in drivers {
        let driver = text(driver).trim_end_matches(":latest");
        if host.plugins.iter().any(|plugin| name(plugin).trim_end_matches(":latest") == driver) {
            plan.remarks.refusals.push(format!(
                "{kind} {} on {hostname}: it needs the plugin {driver}, and \
                skep runs no plugin images. Use another driver",
                name(object)
            ));
        }
    }
    if items(&host.info["SecurityOptions"]).contains(&json!("name=userns")) {
        plan.remarks.refusals.push(format!(
            "{hostname}: dockerd has userns-remap, so the files of its volumes have other owners than skep needs"
        ));
    }
}

/// skep gives its containers no SELinux labels.
fn note_selinux(host: &HostSurvey, plan: &mut Plan) {
    if items(&host.info["SecurityOptions"]).contains(&json!("name=selinux")) {
        plan.remarks.notes.push(format!(
            "On {}, Docker confines containers with SELinux. skep does not, so they lose that protection.",
            text(&host.info["Name"])
        ));
    }
}

/// Returns a sentence for each service that has fewer running tasks than before the takeover.
pub fn missing_tasks(plan: &Plan, now: &[Value], tasks: &[Value]) -> Vec<String> {
    let lack = |(service, before): (&String, &usize)| {
        let found = now.iter().find(|found| name(found) == service).unwrap_or(&Value::Null);
        let running = services::running_tasks(found, tasks);
        let errors = tasks.iter().filter(|task| task["ServiceID"] == found["ID"] && task["Status"]["Err"].is_string());
        let error = errors
            .max_by_key(|task| text(&task["UpdatedAt"]))
            .map(|task| format!(": {}", text(&task["Status"]["Err"])));
        (running < *before).then(|| format!("{service} runs {running} of {before} tasks{}", error.unwrap_or_default()))
    };
    plan.running.iter().filter_map(lack).collect()
}

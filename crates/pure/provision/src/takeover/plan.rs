//! Assembles the plan for migrating a Docker Swarm to skep (`skep takeover`).
//!
//! Sibling modules plan the volumes, images and services. This module plans the rest, such as the swarm's settings,
//! networks, secrets and standalone containers.

use std::collections::BTreeMap;

use skep_model::services::extras::volumes::{is_generated_name, successor};

use super::types::{HostPlan, HostSurvey, Object, Plan, Survey};
use super::{images, services, volumes};
use crate::docker::{Container, Network, ParseError, Scope, Secret, Service, Task, Whole};
use crate::json::{pick, remove};

/// The room that stays free after the copies.
const SPARE_BYTES: u64 = 1 << 30;

pub fn plan(survey: &Survey) -> Result<Plan, ParseError> {
    let mut init = pick(survey.swarm.json(), &["DefaultAddrPool", "SubnetSize", "DataPathPort"]);
    init["Spec"] = pick(survey.swarm.spec.json(), &["Labels", "Orchestration", "TaskDefaults"]);
    let is_locked = survey.swarm.spec.encryption_config.auto_lock_managers;
    let hosts = survey.hosts.iter().map(|host| host_plan(survey, host)).collect();
    let mut plan = Plan { init: Whole::new(init)?, is_locked, hosts, ..Plan::default() };

    let with_spec = |object: &Secret| Object { id: object.id.clone(), request: object.spec.clone() };
    plan.objects.secrets = survey.secrets.iter().map(with_spec).collect();
    plan.objects.configs = survey.configs.iter().map(with_spec).collect();
    let networks = survey.networks.iter().filter(|network| network.scope == Scope::Swarm);
    plan.objects.networks = networks.map(network).collect::<Result<_, _>>()?;
    plan.objects.networks.sort_by_key(|network| (!network.request.ingress, network.id.clone()));
    for secret in survey.secrets.iter().filter(|secret| secret.spec.driver.is_some()) {
        plan.remarks
            .refusals
            .push(format!("secret {}: its value is with a driver. Replace it by a plain secret", secret.spec.name));
    }
    if !survey.swarm.spec.ca_config.external_cas.is_empty() {
        plan.remarks
            .notes
            .push("The new swarm signs its nodes' certificates itself, without the external CA.".to_owned());
    }

    let per_host = volumes::choose(survey, &mut plan)?;
    services::add_all(survey, &per_host, &mut plan)?;
    let specs = plan.objects.services.iter().map(|service| &service.request);
    plan.written = specs.map(|spec| (spec.name.clone(), super::back::written_by(spec))).collect();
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
    Ok(plan)
}

fn host_plan(survey: &Survey, host: &HostSurvey) -> HostPlan {
    let node_id = host.info.swarm.node_id.clone();
    HostPlan {
        destination: host.destination.clone(),
        hostname: host.info.name.clone(),
        address: host.address.clone(),
        node_spec: survey
            .nodes
            .iter()
            .find(|node| node.id == node_id)
            .map(|node| node.spec.clone())
            .unwrap_or_default(),
        node_id,
        docker_root: host.info.docker_root_dir.clone(),
        containerd_root: host.containerd_root.clone(),
        ..HostPlan::default()
    }
}

fn network(network: &Whole<Network>) -> Result<Object<Whole<Network>>, ParseError> {
    let mut request = pick(
        network.json(),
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
    if !network.config_from.network.is_empty() {
        request = pick(&request, &["Name", "Driver", "Scope", "Attachable", "ConfigFrom"]);
    }
    Ok(Object { id: network.id.clone(), request: Whole::new(request)? })
}

fn add_containers(host: &HostSurvey, position: usize, plan: &mut Plan) {
    let Plan { hosts, remarks, written, .. } = plan;
    let own = &mut hosts[position];
    let mut plain = Vec::from_iter(host.containers.iter().filter(|container| container.service_id().is_none()));
    plain.sort_by_key(|&container| &container.created);
    for container in plain {
        let subject = format!("container {} on {}", container.name(), own.hostname);
        let left = container
            .volumes()
            .map(|mount| &mount.name)
            .find(|volume| own.volumes.iter().all(|kept| kept.name != **volume));
        if container.host_config.auto_remove {
            remarks.refusals.push(format!("{subject}: it has --rm, so dockerd deletes it when it stops. End it first"));
        } else if let Some(volume) = left {
            remarks.notes.push(format!("The {subject} stays behind, with its copy of the volume {volume}."));
        } else {
            note_data_of_compose(container, own, written);
            own.written.insert(container.name().to_owned(), super::back::written_by_container(&container.mounts));
            own.containers.push(container.name().to_owned());
            own.running.extend(container.state.running.then(|| container.name().to_owned()));
        }
    }
}

/// Notes where a container of Compose has its data, because a stack may replace it before the way back.
fn note_data_of_compose(
    container: &Container,
    host: &mut HostPlan,
    written: &mut BTreeMap<String, BTreeMap<String, String>>,
) {
    let labels = &container.config.labels;
    let [Some(project), Some(service)] =
        ["project", "service"].map(|key| labels.get(&format!("com.docker.compose.{key}")))
    else {
        return;
    };
    for (target, source) in super::back::written_by_container(&container.mounts) {
        for volume in host.volumes.iter_mut().filter(|volume| volume.name == source && is_generated_name(&source)) {
            volume.successor = successor(labels, &target);
        }
        written.entry(format!("{project}_{service}")).or_default().insert(target, source);
    }
}

/// skep runs no plugin images.
fn refuse_plugins(survey: &Survey, host: &HostSurvey, plan: &mut Plan) {
    let hostname = &host.info.name;
    let plain = host.containers.iter().filter(|container| container.service_id().is_none());
    let drivers =
        host.volumes
            .iter()
            .map(|volume| ("volume", volume.name.as_str(), &volume.driver))
            .chain(plain.map(|container| ("container", container.name(), &container.host_config.log_config.driver)))
            .chain(
                survey.services.iter().map(|service| {
                    ("service", service.spec.name.as_str(), &service.spec.task_template.log_driver.name)
                }),
            )
            .chain(survey.networks.iter().map(|network| ("network", network.name.as_str(), &network.driver)));
    for (kind, name, driver) in drivers {
        let driver = driver.trim_end_matches(":latest");
        if host.plugins.iter().any(|plugin| plugin.name.trim_end_matches(":latest") == driver) {
            plan.remarks.refusals.push(format!(
                "{kind} {name} on {hostname}: it needs the plugin {driver}, and \
                skep runs no plugin images. Use another driver"
            ));
        }
    }
    if host.info.has_security_option("name=userns") {
        plan.remarks.refusals.push(format!(
            "{hostname}: dockerd has userns-remap, so the files of its volumes have other owners than skep needs"
        ));
    }
}

/// skep gives its containers no SELinux labels.
fn note_selinux(host: &HostSurvey, plan: &mut Plan) {
    if host.info.has_security_option("name=selinux") {
        plan.remarks.notes.push(format!(
            "On {}, Docker confines containers with SELinux. skep does not, so they lose that protection.",
            host.info.name
        ));
    }
}

/// Returns a sentence for each service that has fewer running tasks than before the takeover.
pub fn missing_tasks(plan: &Plan, now: &[Service], tasks: &[Task]) -> Vec<String> {
    let lack = |(service, before): (&String, &usize)| {
        let found = now.iter().find(|found| found.spec.name == *service);
        let running = found.map_or(0, |found| services::running_tasks(found, tasks));
        let own = tasks.iter().filter(|task| found.is_some_and(|found| task.service_id == found.id));
        let errors = own.filter_map(|task| Some((&task.updated_at, task.status.err.as_ref()?)));
        let error = errors.max_by_key(|(updated_at, _)| *updated_at).map(|(_, error)| format!(": {error}"));
        (running < *before).then(|| format!("{service} runs {running} of {before} tasks{}", error.unwrap_or_default()))
    };
    plan.running.iter().filter_map(lack).collect()
}

//! Joins Compose services into a pod, one task with several containers, when they share a namespace by `network_mode`,
//! `pid` or `ipc`.
//!
//! The service whose namespaces the others join is the main service, and provides the pod's main container. The main
//! service takes over the other services' settings that apply to a whole task: networks, ports, labels and
//! dependencies. The containers themselves are moved into the pod later, by the manager, after their images are
//! resolved.

use std::collections::BTreeMap;

use skep_compose::Node;
use skep_model::deploys::stack::Condition;
use skep_model::deploys::stack::request::ServiceRequest;
use skep_model::services::lifecycle::{ContainerRole, Dependency, WaitUntil};
use skep_model::services::service::{Mode, ServiceSpec, UpdateOrder};

use crate::input::{Input, Result, Service};
use crate::pod_labels;
use crate::values::given;

const NAMESPACES: [&str; 3] = ["network_mode", "pid", "ipc"];
/// Keys below `deploy` that concern a whole task, and that are not merged.
const OF_THE_TASK: [&[&str]; 5] = [
    &["update_config"],
    &["rollback_config"],
    &["endpoint_mode"],
    &["placement", "preferences"],
    &["placement", "max_replicas_per_node"],
];

/// Returns the key of the service whose namespace is joined, and the value that names it.
fn joined<'a>(node: &'a Node, namespace: &str) -> Option<(&'a str, &'a Node)> {
    let value = node.get(namespace)?;
    Some((value.as_str()?.strip_prefix("service:")?, value))
}

/// Marks the services that run in the tasks of another.
pub(crate) fn group(input: &Input<'_>, services: &mut [Service<'_>]) -> Result<()> {
    let positions = BTreeMap::from_iter(services.iter().enumerate().map(|(index, service)| (service.key, index)));
    let first_owner = |node: &Node| positions.get(NAMESPACES.iter().find_map(|key| joined(node, key))?.0).copied();
    let owners = Vec::from_iter(services.iter().map(|service| first_owner(service.node)));
    // The loader has refused circles.
    let main_of = |index: usize| std::iter::successors(Some(index), |index| owners[*index]).take(owners.len()).last();
    for index in 0..services.len() {
        let node = services[index].node;
        for (owner, value) in NAMESPACES.iter().filter_map(|key| joined(node, key)) {
            let Some(owner) = positions.get(owner) else {
                return Err(input.refuse(value, "this service is not deployed: choose its profile too"));
            };
            if main_of(*owner) != main_of(index) {
                return Err(
                    input.refuse(value, "a service cannot join the namespaces of two separate services: name one")
                );
            }
        }
        let Some(main) = main_of(index).filter(|main| *main != index) else { continue };
        let pid_of =
            joined(node, "pid").map(|(owner, _)| services[positions[owner]].requested.spec.short_name().to_owned());
        let main = services[main].requested.spec.clone();
        join(input, &mut services[index], &main, pid_of)?;
    }
    Ok(())
}

fn join(input: &Input<'_>, service: &mut Service<'_>, main: &ServiceSpec, pid_of: Option<String>) -> Result<()> {
    let (key, owner) = (service.key, main.short_name());
    let subject = format!("{key} runs in the tasks of {owner}");
    let spec = &mut service.requested.spec;
    let role = match spec.mode {
        Mode::ReplicatedJob { total_completions: 1, .. } => ContainerRole::Init,
        Mode::Replicated { replicas: 1 } => ContainerRole::Guest,
        mode if mode == main.mode => ContainerRole::Guest,
        _ => {
            let way_out = "give only that one a mode and replicas; a profile switches a service off";
            return Err(input.refuse_key(service.node, format!("{subject}: {way_out}")));
        }
    };
    let deploy = service.node.get("deploy");
    if let Some(value) = OF_THE_TASK.iter().find_map(|path| deploy?.find(path)) {
        return Err(input.refuse_key(value, format!("{subject}: move this key to that service")));
    }
    let has_own_network = joined(service.node, "network_mode").is_none();
    if let Some(mode) =
        given(service.node, "network_mode").filter(|_| has_own_network && spec.networks() != main.networks())
    {
        return Err(input.refuse(mode, format!("{subject}, and a task has one network_mode: give both the same")));
    }
    let ports = if has_own_network { ", and share their addresses and ports" } else { "" };
    input.warn(service.node, format!("{subject}: they are placed, scaled and updated together{ports}"));
    spec.mode = main.mode;
    let lifecycle = &mut spec.pod_mut().main;
    lifecycle.role = role;
    lifecycle.pid_of = pid_of;
    service.requested.member_of = Some(main.name.clone());
    Ok(())
}

/// Gives each main service what its members have for the whole task.
pub(crate) fn merge(input: &Input<'_>, services: &mut [Service<'_>]) -> Result<()> {
    order_containers(services);
    for index in 0..services.len() {
        let Some(name) = &services[index].requested.member_of else { continue };
        let main = services.iter().position(|service| service.requested.spec.name == *name).unwrap_or(index);
        let Ok([member, main]) = services.get_disjoint_mut([index, main]) else { continue };
        pod_labels::merge(input, member, &mut main.requested.spec)?;
        merge_networks(input, member, &mut main.requested.spec)?;
        merge_rollout(&mut member.requested, &mut main.requested);
    }
    Ok(())
}

/// Turns the gates inside a pod into dependencies of containers, and points those from outside at the whole pod.
fn order_containers(services: &mut [Service<'_>]) {
    let place = |requested: &ServiceRequest| {
        (requested.member_of.as_ref().unwrap_or(&requested.spec.name).clone(), requested.spec.short_name().to_owned())
    };
    let places = BTreeMap::from_iter(
        services.iter().map(|service| (service.requested.spec.name.clone(), place(&service.requested))),
    );
    for Service { requested, .. } in services {
        let (own_task, _) = place(requested);
        for mut gate in std::mem::take(&mut requested.gates) {
            match places.get(&gate.service) {
                Some((task, container)) if *task == own_task => {
                    let wait =
                        if gate.condition == Condition::Started { WaitUntil::Running } else { WaitUntil::Started };
                    requested.spec.pod_mut().main.after.push(Dependency { container: container.clone(), wait });
                    continue;
                }
                // A pod is healthy once all its containers have started or completed.
                Some((task, _)) if *task != gate.service => {
                    (gate.service, gate.condition) = (task.clone(), Condition::Healthy)
                }
                Some(_) | None => {}
            }
            requested.gates.push(gate);
        }
    }
}

fn merge_networks(input: &Input<'_>, member: &mut Service<'_>, main: &mut ServiceSpec) -> Result<()> {
    let spec = &mut member.requested.spec;
    for network in std::mem::take(&mut spec.task.networks) {
        match main.task.networks.iter_mut().find(|own| own.target == network.target) {
            Some(own) if own.address.is_some() && network.address.is_some() => {
                let reason = format!("{} runs in another service's tasks, which have one ipv4_address", member.key);
                return Err(input.refuse_key(member.node, format!("{reason}: remove its own")));
            }
            Some(own) => {
                own.aliases.retain(|alias| !network.aliases.contains(alias));
                own.aliases.extend(network.aliases);
                own.driver_options.extend(network.driver_options);
                own.address = own.address.or(network.address);
            }
            None => main.task.networks.push(network),
        }
    }
    main.endpoint.get_or_insert_default().ports.extend(spec.endpoint.take().unwrap_or_default().ports);
    Ok(())
}

fn merge_rollout(member: &mut ServiceRequest, main: &mut ServiceRequest) {
    for gate in std::mem::take(&mut member.gates) {
        if !main.gates.contains(&gate) {
            main.gates.push(gate);
        }
    }
    // An open order is stop-first so far, and stays so if a member asks for that.
    main.has_own_order |=
        member.has_own_order && member.spec.update.is_some_and(|update| update.order == UpdateOrder::StopFirst);
    let platforms = &mut main.spec.task.placement.get_or_insert_default().platforms;
    if platforms.is_empty() {
        platforms.extend(member.spec.task.placement.iter().flat_map(|placement| &placement.platforms).cloned());
    }
}

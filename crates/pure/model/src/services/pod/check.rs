//! Validates a pod, which is a task with several containers. For example, the containers need unique names and a
//! possible start order.

use std::collections::BTreeSet;

use crate::error::{Invalid, invalid};
use crate::path::clean;
use crate::services::lifecycle::{ContainerRole, Lifecycle};
use crate::services::task::{DnsConfig, PodMember, TaskSpec};

/// Limit of the containers in one task. Each is in every report of the task.
pub const MAX_CONTAINERS: usize = 32;
/// Limit of the hooks of one container.
const MAX_HOOKS: usize = 32;

/// Passes a task that is no pod.
pub fn check(spec: &TaskSpec) -> Result<(), Invalid> {
    let Some(pod) = &spec.pod else { return Ok(()) };
    if spec.containers().count() + pod.missing.len() > MAX_CONTAINERS {
        return invalid(format!("a task may have {MAX_CONTAINERS} containers"));
    }
    let mut names = BTreeSet::new();
    for lifecycle in spec.lifecycles() {
        if !names.insert(&lifecycle.name) {
            return invalid(format!("two containers of the task would be named {}: rename one", lifecycle.name));
        }
        check_lifecycle(lifecycle)?;
    }
    pod.members.iter().try_for_each(|member| check_member(spec, member))?;
    if let Some(mount) = spec.mounts().find(|mount| pod.shared_folders.contains(&clean(&mount.target))) {
        return invalid(format!("{} is both a shared folder and a mount: remove one of them", mount.target));
    }
    check_order(spec)
}

fn check_lifecycle(lifecycle: &Lifecycle) -> Result<(), Invalid> {
    let name = &lifecycle.name;
    if lifecycle.role == ContainerRole::Init && lifecycle.has_probes() {
        return invalid(format!("{name} runs to completion, so it can have no probes: remove them"));
    }
    if lifecycle.hooks().count() > MAX_HOOKS {
        return invalid(format!("{name} may have {MAX_HOOKS} hooks"));
    }
    if lifecycle.hooks().any(|hook| hook.command.is_empty() && hook.action.is_none()) {
        return invalid(format!("a hook of {name} has no command"));
    }
    Ok(())
}

fn check_member(spec: &TaskSpec, member: &PodMember) -> Result<(), Invalid> {
    let container = &member.container;
    let has_dns = container.dns.as_ref().is_some_and(|dns| *dns != DnsConfig::default());
    let extras = container.extras.as_deref();
    let settings_of_the_task = [
        ("dns", has_dns && container.dns != spec.container.dns),
        ("mac_address", extras.is_some_and(|extras| !extras.mac_address.is_empty())),
        ("generic resources", member.resources.as_ref().is_some_and(|resources| !resources.generic.is_empty())),
    ];
    match settings_of_the_task.iter().find(|(_, is_set)| *is_set) {
        Some((setting, _)) => invalid(format!(
            "{} runs in the tasks of another service, so it cannot have {setting} of its own: move that to the other one",
            member.lifecycle.name
        )),
        None => Ok(()),
    }
}

fn check_order(spec: &TaskSpec) -> Result<(), Invalid> {
    let mut started = BTreeSet::new();
    let mut waiting = Vec::from_iter(spec.lifecycles());
    while let Some(first) = waiting.first() {
        let may_start = |lifecycle: &&Lifecycle| lifecycle.dependencies().all(|(name, _)| started.contains(name));
        let Some(next) = waiting.iter().position(may_start) else {
            return invalid(format!("the container {} waits for one that can never start before it", first.name));
        };
        started.insert(waiting.remove(next).name.as_str());
    }
    Ok(())
}

//! Finds the services that a command names, and limits a deploy to them.

use std::collections::BTreeSet;

use skep_model::containers::shipped::Shipped;
use skep_model::deploys::stack::{Content, StackService};
use skep_model::services::service::Mode;
use skep_model::text::no_such_service;

use super::present::Present;
use super::reruns;
use crate::denied::{Denied, Result};
use crate::intent::Deployment;

/// Returns all services if none is named. A sidecar stands for the service in whose tasks it runs.
pub(super) fn full_names(stack: &str, content: &Content, typed: &[String]) -> Result<BTreeSet<String>> {
    if typed.is_empty() {
        return Ok(content.services.keys().cloned().collect());
    }
    let specs = || content.services.values().map(|entry| &entry.spec);
    let find = |name: &String| {
        let found = specs().find(|spec| spec.short_name() == name);
        let found = found.or_else(|| specs().find(|spec| spec.name == *name || spec.task.member(name).is_some()));
        let known = || Vec::from_iter(specs().map(|spec| spec.short_name()));
        found.map(|spec| spec.name.clone()).ok_or_else(|| Denied::BadRequest(no_such_service(stack, name, &known())))
    };
    typed.iter().map(find).collect()
}

/// Gives the services that the deploy leaves out their present entries. Returns the others.
pub(super) fn limit(present: &Present<'_>, deployment: &Deployment, content: &mut Content) -> Result<BTreeSet<String>> {
    let named = full_names(present.name, content, &deployment.services)?;
    if deployment.services.is_empty() {
        return Ok(named);
    }
    let chosen = if deployment.no_deps { named } else { content.with_dependencies(named) };
    keep_others(present, &chosen, content).map(|()| chosen)
}

/// Carries out `--scale`, and returns the full names of its services.
pub(super) fn scale(deployment: &Deployment, content: &mut Content) -> Result<BTreeSet<String>> {
    let mut scaled = BTreeSet::new();
    for (typed, count) in &deployment.scale {
        if !deployment.services.is_empty() && !deployment.services.contains(typed) {
            return Err(Denied::BadRequest(format!(
                "{typed} cannot be scaled by a deploy of other services: name it too"
            )));
        }
        for name in full_names(&deployment.requested.name, content, std::slice::from_ref(typed))? {
            let Some(Mode::Replicated { replicas }) = content.services.get_mut(&name).map(|entry| &mut entry.spec.mode)
            else {
                return Err(Denied::BadRequest(format!("{typed} is global or a job, so it cannot be scaled")));
            };
            *replicas = *count;
            scaled.insert(name);
        }
    }
    Ok(scaled)
}

/// Carries out `--force-recreate`. As under Compose, it spares the dependencies of the named services.
pub(super) fn recreate(deployment: &Deployment, content: &mut Content) -> Result<()> {
    if deployment.recreates {
        let named = full_names(&deployment.requested.name, content, &deployment.services)?;
        for (_, entry) in content.services.iter_mut().filter(|(name, _)| named.contains(*name)) {
            entry.spec.task.force_update = entry.spec.task.force_update.wrapping_add(1);
        }
    }
    Ok(())
}

/// The content that changes no service.
pub(super) fn unchanged(present: &Present<'_>) -> Content {
    let mut kept = present.coming.map_or_else(|| present.found(), |coming| coming.content.clone());
    if present.coming.is_none() {
        reruns::keep_jobs(present, &mut kept);
    }
    kept
}

pub(super) fn keep_others(present: &Present<'_>, chosen: &BTreeSet<String>, content: &mut Content) -> Result<()> {
    let kept = unchanged(present);
    // The revision records which files each folder's volume has got, so a volume cannot be left behind.
    for (name, entry) in content.services.iter().filter(|(name, _)| !chosen.contains(*name)) {
        if kept.services.get(name).is_some_and(|old| !seeds(old).eq(seeds(entry))) {
            let name = entry.spec.short_name();
            return Err(Denied::BadRequest(format!(
                "the files in a folder that {name} writes to have changed: name {name} too"
            )));
        }
    }
    content.services.retain(|name, _| chosen.contains(name));
    content.services.extend(kept.services.into_iter().filter(|(name, _)| !chosen.contains(name)));
    for (id, network) in kept.networks {
        content.networks.entry(id).or_insert(network);
    }
    drop_stale_gates(content, chosen);
    Ok(())
}

fn seeds(entry: &StackService) -> impl Iterator<Item = &Shipped> {
    entry.spec.task.containers().flat_map(|container| &container.shipped).filter(|files| files.is_seed)
}

/// Drops the gates to absent services, and the old gates that would form a circle with the new ones.
fn drop_stale_gates(content: &mut Content, chosen: &BTreeSet<String>) {
    for name in Vec::from_iter(content.services.keys().cloned()) {
        let leads_back = |other: &String| content.with_dependencies([other.clone()].into()).contains(&name);
        let mut gates = content.services[&name].gates.clone();
        gates.retain(|gate| {
            content.services.contains_key(&gate.service) && (chosen.contains(&name) || !leads_back(&gate.service))
        });
        content.services.entry(name).and_modify(|entry| entry.gates = gates);
    }
}
